//! Computes the events that bring one Admin UI page up to date with a snapshot of the cluster.
//!
//! Invariants:
//! - One update has at most about `UPDATE_BYTES_MAX`, and the rest follows in later updates, so that a large cluster
//!   does not make the page a slow consumer.
//! - A socket that is missing from a snapshot because its node did not reply stays listed.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::{api::MemberReport, shard::handler::SocketInfo};

/// The size limit of one update: half of a connection's default send queue (`limits.queue_bytes`).
const TURN_BYTES_MAX: usize = 128 * 1024;

/// A snapshot of the cluster's nodes and sockets.
pub(super) struct Sight {
    /// The time of the snapshot in Unix milliseconds.
    pub(super) now_ms: u64,
    pub(super) members: Vec<MemberReport>,
    pub(super) namespaces: Vec<Seen>,
}

/// The sockets of one namespace in a snapshot.
pub(super) struct Seen {
    pub(super) name: String,
    pub(super) sockets: Vec<SocketInfo>,
    /// Whether all nodes replied.
    pub(super) whole: bool,
}

/// An event for the page, with its arguments as a JSON array.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Telling {
    pub(super) event: &'static str,
    pub(super) args: String,
}

/// The state that has been sent to one page.
#[derive(Default)]
pub(super) struct Board {
    begun: bool,
    /// The sockets that the page shows, by namespace and id.
    known: BTreeMap<(String, String), Known>,
}

/// The mutable properties of a socket, as last sent to the page.
struct Known {
    rooms: BTreeSet<String>,
    transport: Option<String>,
}

/// The events of one update.
#[derive(Default)]
struct Turn {
    told: Vec<Telling>,
    bytes: usize,
}

impl Turn {
    fn tell(&mut self, event: &'static str, args: String) {
        self.bytes += args.len();
        self.told.push(Telling { event, args });
    }

    fn is_full(&self) -> bool {
        self.bytes >= TURN_BYTES_MAX
    }
}

impl Known {
    fn of(socket: &SocketInfo) -> Known {
        let transport = socket.connection.as_ref().map(|connection| connection.transport.clone());
        Known { rooms: socket.rooms.iter().cloned().collect(), transport }
    }
}

impl Board {
    /// Returns the events that update the page to `snapshot`.
    pub(super) fn turn(&mut self, sight: &Sight) -> Vec<Telling> {
        let mut turn = Turn::default();
        for member in &sight.members {
            // Send no statistics for a node that did not reply, so that the page shows it as unhealthy.
            if let Some(connections) = member.connections {
                turn.tell("server_stats", json!([stats(member, connections, sight.now_ms)]).to_string());
            }
        }
        if !self.begun {
            self.begin(sight, &mut turn);
        }
        for seen in &sight.namespaces {
            self.take_leave(seen, &mut turn);
            for socket in &seen.sockets {
                if turn.is_full() {
                    return turn.told;
                }
                self.meet(&seen.name, socket, sight.now_ms, &mut turn);
            }
        }
        turn.told
    }

    /// Sends the initial socket list, which replaces what the page showed before it reconnected. The page opens the
    /// first namespace with a socket, so the list is resent until it has one.
    fn begin(&mut self, sight: &Sight, turn: &mut Turn) {
        let (mut sockets, mut bytes) = (Vec::new(), 0);
        let all = sight.namespaces.iter().flat_map(|seen| seen.sockets.iter().map(|socket| (&*seen.name, socket)));
        for (namespace, socket) in all {
            if bytes >= TURN_BYTES_MAX {
                break;
            }
            let text = shown(namespace, socket, sight.now_ms).to_string();
            bytes += text.len();
            sockets.push(text);
            self.known.insert((namespace.to_owned(), socket.id.clone()), Known::of(socket));
        }
        self.begun = !sockets.is_empty();
        turn.tell("all_sockets", format!("[[{}]]", sockets.join(",")));
    }

    /// Adds the events for sockets that have disconnected.
    fn take_leave(&mut self, seen: &Seen, turn: &mut Turn) {
        if !seen.whole {
            return;
        }
        let there: BTreeSet<&str> = seen.sockets.iter().map(|socket| &*socket.id).collect();
        self.known.retain(|(namespace, id), known| {
            if *namespace != seen.name || there.contains(&**id) || turn.is_full() {
                return true;
            }
            for room in &known.rooms {
                turn.tell("room_left", json!([namespace, room, id]).to_string());
            }
            turn.tell("socket_disconnected", json!([namespace, id, "not listed any more"]).to_string());
            false
        });
    }

    /// Adds the events for a new or changed socket.
    fn meet(&mut self, namespace: &str, socket: &SocketInfo, now_ms: u64, turn: &mut Turn) {
        let (id, now) = (&socket.id, Known::of(socket));
        let Some(before) = self.known.get(&(namespace.to_owned(), id.clone())) else {
            self.known.insert((namespace.to_owned(), id.clone()), now);
            return turn.tell("socket_connected", json!([shown(namespace, socket, now_ms)]).to_string());
        };
        for room in now.rooms.difference(&before.rooms) {
            turn.tell("room_joined", json!([namespace, room, id]).to_string());
        }
        for room in before.rooms.difference(&now.rooms) {
            turn.tell("room_left", json!([namespace, room, id]).to_string());
        }
        if now.transport != before.transport {
            let update = json!([{"nsp": namespace, "id": id, "transport": now.transport}]);
            turn.tell("socket_updated", update.to_string());
        }
        self.known.insert((namespace.to_owned(), id.clone()), now);
    }
}

/// Builds the `server_stats` of a node. The process id is omitted, because it is unknown for other nodes.
fn stats(member: &MemberReport, clients: u64, now_ms: u64) -> Value {
    // A generation is the node's start time, or later if the clock was set back.
    let uptime = now_ms.saturating_sub(member.generation) / 1_000;
    let host = member.address.as_ref().unwrap_or(&member.node);
    json!({"serverId": member.node, "hostname": host, "uptime": uptime, "clientsCount": clients})
}

/// Serializes a socket for the page. The handshake's headers and query are withheld.
fn shown(namespace: &str, socket: &SocketInfo, now_ms: u64) -> Value {
    let SocketInfo { id, user, info, rooms, connection } = socket;
    let connection = connection.as_ref();
    let issued = connection.map(|connection| now_ms.saturating_sub(u64::from(connection.age_s) * 1_000));
    json!({
        "id": id,
        "nsp": namespace,
        "clientId": connection.map_or(id, |connection| &connection.id),
        "transport": connection.map(|connection| &connection.transport),
        "rooms": rooms,
        "data": {"node": connection.map(|connection| &connection.node), "user": user, "info": info},
        "handshake": {
            "address": connection.map(|connection| connection.address),
            "issued": issued,
            "headers": {},
            "query": {},
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::handler::ConnectionInfo;

    fn socket(id: &str, rooms: &[&str], transport: &str) -> SocketInfo {
        let connection = ConnectionInfo {
            id: "0-0-1".to_owned(),
            node: "gw-0".to_owned(),
            transport: transport.to_owned(),
            address: [127, 0, 0, 1].into(),
            age_s: 5,
        };
        let rooms = rooms.iter().map(|room| (*room).to_owned()).collect();
        SocketInfo { id: id.to_owned(), user: None, info: None, rooms, connection: Some(connection) }
    }

    fn sight(whole: bool, sockets: Vec<SocketInfo>) -> Sight {
        Sight { now_ms: 9_000, members: Vec::new(), namespaces: vec![Seen { name: "/".to_owned(), sockets, whole }] }
    }

    /// Runs one update and formats each event with its arguments.
    fn told(board: &mut Board, sight: &Sight) -> Vec<String> {
        board.turn(sight).into_iter().map(|Telling { event, args }| format!("{event} {args}")).collect()
    }

    #[test]
    fn a_page_is_told_everything_once_and_then_what_changes() {
        let mut board = Board::default();
        assert_eq!(told(&mut board, &sight(true, vec![])), ["all_sockets [[]]"]);
        let first = told(&mut board, &sight(true, vec![socket("a", &["red"], "polling")]));
        assert_eq!(first.len(), 1);
        let shown: Value = serde_json::from_str(first[0].strip_prefix("all_sockets ").unwrap()).unwrap();
        assert_eq!((&shown[0][0]["id"], &shown[0][0]["handshake"]["issued"]), (&json!("a"), &json!(4_000)));
        assert!(told(&mut board, &sight(true, vec![socket("a", &["red"], "polling")])).is_empty());
        assert_eq!(
            told(&mut board, &sight(true, vec![socket("a", &["blue"], "websocket")])),
            [
                r#"room_joined ["/","blue","a"]"#,
                r#"room_left ["/","red","a"]"#,
                r#"socket_updated [{"id":"a","nsp":"/","transport":"websocket"}]"#
            ]
        );
        let next = told(&mut board, &sight(true, vec![socket("b", &[], "polling")]));
        assert_eq!(
            next[..2],
            [r#"room_left ["/","blue","a"]"#, r#"socket_disconnected ["/","a","not listed any more"]"#]
        );
        assert!(next[2].starts_with("socket_connected ") && next.len() == 3, "{next:?}");
    }

    #[test]
    fn a_socket_of_a_node_that_was_not_heard_stays() {
        let mut board = Board::default();
        let _ = board.turn(&sight(true, vec![socket("a", &[], "polling"), socket("b", &[], "polling")]));
        assert!(told(&mut board, &sight(false, vec![socket("b", &[], "polling")])).is_empty());
        assert_eq!(told(&mut board, &sight(true, vec![socket("b", &[], "polling")])).len(), 1);
    }

    #[test]
    fn many_sockets_are_told_of_in_several_turns_and_each_once() {
        let all: Vec<SocketInfo> = (0..1_000).map(|n| socket(&format!("{n:04}"), &["red"], "polling")).collect();
        let (mut board, mut ids) = (Board::default(), 0);
        for turns in 1.. {
            let told = board.turn(&sight(true, all.clone()));
            let bytes: usize = told.iter().map(|telling| telling.args.len()).sum();
            assert!(bytes < TURN_BYTES_MAX + 1_024, "{bytes} bytes");
            ids += told.iter().map(|telling| telling.args.matches("\"id\"").count()).sum::<usize>();
            if told.is_empty() {
                assert!(turns > 2);
                break;
            }
        }
        assert_eq!(ids, 1_000);
    }
}
