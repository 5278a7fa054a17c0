//! `starling history list` and `erase`: the rooms for which a running cluster has stored events.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, UNIX_EPOCH},
};

use clap::{ArgGroup, Args};
use mesh::{room::RoomKey, wire::message::Frame};
use serde::Serialize;
use serde_json::json;

use super::{cluster::Cluster, progress::Progress};
use crate::{
    api::backup::SlotsAnswer,
    cli::{Exit, admin_client::AdminArgs, fail, print_error, print_line},
    logging::terminal::printable,
    policy::value_log,
    shard::audience::EVERYONE,
};

#[derive(Debug, Args)]
pub(in crate::cli) struct ListArgs {
    /// List only this namespace.
    #[arg(long, value_name = "NAME", value_parser = namespace)]
    namespace: Option<String>,
    #[command(flatten)]
    pub(super) node: AdminArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("scope").required(true)))]
pub(in crate::cli) struct EraseArgs {
    /// The room to erase.
    #[arg(group = "scope", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    room: Option<String>,
    /// Erase the events that were sent to all sockets of the namespace.
    #[arg(long, group = "scope")]
    everyone: bool,
    /// Erase those events, and all rooms of the namespace.
    #[arg(long, group = "scope")]
    all: bool,
    /// The namespace.
    #[arg(long, value_name = "NAME", default_value = "/", value_parser = namespace)]
    namespace: String,
    #[command(flatten)]
    pub(super) node: AdminArgs,
}

/// What one room has stored.
#[derive(Default, Serialize)]
struct Stored {
    namespace: String,
    room: String,
    events: u32,
    newest_ms: u64,
    /// The event names for which the room retains its latest event (`replay.retain`). Each adds one to `events`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    retained: Vec<String>,
}

fn namespace(name: &str) -> Result<String, &'static str> {
    name.starts_with('/').then(|| name.to_owned()).ok_or("a namespace begins with /")
}

pub(super) fn list(ListArgs { namespace, node }: &ListArgs) -> anyhow::Result<Exit> {
    let cluster = Cluster::connect(node)?;
    let mut rooms = scan(&cluster, &cluster.slots()?.slots)?;
    rooms.retain(|stored| namespace.as_ref().is_none_or(|name| *name == stored.namespace));
    if node.json {
        print_line(json!({ "rooms": rooms }));
    } else if rooms.is_empty() {
        print_line("no events are stored");
    } else {
        print_line(format_args!("{:>7}  {:20}  {:12}  ROOM", "EVENTS", "NEWEST", "NAMESPACE"));
        for Stored { namespace, room, events, newest_ms, .. } in &rooms {
            let newest = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(*newest_ms));
            let room = if room == EVERYONE { "(everyone)" } else { room };
            print_line(printable(format!("{events:>7}  {newest}  {namespace:12}  {room}")));
        }
    }
    let found = cluster.slots()?;
    if let Some(folder) = &found.unused_store {
        print_error(printable(format!("warning: the events of an earlier start remain in {folder}")));
    }
    Ok(check_presence(&found))
}

pub(super) fn erase(EraseArgs { room, all, namespace, node, .. }: &EraseArgs) -> anyhow::Result<Exit> {
    let (cluster, room) = (Cluster::connect(node)?.with_hidden(), room.as_deref().unwrap_or(EVERYONE));
    let (SlotsAnswer { slots, retained, .. }, key) = (cluster.slots()?, RoomKey::new(namespace, room));
    let of_room = retained.iter().map(|name| value_log::of(&key, name).slot()).chain([key.slot()]);
    let slots = if *all { slots } else { Vec::from_iter(BTreeSet::from_iter(of_room)) };
    let (mut rooms, mut progress) = (scan(&cluster, &slots)?, Progress::new());
    rooms.retain(|stored| stored.namespace == *namespace && (*all || stored.room == room));
    for (done, stored) in rooms.iter().enumerate() {
        progress.report(format_args!("erased {done} of {} rooms", rooms.len()));
        cluster.erase(namespace, &stored.room, &stored.retained)?;
    }
    let (events, rooms) = (rooms.iter().map(|stored| u64::from(stored.events)).sum::<u64>(), rooms.len());
    if node.json {
        print_line(json!({ "rooms": rooms, "events": events }));
    } else {
        print_line(format_args!("erased {events} events of {rooms} rooms"));
    }
    let found = cluster.slots_after_search()?;
    if let Some(folder) = &found.unused_store {
        return Ok(fail(format_args!(
            "the events of an earlier start remain in {}, which this node does not use: delete that folder",
            printable(folder)
        )));
    }
    Ok(check_presence(&found))
}

/// The rooms of these slots that have events, by namespace and name.
fn scan(cluster: &Cluster<'_>, slots: &[u16]) -> anyhow::Result<Vec<Stored>> {
    let add = |rooms: &mut BTreeMap<(String, String), Stored>, frame: &Frame, size: u32| {
        let stored = rooms.entry((frame.room.namespace().to_owned(), frame.room.room().to_owned())).or_default();
        if !frame.is_deletion() && !frame.is_removed() {
            (stored.events, stored.newest_ms) = (size.min(stored.events + 1), stored.newest_ms.max(frame.time_ms));
        }
    };
    let (mut rooms, mut progress) = (BTreeMap::new(), Progress::new());
    for (done, slot) in slots.iter().enumerate() {
        progress.report(format_args!("read {done} of {} slots", slots.len()));
        rooms.extend(cluster.headers(*slot, add)?);
    }
    let mut merged = BTreeMap::<(String, String), Stored>::new();
    for ((namespace, room), Stored { events, newest_ms, .. }) in rooms.into_iter().filter(|(_, it)| it.events > 0) {
        let (name, room) = value_log::parse(&room).map_or((None, &*room), |(name, room)| (Some(name), room));
        let stored = merged.entry((namespace, room.to_owned())).or_default();
        // Count a `replay.retain` event once per name, although the store also holds older events of that name.
        let events = if name.is_some() { 1 } else { events };
        (stored.events, stored.newest_ms) = (stored.events + events, stored.newest_ms.max(newest_ms));
        stored.retained.extend(name.map(str::to_owned));
    }
    Ok(merged.into_iter().map(|((namespace, room), stored)| Stored { namespace, room, ..stored }).collect())
}

/// Warns if so many nodes are absent that they may hold both copies of a room.
fn check_presence(found: &SlotsAnswer) -> Exit {
    if found.nodes + usize::from(mesh::slot::COPIES) > found.expected_nodes {
        return Exit::Ok;
    }
    let (present, expected) = (found.nodes, found.expected_nodes);
    print_error(format_args!(
        "warning: only {present} of {expected} nodes are present; the others may have more rooms"
    ));
    Exit::Unhealthy
}
