//! The results of cluster-wide socket commands: listings of sockets and rooms, and the counts of bulk operations.
//!
//! Invariants:
//! - A node that did not reply is named in the result.
//! - A socket's JSON is produced on its own node.
//! - Clients never see the connection details of other clients.

use std::{fmt::Write as _, net::IpAddr};

use mesh::wire::sockets::ListEntry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::shard::commands::CommandResult;

/// Selects a page of a socket listing, which is sorted by id.
#[derive(Clone, Copy, Debug)]
pub struct Listing<'a> {
    /// The maximum number of entries, capped at 1,000.
    pub limit: u32,
    /// The page starts after this id: [`Sockets::next`] of the previous page, or empty for the first page.
    pub after: &'a str,
}

impl Default for Listing<'_> {
    /// The first page, with up to 1,000 entries.
    fn default() -> Self {
        Listing { limit: crate::shard::commands::PAGE_MAX, after: "" }
    }
}

/// A page of sockets from all nodes.
#[derive(Clone, Debug)]
pub struct Sockets {
    /// The sockets, sorted by id.
    pub sockets: Vec<SocketInfo>,
    /// The total number of matching sockets, on all pages.
    pub count: u64,
    /// The `after` value for the next page, or `None` on the last page.
    pub next: Option<String>,
    /// Names of the nodes that did not reply in time. Their sockets are missing.
    pub unheard: Vec<String>,
}

/// A connected socket.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SocketInfo {
    /// The socket id, as the client sees it.
    pub id: String,
    /// The user that the client authenticated as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The public metadata that other clients see next to the user name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub info: Option<Box<RawValue>>,
    /// The rooms that the socket is in, excluding the room of its own id.
    pub rooms: Vec<String>,
    /// The socket's connection. Omitted from listings that are sent to clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<ConnectionInfo>,
}

/// The connection of a socket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionInfo {
    /// An id that is unique to the connection and shared by all its sockets.
    pub id: String,
    /// The name of the node that holds the connection.
    pub node: String,
    /// The transport: `polling` or `websocket`.
    pub transport: String,
    /// The client's IP address, as reported by a trusted proxy if there is one.
    pub address: IpAddr,
    /// Seconds since the connection was opened.
    pub age_s: u32,
}

/// A page of a namespace's rooms, with members counted on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomList {
    /// The room names in sorted order, each with its number of sockets.
    pub rooms: Vec<(String, u64)>,
    /// The `after` value for the next page, or `None` on the last page.
    pub next: Option<String>,
    /// Names of the nodes that did not reply in time. Their members are not counted.
    pub unheard: Vec<String>,
}

/// The result of a bulk count, join, leave or disconnect on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BulkResult {
    /// The number of sockets that were selected.
    pub sockets: u64,
    /// The number of joins that failed, because the socket disconnected or has too many rooms, or the room was
    /// unreachable.
    pub refused: u64,
    /// Names of the nodes that did not reply in time. They may or may not have executed the operation.
    pub unheard: Vec<String>,
}

impl Sockets {
    pub(super) fn of(result: &CommandResult) -> Sockets {
        // Each body is a serialized `SocketInfo`. One from a later version that cannot be parsed is skipped.
        let sockets = result.done.sockets.iter().filter_map(|entry| serde_json::from_str(&entry.body).ok()).collect();
        let CommandResult { done, unreachable_nodes: unheard } = result;
        Sockets { sockets, count: done.count, next: next(result).map(str::to_owned), unheard: unheard.clone() }
    }
}

impl RoomList {
    pub(super) fn of(result: &CommandResult) -> RoomList {
        let room = |entry: &ListEntry| Some((entry.id.to_string(), entry.body.parse().ok()?));
        let rooms = result.done.sockets.iter().filter_map(room).collect();
        RoomList { rooms, next: next(result).map(str::to_owned), unheard: result.unreachable_nodes.clone() }
    }
}

impl BulkResult {
    pub(super) fn of(result: &CommandResult) -> BulkResult {
        let CommandResult { done, unreachable_nodes: unheard } = result;
        BulkResult { sockets: done.count, refused: done.refused, unheard: unheard.clone() }
    }
}

/// The id after which the next page begins, if there is one.
fn next(result: &CommandResult) -> Option<&str> {
    result.done.sockets.last().filter(|_| result.done.more).map(|entry| &*entry.id)
}

/// Formats a listing as an ack: `{ok, sockets: […], count, next?, partial, silent?}`.
pub(super) fn listing_json(result: &CommandResult) -> String {
    // Connection details, such as addresses, are not shown to other clients.
    let sockets = Sockets::of(result).sockets.into_iter().map(|socket| SocketInfo { connection: None, ..socket });
    let sockets: Vec<SocketInfo> = sockets.collect();
    // Serializing names and validated JSON cannot fail.
    let sockets = serde_json::to_string(&sockets).unwrap_or_default();
    let mut out = format!(r#"{{"ok":true,"sockets":{sockets},"count":{}"#, result.done.count);
    if let Some(next) = next(result) {
        let _ = write!(out, r#","next":"{next}""#);
    }
    put_partial(&mut out, result);
    out
}

/// Formats a bulk result as an ack: `{ok, sockets: n, refused?: n, partial, silent?}`.
pub(super) fn bulk_result_json(result: &CommandResult) -> String {
    let mut out = format!(r#"{{"ok":true,"sockets":{}"#, result.done.count);
    if result.done.refused > 0 {
        let _ = write!(out, r#","refused":{}"#, result.done.refused);
    }
    put_partial(&mut out, result);
    out
}

fn put_partial(out: &mut String, result: &CommandResult) {
    let _ = write!(out, r#","partial":{}"#, !result.unreachable_nodes.is_empty());
    if !result.unreachable_nodes.is_empty() {
        // Serializing names cannot fail.
        let _ = write!(out, r#","silent":{}"#, serde_json::to_string(&result.unreachable_nodes).unwrap_or_default());
    }
    out.push('}');
}

#[cfg(test)]
mod tests {
    use mesh::wire::sockets::Done;

    use super::*;

    #[test]
    fn a_program_sees_where_sockets_are_connected_from_and_clients_do_not() {
        let connection = r#"{"id":"0-0-1","node":"gw-0","transport":"polling","address":"203.0.113.7","age_s":1}"#;
        let body = format!(r#"{{"id":"a","user":"ada","rooms":["red"],"connection":{connection}}}"#);
        let entry = ListEntry { id: "a".into(), body: body.into() };
        let result = CommandResult {
            done: Done { count: 1, sockets: vec![entry], ..Done::default() },
            unreachable_nodes: Vec::new(),
        };
        let seen = Sockets::of(&result).sockets.remove(0).connection.unwrap();
        assert_eq!((seen.address, &*seen.node), ([203, 0, 113, 7].into(), "gw-0"));
        let answer = r#"{"ok":true,"sockets":[{"id":"a","user":"ada","rooms":["red"]}],"count":1,"partial":false}"#;
        assert_eq!(listing_json(&result), answer);
    }
}
