//! `starling status`: prints the cluster's health. Its exit code makes it usable as a check.
//!
//! Invariant: the node lists the problems, and this command only shows them.

use std::fmt::Write;

use super::admin_client::{self, AdminArgs, AdminError};
use super::{Exit, print_line, workers::Summary};
use crate::{
    api::{
        ClusterReport, MemberReport, OpenReport,
        status::{StatusReport, problems::Problem},
    },
    logging::terminal::printable,
    runtime::clock,
};

pub(super) fn run(node: &AdminArgs) -> Result<Exit, AdminError> {
    let status = fetch(node)?;
    let (StatusReport { healthy, problems, cluster, .. }, workers) = (&status, Summary::of(&status));
    if node.json {
        let mut json = serde_json::json!({
            "healthy": healthy, "complaints": status.failures(), "problems": problems, "cluster": cluster,
        });
        if let Some(workers) = workers {
            json["workers"] = serde_json::json!(workers);
        }
        print_line(json);
    } else {
        for lines in [workers.map(|it| it.lines()).unwrap_or_default(), cluster.relays.lines()] {
            if !lines.is_empty() {
                print_line(format_args!("{}\n", lines.join("\n")));
            }
        }
        print_line(table(cluster).trim_end());
        for warning in status.warnings() {
            print_line(format_args!("warning: {}", describe(warning)));
        }
        let failures = printable(status.failures().join("; "));
        print_line(if *healthy { "HEALTHY".to_owned() } else { format!("DEGRADED: {failures}") });
    }
    Ok(if *healthy { Exit::Ok } else { Exit::Unhealthy })
}

/// Fetches the problems of the cluster, with its nodes and workers.
pub(super) fn fetch(node: &AdminArgs) -> Result<StatusReport, AdminError> {
    admin_client::get(node, "/api/status")
}

/// Formats a problem's text for a terminal, followed by how long ago it happened if that is known.
pub(super) fn describe(Problem { text, time, .. }: &Problem) -> String {
    let age = time.map(|time| format!(" ({} s ago)", clock::wall_ms().saturating_sub(time) / 1_000));
    format!("{}{}", printable(text), age.unwrap_or_default())
}

fn table(report: &ClusterReport) -> String {
    let mut out = String::new();
    let widest = |cell: fn(&MemberReport) -> usize| report.members.iter().map(cell).max().unwrap_or(0);
    let (name, place) = (widest(|m| m.node.len()).max(4), widest(|m| address(m).len()).max(7));
    // Writing to a string cannot fail.
    let _ = writeln!(
        out,
        "{:name$}  STATE     VERSION  {:place$}     GENERATION  CONNECTIONS  SLOTS  OWNED  REPLICA  SYNCING  WITNESS  LINK",
        "NODE", "ADDRESS"
    );
    for member in &report.members {
        let link = report.links.iter().find(|link| link.node == member.node);
        let link = link.map_or_else(|| "-".to_owned(), |link| format!("{} {} us", link.state.as_str(), link.rtt_us));
        let number = |number: Option<u64>| number.map_or_else(|| "?".to_owned(), |number| number.to_string());
        let open = |part: fn(&OpenReport) -> u32| number(member.open.as_ref().map(part).map(u64::from));
        let _ = writeln!(
            out,
            "{:name$}  {:<8}  {:<7}  {:place$}  {:>13}  {:>11}  {:>5}  {:>5}  {:>7}  {:>7}  {:>7}  {link}",
            member.node,
            member.condition(),
            member.version.as_deref().unwrap_or("?"),
            address(member),
            member.generation,
            number(member.connections),
            member.slots,
            open(|open| open.owned),
            open(|open| open.replica),
            open(|open| open.syncing),
            open(|open| open.witness),
        );
    }
    for (zone, nodes) in &report.zones.zones {
        let _ = writeln!(out, "zone {zone}: {}", nodes.join(", "));
    }
    if !report.zones.zones.is_empty() {
        let safe =
            report.zones.zone_unsafe_because.as_ref().map_or_else(|| "yes".to_owned(), |why| format!("no: {why}"));
        let _ = writeln!(out, "safe to lose a zone: {safe}");
    }
    let safe = match &report.unsafe_because {
        None if report.safe_to_lose_one => "yes".to_owned(),
        None => "no".to_owned(),
        Some(why) => format!("no: {why}"),
    };
    let _ = writeln!(out, "safe to lose a node: {safe}");
    out
}

fn address(member: &MemberReport) -> &str {
    member.address.as_deref().unwrap_or("-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{LinkReport, LinkState, MemberState};

    fn member(node: &str, ordinal: u16, state: MemberState) -> MemberReport {
        MemberReport {
            state,
            connections: Some(7),
            address: Some(format!("10.0.0.{ordinal}:3002")),
            version: Some("0.1.0".to_owned()),
            open: Some(OpenReport { owned: 3, replica: 2, syncing: 1, witness: 4, single_copy: 0 }),
            ..MemberReport::alive(node, ordinal)
        }
    }

    fn two() -> ClusterReport {
        ClusterReport {
            members: vec![member("node-0", 0, MemberState::Alive), member("node-1", 1, MemberState::Alive)],
            links: vec![LinkReport { node: "node-1".to_owned(), rtt_us: 210, state: LinkState::Up }],
            view: 3,
            ..ClusterReport::default()
        }
    }

    #[test]
    fn the_table_states_whether_a_node_can_be_lost() {
        let mut report = two();
        report.members.push(member("node-2", 2, MemberState::Alive));
        report.members.iter_mut().for_each(|member| member.open = Some(OpenReport::default()));
        assert!(table(&report.clone().summarize()).ends_with("safe to lose a node: yes\n"));
        report.members[2] = MemberReport { left: true, ..member("node-2", 2, MemberState::Down) };
        let table = table(&report.summarize());
        assert!(table.contains("node-2  left  "), "{table}");
        assert!(table.ends_with("safe to lose a node: no: that needs three live nodes, and the cluster has 2\n"));
    }

    #[test]
    fn unknown_values_are_question_marks() {
        let mut report = two();
        report.members[1].state = MemberState::Suspect;
        report.members[1].connections = None;
        report.members[1].open = None;
        report.links[0].state = LinkState::Down;
        let table = table(&report);
        let row = "node-1  suspect   0.1.0    10.0.0.1:3002              1            ?   1365      ?        ?        ?        ?  down 210 us";
        assert!(table.contains(row), "{table}");
        assert!(table.contains("7   1365      3        2        1        4  -\n"), "{table}");
    }

    #[test]
    fn a_stopped_node_is_unreachable_and_a_bad_address_is_a_usage_error() {
        let admin_args = AdminArgs::at;
        let status = |node: AdminArgs| node.exit_code(run(&node));
        assert_eq!(status(admin_args("http://127.0.0.1:1")), Exit::Unreachable);
        assert_eq!(status(admin_args("nonsense")), Exit::Usage);
    }
}
