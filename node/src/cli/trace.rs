//! `starling trace`: prints what has happened to connections, and with `--follow` what happens to them now.

use std::{
    io::{self, Write},
    net::IpAddr,
    time::{Duration, UNIX_EPOCH},
};

use clap::Args;
use serde::Serialize;
use serde_json::json;

use super::{
    Exit,
    admin_client::{self, AdminArgs, AdminError},
    print_error,
};
use crate::{
    api::trace::TraceReport,
    logging::terminal::{printable, printable_json},
    runtime::clock,
    trace::{Entry, Moment, Period},
};

const USER_HINT: &str = "; --user needs `identify` or a token, and --room finds a room such as user:42";

#[derive(Debug, Args)]
pub(super) struct TraceArgs {
    /// Only the connections of this user.
    #[arg(long, value_name = "USER", allow_hyphen_values = true)]
    user: Option<String>,
    /// Only the connections that have had this socket id.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    socket: Option<String>,
    /// Only the connections and requests from this IP address, also behind a proxy.
    #[arg(long, value_name = "ADDRESS")]
    address: Option<IpAddr>,
    /// Only the connections that have been in this room, such as user:42.
    #[arg(long, value_name = "ROOM", allow_hyphen_values = true)]
    room: Option<String>,
    /// How far back to look: an age such as 10m, a time in UTC such as 09:30, or a timestamp of the trace [default: as
    /// far as the record reaches; with --follow, not at all].
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    /// Only entries up to this time: an age such as 10m, a time in UTC such as 09:30, or a timestamp of the trace.
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    until: Option<Moment>,
    /// Only entries within five minutes of this time. --since and --until replace those bounds.
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    around: Option<Moment>,
    /// The maximum number of past entries. The newest are printed, or those nearest to --around.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=5000))]
    limit: u16,
    /// Keep printing, with the events, acks, joins and leaves of the selected connections.
    #[arg(long)]
    follow: bool,
    /// Also print the arguments of events and acks. This needs a key with the role admin.
    #[arg(long, requires = "follow")]
    payloads: bool,
    #[command(flatten)]
    pub(super) node: AdminArgs,
}

pub(super) fn run(arguments: &TraceArgs) -> Result<Exit, AdminError> {
    let TraceArgs { user, socket, address, room, since, until, around, limit, follow, payloads, node } = arguments;
    let filter =
        query(&[("user", user), ("socket", socket), ("room", room), ("address", &address.map(|it| it.to_string()))]);
    // The live trace starts first, so that nothing falls between the two.
    let live = follow.then(|| admin_client::lines(node, &format!("/api/trace/follow?payloads={payloads}&{filter}")));
    let (live, mut exit) = (live.transpose()?, Exit::Ok);
    if !follow || since.is_some() {
        let moments = [*since, *until, *around];
        if let Some(heading) = heading(moments).filter(|_| !node.json) {
            let _ = print(&heading);
        }
        let [since, until, around] = moments.map(|moment| moment.map(Moment::to_parameter));
        let period = query(&[("since", &since), ("until", &until), ("around", &around)]);
        let report = admin_client::get(node, &format!("/api/trace?limit={limit}&{period}&{filter}"))?;
        exit = print_past(node, &report, if user.is_some() { USER_HINT } else { "" });
    }
    let Some(live) = live else { return Ok(exit) };
    for line in live.map_while(Result::ok) {
        let text = if node.json { printable_json(line) } else { format_entry(&serde_json::from_str(&line)?) };
        if print(&text).is_err() {
            return Ok(Exit::Ok);
        }
    }
    print_error(format_args!("error: {}: the node ended", node.address()?));
    Ok(Exit::Unreachable)
}

/// A heading that shows the searched period in UTC, because the operator may have meant local time. `None` if no bound
/// was given as a time.
fn heading(moments: [Option<Moment>; 3]) -> Option<String> {
    moments.iter().flatten().find(|moment| !matches!(moment, Moment::Age(_)))?;
    let period = Period::new(moments, clock::wall_ms()).ok()?;
    let since = (period.since() > 0).then(|| format!(" since {}", time(period.since())));
    let until = period.until().map(|until| format!(" until {}", time(until)));
    Some(format!("--{}{} (UTC)", since.unwrap_or_default(), until.unwrap_or_default()))
}

fn query(pairs: &[(&str, &Option<String>)]) -> String {
    serde_urlencoded::to_string(pairs).unwrap_or_default()
}

fn print(line: &str) -> io::Result<()> {
    writeln!(io::stdout().lock(), "{line}")
}

/// Prints the entries of a trace search, or `hint` if nothing matches.
fn print_past(node: &AdminArgs, report: &TraceReport, hint: &str) -> Exit {
    // A closed output, as with `head`, is no error.
    let _ = if node.json {
        print(&printable_json(json!(report)))
    } else {
        report.entries.iter().map(format_entry).chain(remarks(report, hint)).try_for_each(|line| print(&line))
    };
    if report.missing_nodes.is_empty() { Exit::Ok } else { Exit::Unhealthy }
}

fn remarks(report: &TraceReport, hint: &str) -> impl Iterator<Item = String> {
    let TraceReport { entries, truncated, complete_since, closes_since, missing_nodes } = report;
    let closes = (closes_since < complete_since).then(|| format!(", and for closes to {}", time(*closes_since)));
    let remarks = [
        entries.is_empty().then(|| format!("nothing matches{hint}")),
        truncated
            .then(|| "more entries match: raise --limit, or select fewer connections or a shorter period".to_owned()),
        Some(format!("the record reaches back to {}{}", time(*complete_since), closes.unwrap_or_default())),
        (!missing_nodes.is_empty()).then(|| format!("missing nodes: {}", missing_nodes.join(", "))),
    ];
    remarks.into_iter().flatten().map(|remark| printable(format_args!("-- {remark}")))
}

fn format_entry(entry: &Entry) -> String {
    let Entry { node, kind, connection, address, forwarded_for, namespace, socket, user, by, text, payload, .. } =
        entry;
    let names = [
        user.as_ref().map(|user| format!("user {user}")),
        socket.as_ref().map(|socket| format!("socket {socket}")),
        namespace.clone().filter(|namespace| namespace != "/"),
        address.filter(|_| socket.is_some() || by.is_some()).map(|address| match forwarded_for {
            Some(visitor) => format!("{visitor} via {address}"),
            None => address.to_string(),
        }),
    ];
    let names = Vec::from_iter(names.into_iter().flatten()).join(", ");
    let columns = [
        Some(format!("{}  {node}  {:12}  {:10}", time(entry.time), word(connection), word(kind))),
        Some(by.map_or_else(|| text.clone(), |by| format!("by the {}: {text}", word(&by)))),
        (!names.is_empty()).then(|| format!("[{names}]")),
        payload.clone(),
    ];
    printable(Vec::from_iter(columns.into_iter().flatten()).join("  "))
}

/// A value as the HTTP API spells it.
fn word(value: &impl Serialize) -> String {
    json!(value).as_str().unwrap_or("-").to_owned()
}

fn time(unix_ms: u64) -> humantime::Rfc3339Timestamp {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms))
}
