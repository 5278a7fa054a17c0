//! `/api/trace`: what has happened to connections on all nodes, afterwards or live.

pub(crate) mod nodes;

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{sync::OwnedSemaphorePermit, time::sleep};

use self::nodes::{Polled, Request};
use super::{access::Caller, refusal::ApiError, response::Lines, tap};
use crate::{
    config::Role,
    runtime::{clock, random},
    shard::handler::Node,
    state::NodeState,
    trace::{ConnectionId, Entry, Excerpt, Filter, Kind, Moment, Note, Period, Search, Subscription},
};

const LIMIT_DEFAULT: usize = 200;
const LIMIT_MAX: usize = 5_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The parameters of `GET /api/trace`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TraceQuery {
    /// Only the connections of this user.
    user: Option<String>,
    /// Only the connections that have had this socket id.
    socket: Option<String>,
    /// Only the connections and requests from this address.
    address: Option<IpAddr>,
    /// Only the connections that have been in this room.
    room: Option<String>,
    /// Only this connection.
    connection: Option<ConnectionId>,
    /// A user, a socket id, a room or an address.
    search: Option<String>,
    /// Only entries of this kind.
    kind: Option<Kind>,
    /// How far back to look, such as `10m`, `09:30` (UTC) or a timestamp. Default: as far as the record reaches.
    since: Option<String>,
    /// Only entries up to this time: an age such as `10m`, `09:30` (UTC) or a timestamp. Default: now.
    until: Option<String>,
    /// Only entries within five minutes of this time. `since` and `until` replace those bounds.
    around: Option<String>,
    /// The maximum number of entries, up to 5,000. The newest are returned, or those nearest to `around`. Default: 200.
    limit: Option<usize>,
}

/// The parameters of `GET /api/trace/follow`. Packets, joins and leaves are shown only if connections are selected.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FollowQuery {
    /// Only the connections of this user.
    user: Option<String>,
    /// Only the connection with this socket id.
    socket: Option<String>,
    /// Only the connections and requests from this address.
    address: Option<IpAddr>,
    /// Only the connections that are in this room, or join it.
    room: Option<String>,
    /// Include the arguments of events and acks. This needs the role `admin`.
    #[serde(default)]
    payloads: bool,
}

/// The result of a search on all nodes.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct TraceReport {
    /// Oldest first.
    pub(crate) entries: Vec<Entry>,
    /// Whether more entries match, beyond the limit.
    pub(crate) truncated: bool,
    /// Every node that replied has all its entries after this time, in Unix milliseconds.
    pub(crate) complete_since: u64,
    /// The same for closes, disconnects and failed recoveries.
    pub(crate) closes_since: u64,
    /// The nodes that are down, did not reply, or are too old to keep a trace.
    pub(crate) missing_nodes: Vec<String>,
}

/// `GET /api/trace`
pub(super) async fn trace(caller: Caller, query: TraceQuery) -> Result<TraceReport, ApiError> {
    let TraceQuery { user, socket, address, room, connection, search, kind, since, until, around, limit } = query;
    let limit = Some(limit.unwrap_or(LIMIT_DEFAULT)).filter(|limit| (1..=LIMIT_MAX).contains(limit));
    let limit = limit.ok_or_else(|| ApiError::bad_request(format!("limit must lie between 1 and {LIMIT_MAX}")))?;
    if kind == Some(Kind::Notice) {
        return Err(ApiError::bad_request("kind: the record has no entries of that kind"));
    }
    let moment = |name: &str, text: Option<String>| {
        let moment = text.as_deref().map(str::parse::<Moment>).transpose();
        moment.map_err(|error| ApiError::bad_request(format!("{name}: {error}")))
    };
    let moments = [moment("since", since)?, moment("until", until)?, moment("around", around)?];
    let period = Period::new(moments, clock::wall_ms()).map_err(|error| ApiError::bad_request(error.to_string()))?;
    let as_address = search.as_ref().and_then(|text| text.parse().ok());
    let name = search.filter(|_| as_address.is_none());
    let filter = Filter { user, socket, connection, name, room, address: address.or(as_address) };
    let (node, mut search) = (&caller.state.context, Search { filter, period, limit, kind, ..Search::default() });
    let may_be_room = search.filter.room.is_some() || search.filter.name.is_some();
    if search.filter.is_empty() || (kind.is_some() && !may_be_room) {
        return Ok(collect(node, &search).await);
    }
    // A connection has entries without its user, socket or room: from before it had one, and on other nodes.
    let mut selection = Search { kind: None, ..search.clone() };
    if search.filter.room.is_some() {
        // A member may have joined long before the period.
        (selection.period, selection.limit) = (period.without_start(), LIMIT_MAX);
    }
    let selected = collect(node, &selection).await;
    if selected.entries.is_empty() {
        return Ok(selected);
    }
    search.connections = selected.entries.iter().filter_map(|entry| entry.connection).collect();
    search.stalls_since = selected.entries.first().map(|entry| entry.time);
    let report = collect(node, &search).await;
    Ok(TraceReport { truncated: report.truncated || selected.truncated, ..report })
}

async fn collect(node: &NodeState, search: &Search) -> TraceReport {
    let mut report = TraceReport::default();
    for (name, excerpt) in nodes::send::<Excerpt>(node, &Request::Search(search.clone())).await {
        let Some(Excerpt { entries, truncated, complete_since, closes_since }) = excerpt else {
            report.missing_nodes.push(name);
            continue;
        };
        report.entries.extend(entries.into_iter().map(|entry| Entry { node: name.clone(), ..entry }));
        report.truncated |= truncated;
        report.complete_since = report.complete_since.max(complete_since);
        report.closes_since = report.closes_since.max(closes_since);
    }
    report.entries.sort_by_key(|entry| entry.time);
    let time_us = |entry: &Entry| entry.time.saturating_mul(1_000);
    report.truncated |= search.period.keep_preferred(&mut report.entries, search.limit, time_us);
    report
}

/// `GET /api/trace/follow`
pub(super) async fn follow(
    caller: Caller,
    FollowQuery { user, socket, address, room, payloads }: FollowQuery,
) -> Result<Lines<impl Stream<Item = Entry> + Send + 'static>, ApiError> {
    if payloads {
        caller.role.require(Role::Admin)?;
        tracing::info!(user, socket, room, "a live trace with payloads has started");
    }
    let mut id = clock::wall_us().to_be_bytes();
    // The time is unique enough without randomness.
    let _ = random::fill(&mut id);
    let filter = Filter { user, socket, address, room, ..Filter::default() };
    let request = Request::Poll(Subscription { id: u64::from_be_bytes(id), filter, payloads });
    let (node, _permit) = (caller.state.node.clone(), tap::permit(&caller)?);
    let mut follower = Follower { node, request, started: BTreeSet::new(), missing: BTreeSet::new(), _permit };
    let first = follower.poll().await;
    let later = stream::unfold(follower, async |mut follower| {
        sleep(POLL_INTERVAL).await;
        Some((stream::iter(follower.poll().await), follower))
    });
    Ok(Lines(stream::iter(first).chain(later.flatten())))
}

/// One live trace, on the node that serves it.
struct Follower {
    node: Node,
    request: Request,
    /// The nodes that have ever replied, and those that did not reply last time.
    started: BTreeSet<String>,
    missing: BTreeSet<String>,
    _permit: OwnedSemaphorePermit,
}

impl Follower {
    async fn poll(&mut self) -> Vec<Entry> {
        let mut all = Vec::new();
        for (node, reply) in nodes::send::<Polled>(self.node.state(), &self.request).await {
            let notice = self.notice(&node, reply.as_ref());
            let notice = notice.map(|text| Note::general(Kind::Notice, text).to_entry(clock::wall_us()));
            let entries = reply.flatten().into_iter().flat_map(|(_, entries)| entries).chain(notice);
            all.extend(entries.map(|entry| Entry { node: node.clone(), ..entry }));
        }
        all.sort_by_key(|entry| entry.time);
        all
    }

    fn notice(&mut self, node: &str, reply: Option<&Polled>) -> Option<&'static str> {
        let why = match reply {
            None => "this node does not reply, so its entries are missing",
            Some(None) => "this node has too many live traces, so its entries are missing",
            Some(Some((is_new, _))) => {
                let (was_missing, is_first) = (self.missing.remove(node), self.started.insert(node.to_owned()));
                let text = if is_first { "following this node" } else { "following this node again, after a gap" };
                return (was_missing || *is_new).then_some(text);
            }
        };
        self.missing.insert(node.to_owned()).then_some(why)
    }
}
