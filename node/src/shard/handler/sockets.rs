//! What a program is told about sockets wherever they are, and about what was done with them.
//!
//! Invariants: a node that was not heard is named; the JSON of a socket is made on its own node; clients are not told where
//! others are connected from.

use std::{fmt::Write as _, net::IpAddr};

use mesh::wire::sockets::Told;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::shard::commands::Carried;

/// Part of a list of sockets, in the order of their ids.
#[derive(Clone, Copy, Debug)]
pub struct Listing<'a> {
    /// At most so many, and never more than 1,000.
    pub limit: u32,
    /// Those behind this id: [`Sockets::next`] of the page before; empty for the first page.
    pub after: &'a str,
}

impl Default for Listing<'_> {
    /// The first thousand.
    fn default() -> Self {
        Listing { limit: crate::shard::commands::PAGE_MAX, after: "" }
    }
}

/// Sockets, wherever they are.
#[derive(Clone, Debug)]
pub struct Sockets {
    /// In the order of their ids.
    pub sockets: Vec<SocketInfo>,
    /// How many there are, on this page or not.
    pub count: u64,
    /// Where the next page begins; `None` = this is the last.
    pub next: Option<String>,
    /// Names of the nodes that did not answer in time: what they have is missing.
    pub unheard: Vec<String>,
}

/// A socket, as its node knows it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SocketInfo {
    /// The id its client sees.
    pub id: String,
    /// The user its client signed in as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// What others are shown next to the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub info: Option<Box<RawValue>>,
    /// The rooms it is in; that of its own id is not among them.
    pub rooms: Vec<String>,
    /// Its connection. Not in what [`Asked::answer`](super::Asked::answer) tells a client of others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<ConnectionInfo>,
}

/// The connection of a socket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionInfo {
    /// The same for all sockets of one connection, and for those of no other.
    pub id: String,
    /// The name of its node.
    pub node: String,
    /// `polling` or `websocket`.
    pub transport: String,
    /// Where it comes from, as [`Handshake::address`](super::Handshake::address).
    pub address: IpAddr,
    /// Seconds since it was opened.
    pub age_s: u32,
}

/// Rooms of a namespace, wherever their members are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomList {
    /// Names in their order, each with how many sockets are in it.
    pub rooms: Vec<(String, u64)>,
    /// Where the next page begins; `None` = this is the last.
    pub next: Option<String>,
    /// Names of the nodes that did not answer in time: their members are missing.
    pub unheard: Vec<String>,
}

/// What was done with sockets, wherever they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reached {
    /// Sockets that were meant.
    pub sockets: u64,
    /// Joins of them that were refused: the socket went, or has too many rooms, or the room could not be reached.
    pub refused: u64,
    /// Names of the nodes that did not answer in time: whether they did it is unknown.
    pub unheard: Vec<String>,
}

impl Sockets {
    pub(super) fn of(carried: &Carried) -> Sockets {
        // Made by `SocketInfo` itself; a later version may show what this one cannot read, and leaves it out.
        let sockets = carried.done.sockets.iter().filter_map(|told| serde_json::from_str(&told.body).ok()).collect();
        let Carried { done, unheard } = carried;
        Sockets { sockets, count: done.count, next: next(carried).map(str::to_owned), unheard: unheard.clone() }
    }
}

impl RoomList {
    pub(super) fn of(carried: &Carried) -> RoomList {
        let room = |told: &Told| Some((told.id.to_string(), told.body.parse().ok()?));
        let rooms = carried.done.sockets.iter().filter_map(room).collect();
        RoomList { rooms, next: next(carried).map(str::to_owned), unheard: carried.unheard.clone() }
    }
}

impl Reached {
    pub(super) fn of(carried: &Carried) -> Reached {
        let Carried { done, unheard } = carried;
        Reached { sockets: done.count, refused: done.refused, unheard: unheard.clone() }
    }
}

/// Where the next page begins.
fn next(carried: &Carried) -> Option<&str> {
    carried.done.sockets.last().filter(|_| carried.done.more).map(|told| &*told.id)
}

/// A list as an answer shows it: `{ok, sockets: […], count, next?, partial, silent?}`.
pub(super) fn listed(carried: &Carried) -> String {
    // Where somebody is connected from is no affair of other clients.
    let sockets = Sockets::of(carried).sockets.into_iter().map(|socket| SocketInfo { connection: None, ..socket });
    let sockets: Vec<SocketInfo> = sockets.collect();
    // Names and checked JSON always serialise.
    let sockets = serde_json::to_string(&sockets).unwrap_or_default();
    let mut out = format!(r#"{{"ok":true,"sockets":{sockets},"count":{}"#, carried.done.count);
    if let Some(next) = next(carried) {
        let _ = write!(out, r#","next":"{next}""#);
    }
    put_partial(&mut out, carried);
    out
}

/// What was done, as an answer shows it: `{ok, sockets: n, refused?: n, partial, silent?}`.
pub(super) fn reached(carried: &Carried) -> String {
    let mut out = format!(r#"{{"ok":true,"sockets":{}"#, carried.done.count);
    if carried.done.refused > 0 {
        let _ = write!(out, r#","refused":{}"#, carried.done.refused);
    }
    put_partial(&mut out, carried);
    out
}

fn put_partial(out: &mut String, carried: &Carried) {
    let _ = write!(out, r#","partial":{}"#, !carried.unheard.is_empty());
    if !carried.unheard.is_empty() {
        // Names always serialise.
        let _ = write!(out, r#","silent":{}"#, serde_json::to_string(&carried.unheard).unwrap_or_default());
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
        let told = Told { id: "a".into(), body: body.into() };
        let carried = Carried { done: Done { count: 1, sockets: vec![told], ..Done::default() }, unheard: Vec::new() };
        let seen = Sockets::of(&carried).sockets.remove(0).connection.unwrap();
        assert_eq!((seen.address, &*seen.node), ([203, 0, 113, 7].into(), "gw-0"));
        let answer = r#"{"ok":true,"sockets":[{"id":"a","user":"ada","rooms":["red"]}],"count":1,"partial":false}"#;
        assert_eq!(listed(&carried), answer);
    }
}
