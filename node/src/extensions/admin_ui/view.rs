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
const UPDATE_BYTES_MAX: usize = 128 * 1024;

pub(super) struct Snapshot {
    /// The time of the snapshot in Unix milliseconds.
    pub(super) now_ms: u64,
    pub(super) members: Vec<MemberReport>,
    pub(super) namespaces: Vec<NamespaceSnapshot>,
}

/// The sockets of one namespace in a snapshot.
pub(super) struct NamespaceSnapshot {
    pub(super) name: String,
    pub(super) sockets: Vec<SocketInfo>,
    /// Whether all nodes replied.
    pub(super) complete: bool,
}

/// An event for the page, with its arguments as a JSON array.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PageEvent {
    pub(super) event: &'static str,
    pub(super) args: String,
}

/// The state that has been sent to one page.
#[derive(Default)]
pub(super) struct PageState {
    begun: bool,
    /// The sockets that the page shows, by namespace and id.
    known: BTreeMap<(String, String), KnownSocket>,
}

/// The mutable properties of a socket, as last sent to the page.
struct KnownSocket {
    rooms: BTreeSet<String>,
    transport: Option<String>,
}

#[derive(Default)]
struct Update {
    events: Vec<PageEvent>,
    bytes: usize,
}

impl Update {
    fn push(&mut self, event: &'static str, args: String) {
        self.bytes += args.len();
        self.events.push(PageEvent { event, args });
    }

    fn is_full(&self) -> bool {
        self.bytes >= UPDATE_BYTES_MAX
    }
}

impl KnownSocket {
    fn of(socket: &SocketInfo) -> KnownSocket {
        let transport = socket.connection.as_ref().map(|connection| connection.transport.clone());
        KnownSocket { rooms: socket.rooms.iter().cloned().collect(), transport }
    }
}

impl PageState {
    /// Returns the events that update the page to `snapshot`.
    pub(super) fn update(&mut self, snapshot: &Snapshot) -> Vec<PageEvent> {
        let mut update = Update::default();
        for member in &snapshot.members {
            // Send no statistics for a node that did not reply, so that the page shows it as unhealthy.
            if let Some(connections) = member.connections {
                update.push("server_stats", json!([stats(member, connections, snapshot.now_ms)]).to_string());
            }
        }
        if !self.begun {
            self.begin(snapshot, &mut update);
        }
        for seen in &snapshot.namespaces {
            self.diff_disconnected(seen, &mut update);
            for socket in &seen.sockets {
                if update.is_full() {
                    return update.events;
                }
                self.diff_socket(&seen.name, socket, snapshot.now_ms, &mut update);
            }
        }
        update.events
    }

    /// Adds the initial socket list, which replaces what the page showed before it reconnected. The page selects the
    /// first namespace that has a socket, so the list is sent again in each update until it is not empty.
    fn begin(&mut self, snapshot: &Snapshot, update: &mut Update) {
        let (mut sockets, mut bytes) = (Vec::new(), 0);
        let all = snapshot.namespaces.iter().flat_map(|seen| seen.sockets.iter().map(|socket| (&*seen.name, socket)));
        for (namespace, socket) in all {
            if bytes >= UPDATE_BYTES_MAX {
                break;
            }
            let text = socket_json(namespace, socket, snapshot.now_ms).to_string();
            bytes += text.len();
            sockets.push(text);
            self.known.insert((namespace.to_owned(), socket.id.clone()), KnownSocket::of(socket));
        }
        self.begun = !sockets.is_empty();
        update.push("all_sockets", format!("[[{}]]", sockets.join(",")));
    }

    /// Adds the events for sockets that have disconnected.
    fn diff_disconnected(&mut self, seen: &NamespaceSnapshot, update: &mut Update) {
        if !seen.complete {
            return;
        }
        let there: BTreeSet<&str> = seen.sockets.iter().map(|socket| &*socket.id).collect();
        self.known.retain(|(namespace, id), known| {
            if *namespace != seen.name || there.contains(&**id) || update.is_full() {
                return true;
            }
            for room in &known.rooms {
                update.push("room_left", json!([namespace, room, id]).to_string());
            }
            update.push("socket_disconnected", json!([namespace, id, "not listed any more"]).to_string());
            false
        });
    }

    /// Adds the events for a new or changed socket.
    fn diff_socket(&mut self, namespace: &str, socket: &SocketInfo, now_ms: u64, turn: &mut Update) {
        let (id, now) = (&socket.id, KnownSocket::of(socket));
        let Some(before) = self.known.get(&(namespace.to_owned(), id.clone())) else {
            self.known.insert((namespace.to_owned(), id.clone()), now);
            return turn.push("socket_connected", json!([socket_json(namespace, socket, now_ms)]).to_string());
        };
        for room in now.rooms.difference(&before.rooms) {
            turn.push("room_joined", json!([namespace, room, id]).to_string());
        }
        for room in before.rooms.difference(&now.rooms) {
            turn.push("room_left", json!([namespace, room, id]).to_string());
        }
        if now.transport != before.transport {
            let update = json!([{"nsp": namespace, "id": id, "transport": now.transport}]);
            turn.push("socket_updated", update.to_string());
        }
        self.known.insert((namespace.to_owned(), id.clone()), now);
    }
}

/// Builds the `server_stats` of a node. The process id is omitted, because it is unknown for other nodes.
fn stats(member: &MemberReport, clients: u64, now_ms: u64) -> Value {
    // A node's generation is its start time in Unix milliseconds, or higher if the clock was set back.
    let uptime = now_ms.saturating_sub(member.generation) / 1_000;
    let host = member.address.as_ref().unwrap_or(&member.node);
    json!({"serverId": member.node, "hostname": host, "uptime": uptime, "clientsCount": clients})
}

/// Serializes a socket for the page. The handshake's headers and query are withheld.
fn socket_json(namespace: &str, socket: &SocketInfo, now_ms: u64) -> Value {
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

    fn snapshot(complete: bool, sockets: Vec<SocketInfo>) -> Snapshot {
        Snapshot {
            now_ms: 9_000,
            members: Vec::new(),
            namespaces: vec![NamespaceSnapshot { name: "/".to_owned(), sockets, complete }],
        }
    }

    /// Runs one update and formats each event with its arguments.
    fn update_text(page: &mut PageState, snapshot: &Snapshot) -> Vec<String> {
        page.update(snapshot).into_iter().map(|PageEvent { event, args }| format!("{event} {args}")).collect()
    }

    #[test]
    fn a_page_gets_the_full_list_once_and_then_changes() {
        let mut page = PageState::default();
        assert_eq!(update_text(&mut page, &snapshot(true, vec![])), ["all_sockets [[]]"]);
        let first = update_text(&mut page, &snapshot(true, vec![socket("a", &["red"], "polling")]));
        assert_eq!(first.len(), 1);
        let socket_json: Value = serde_json::from_str(first[0].strip_prefix("all_sockets ").unwrap()).unwrap();
        assert_eq!((&socket_json[0][0]["id"], &socket_json[0][0]["handshake"]["issued"]), (&json!("a"), &json!(4_000)));
        assert!(update_text(&mut page, &snapshot(true, vec![socket("a", &["red"], "polling")])).is_empty());
        assert_eq!(
            update_text(&mut page, &snapshot(true, vec![socket("a", &["blue"], "websocket")])),
            [
                r#"room_joined ["/","blue","a"]"#,
                r#"room_left ["/","red","a"]"#,
                r#"socket_updated [{"id":"a","nsp":"/","transport":"websocket"}]"#
            ]
        );
        let next = update_text(&mut page, &snapshot(true, vec![socket("b", &[], "polling")]));
        assert_eq!(
            next[..2],
            [r#"room_left ["/","blue","a"]"#, r#"socket_disconnected ["/","a","not listed any more"]"#]
        );
        assert!(next[2].starts_with("socket_connected ") && next.len() == 3, "{next:?}");
    }

    #[test]
    fn a_socket_of_an_unreachable_node_stays_listed() {
        let mut page = PageState::default();
        let _ = page.update(&snapshot(true, vec![socket("a", &[], "polling"), socket("b", &[], "polling")]));
        assert!(update_text(&mut page, &snapshot(false, vec![socket("b", &[], "polling")])).is_empty());
        assert_eq!(update_text(&mut page, &snapshot(true, vec![socket("b", &[], "polling")])).len(), 1);
    }

    #[test]
    fn many_sockets_are_sent_over_several_updates_and_each_once() {
        let all: Vec<SocketInfo> = (0..1_000).map(|n| socket(&format!("{n:04}"), &["red"], "polling")).collect();
        let (mut page, mut ids) = (PageState::default(), 0);
        for turns in 1.. {
            let update_text = page.update(&snapshot(true, all.clone()));
            let bytes: usize = update_text.iter().map(|event| event.args.len()).sum();
            assert!(bytes < UPDATE_BYTES_MAX + 1_024, "{bytes} bytes");
            ids += update_text.iter().map(|event| event.args.matches("\"id\"").count()).sum::<usize>();
            if update_text.is_empty() {
                assert!(turns > 2);
                break;
            }
        }
        assert_eq!(ids, 1_000);
    }
}
