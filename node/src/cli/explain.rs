//! `starling explain ROOM`: where a room is. Who orders it, who holds the second copy, who votes, and who should. With `--action`:
//! whether a client may use it, and which rule says so.
//!
//! Invariant: it says what the nodes say that answered; who did not is named.

use clap::Args;

use super::admin_client::encoded;
use super::{Exit, ExplainArgs, admin_client, say};
use crate::{
    api::{PlacementReport, RightsQuestion, RightsReport, SeatsReport},
    policy::Action,
    util::terminal::{printable, printable_json},
};

/// Who wants to do what.
#[derive(Debug, Args)]
pub(super) struct RightsArgs {
    /// Say whether a client may do this in the room, and which rule decides.
    #[arg(long, value_name = "ACTION", value_parser = action)]
    action: Option<Action>,
    /// The client's user; without one it is nobody in particular.
    #[arg(long, value_name = "NAME", requires = "action")]
    user: Option<String>,
    /// The token that the client shows.
    #[arg(long, value_name = "TOKEN", requires = "action", conflicts_with = "user")]
    token: Option<String>,
    /// The client is in the room already.
    #[arg(long, requires = "action")]
    member: bool,
}

fn action(text: &str) -> Result<Action, String> {
    serde_json::from_value(text.into()).map_err(|error: serde_json::Error| error.to_string())
}

fn rights(arguments: &ExplainArgs, action: Action) -> Exit {
    let RightsArgs { user, token, member, .. } = &arguments.rights;
    let question = RightsQuestion {
        namespace: Some(arguments.namespace.clone()),
        room: arguments.room.clone(),
        action,
        user: user.clone(),
        token: token.clone(),
        member: *member,
    };
    let report: RightsReport = match admin_client::post(&arguments.ask, "/api/explain", &question) {
        Ok(report) => report,
        Err(error) => return admin_client::complain(&arguments.ask, &error),
    };
    if arguments.ask.json {
        say(printable_json(serde_json::json!(report)));
    } else {
        let RightsReport { code, user, because, .. } = report;
        let who = user.as_deref().unwrap_or("nobody in particular");
        let may = code.map_or("allowed".to_owned(), |code| format!("refused as {code}"));
        say(printable(format_args!("{may} for {who}: {because}")));
    }
    Exit::Ok
}

pub(super) fn run(arguments: &ExplainArgs) -> Exit {
    if let Some(action) = arguments.rights.action {
        return rights(arguments, action);
    }
    let (room, namespace) = (encoded(&arguments.room), encoded(&arguments.namespace));
    let path = format!("/api/rooms/{room}?namespace={namespace}");
    match admin_client::get::<PlacementReport>(&arguments.ask, &path) {
        Ok(placement) if arguments.ask.json => {
            say(serde_json::json!(placement));
            Exit::Ok
        }
        Ok(placement) => {
            say(text(&placement));
            Exit::Ok
        }
        Err(error) => admin_client::complain(&arguments.ask, &error),
    }
}

fn text(placement: &PlacementReport) -> String {
    let PlacementReport { namespace, room, slot, owner, ring, .. } = placement;
    let (is_in, ring) = (format!("{room} of {namespace} is in slot {slot}"), seats(ring));
    let mut lines = match owner {
        None => vec![format!("{is_in}, which nobody orders yet"), format!("by the ring: {ring}")],
        Some(_) => vec![is_in, taken(placement)],
    };
    let PlacementReport { owner: Some(owner), .. } = placement else { return with_silent(lines, placement) };
    if !placement.leads {
        lines.push(format!("{owner} itself does not say so: it is what others last heard"));
    }
    let now = SeatsReport {
        owner: Some(owner.clone()),
        replica: placement.replica.clone(),
        witness: placement.witness.clone(),
    };
    if now == placement.ring {
        lines.push("this is where the ring has it".to_owned());
    } else {
        lines.push(format!("the ring would have {ring}"));
    }
    with_silent(lines, placement)
}

/// The seats as they are, and what they are worth.
fn taken(placement: &PlacementReport) -> String {
    let PlacementReport { owner, replica, witness, term, epoch, .. } = placement;
    let whole = match placement.replica_whole {
        Some(true) => " (has everything)",
        Some(false) => " (is still being filled)",
        None => "",
    };
    let term = term.map_or_else(|| "?".to_owned(), |term| term.to_string());
    format!(
        "owner {}, replica {}{whole}, witness {}; term {term}, epoch {}",
        name(owner),
        name(replica),
        name(witness),
        epoch.as_deref().unwrap_or("?")
    )
}

fn with_silent(mut lines: Vec<String>, placement: &PlacementReport) -> String {
    lines.extend(placement.silent.iter().map(|node| format!("{node} did not answer")));
    lines.join("\n")
}

fn seats(seats: &SeatsReport) -> String {
    format!("owner {}, replica {}, witness {}", name(&seats.owner), name(&seats.replica), name(&seats.witness))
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
    fn a_room_that_nobody_orders_is_where_the_ring_would_have_it() {
        let text = text(&PlacementReport { silent: vec!["gw-2".to_owned()], ..lobby() });
        assert_eq!(
            text,
            "lobby of / is in slot 2399, which nobody orders yet\n\
             by the ring: owner gw-0, replica gw-1, witness gw-2\n\
             gw-2 did not answer"
        );
    }

    #[test]
    fn who_has_the_seats_is_said_before_who_should() {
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
            "lobby of / is in slot 2399\n\
             owner gw-1, replica gw-2 (is still being filled), witness nobody; term 4, epoch abc\n\
             the ring would have owner gw-0, replica gw-1, witness gw-2"
        );
        let heard = PlacementReport {
            owner: Some("gw-0".to_owned()),
            replica: Some("gw-1".to_owned()),
            witness: Some("gw-2".to_owned()),
            leads: false,
            replica_whole: Some(true),
            ..led
        };
        assert_eq!(
            text(&heard),
            "lobby of / is in slot 2399\n\
             owner gw-0, replica gw-1 (has everything), witness gw-2; term 4, epoch abc\n\
             gw-0 itself does not say so: it is what others last heard\n\
             this is where the ring has it"
        );
    }
}
