//! `starling explain ROOM`: shows a room's current owner, replica and witness, and those that the ring assigns. With
//! `--action`, shows whether a client may use the room and which rule decides.
//!
//! Invariant: the output reflects the nodes that replied, and names those that did not.

use clap::Args;

use super::admin_client::{self, AdminError, encoded};
use super::{Exit, ExplainArgs, print_line};
use crate::{
    api::{PlacementReport, RightsReport, RightsRequest, SeatsReport},
    logging::terminal::{printable, printable_json},
    policy::Action,
};

/// The client and the action to check.
#[derive(Debug, Args)]
pub(super) struct RightsArgs {
    /// Show whether a client may perform this action in the room, and which rule decides.
    #[arg(long, value_name = "ACTION", value_parser = action)]
    action: Option<Action>,
    /// The client's user; anonymous if omitted.
    #[arg(long, value_name = "NAME", requires = "action")]
    user: Option<String>,
    /// The token that the client presents.
    #[arg(long, value_name = "TOKEN", requires = "action", conflicts_with = "user")]
    token: Option<String>,
    /// Assume that the client is already a member of the room.
    #[arg(long, requires = "action")]
    member: bool,
}

fn action(text: &str) -> Result<Action, String> {
    serde_json::from_value(text.into()).map_err(|error: serde_json::Error| error.to_string())
}

fn rights(arguments: &ExplainArgs, action: Action) -> Result<Exit, AdminError> {
    let RightsArgs { user, token, member, .. } = &arguments.rights;
    let request = RightsRequest {
        namespace: Some(arguments.namespace.clone()),
        room: arguments.room.clone(),
        action,
        user: user.clone(),
        token: token.clone(),
        member: *member,
    };
    let report: RightsReport = admin_client::post(&arguments.ask, "/api/explain", &request)?;
    if arguments.ask.json {
        print_line(printable_json(serde_json::json!(report)));
    } else {
        let RightsReport { code, user, because, .. } = report;
        let who = user.as_deref().unwrap_or("nobody in particular");
        let may = code.map_or("allowed".to_owned(), |code| format!("refused as {code}"));
        print_line(printable(format_args!("{may} for {who}: {because}")));
    }
    Ok(Exit::Ok)
}

pub(super) fn run(arguments: &ExplainArgs) -> Result<Exit, AdminError> {
    if let Some(action) = arguments.rights.action {
        return rights(arguments, action);
    }
    let (room, namespace) = (encoded(&arguments.room), encoded(&arguments.namespace));
    let path = format!("/api/rooms/{room}?namespace={namespace}");
    let placement: PlacementReport = admin_client::get(&arguments.ask, &path)?;
    print_line(if arguments.ask.json { serde_json::json!(placement).to_string() } else { text(&placement) });
    Ok(Exit::Ok)
}

fn text(placement: &PlacementReport) -> String {
    let PlacementReport { namespace, room, slot, owner, replica, witness, ring, .. } = placement;
    let (is_in, ring) = (format!("{room} of {namespace} is in slot {slot}"), describe_replica_set(ring));
    let mut lines = match owner {
        None => vec![format!("{is_in}, which has no owner yet"), format!("by the ring: {ring}")],
        Some(_) => vec![is_in, current_roles(placement)],
    };
    if let Some(owner) = owner {
        if !placement.leads {
            lines.push(format!("{owner} has not confirmed this: it is the last state that other nodes know"));
        }
        let now = SeatsReport { owner: Some(owner.clone()), replica: replica.clone(), witness: witness.clone() };
        if now == placement.ring {
            lines.push("this matches the ring".to_owned());
        } else {
            lines.push(format!("the ring assigns {ring}"));
        }
    }
    lines.extend(placement.silent.iter().map(|node| format!("{node} did not answer")));
    lines.join("\n")
}

/// Describes the slot's current replica set, sync state, term and epoch.
fn current_roles(placement: &PlacementReport) -> String {
    let PlacementReport { owner, replica, witness, term, epoch, .. } = placement;
    let sync_state = match placement.replica_whole {
        Some(true) => " (has everything)",
        Some(false) => " (backfilling)",
        None => "",
    };
    let term = term.map_or_else(|| "?".to_owned(), |term| term.to_string());
    format!(
        "owner {}, replica {}{sync_state}, witness {}; term {term}, epoch {}",
        name(owner),
        name(replica),
        name(witness),
        epoch.as_deref().unwrap_or("?")
    )
}

fn describe_replica_set(SeatsReport { owner, replica, witness }: &SeatsReport) -> String {
    format!("owner {}, replica {}, witness {}", name(owner), name(replica), name(witness))
}

fn name(node: &Option<String>) -> &str {
    node.as_deref().unwrap_or("nobody")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(nodes: [&str; 3]) -> SeatsReport {
        let [owner, replica, witness] = nodes.map(|node| Some(node.to_owned()));
        SeatsReport { owner, replica, witness }
    }

    fn lobby() -> PlacementReport {
        PlacementReport {
            namespace: "/".to_owned(),
            room: "lobby".to_owned(),
            slot: 2399,
            ring: placed(["gw-0", "gw-1", "gw-2"]),
            ..PlacementReport::default()
        }
    }

    #[test]
    fn a_room_without_an_owner_shows_its_ring_placement() {
        let text = text(&PlacementReport { silent: vec!["gw-2".to_owned()], ..lobby() });
        assert_eq!(
            text,
            "lobby of / is in slot 2399, which has no owner yet\n\
             by the ring: owner gw-0, replica gw-1, witness gw-2\n\
             gw-2 did not answer"
        );
    }

    #[test]
    fn current_roles_are_printed_before_the_ring_placement() {
        let led = PlacementReport {
            owner: Some("gw-1".to_owned()),
            replica: Some("gw-2".to_owned()),
            leads: true,
            term: Some(4),
            epoch: Some("abc".to_owned()),
            replica_whole: Some(false),
            ..lobby()
        };
        assert_eq!(
            text(&led),
            "lobby of / is in slot 2399\nowner gw-1, replica gw-2 (backfilling), witness nobody; term 4, epoch \
             abc\nthe ring assigns owner gw-0, replica gw-1, witness gw-2"
        );
        let unconfirmed = PlacementReport {
            owner: Some("gw-0".to_owned()),
            replica: Some("gw-1".to_owned()),
            witness: Some("gw-2".to_owned()),
            leads: false,
            replica_whole: Some(true),
            ..led
        };
        assert_eq!(
            text(&unconfirmed),
            "lobby of / is in slot 2399\nowner gw-0, replica gw-1 (has everything), witness gw-2; term 4, epoch \
             abc\ngw-0 has not confirmed this: it is the last state that other nodes know\nthis matches the ring"
        );
    }
}
