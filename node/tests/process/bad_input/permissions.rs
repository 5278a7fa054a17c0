//! Requests that the access rules forbid. Each must be refused with the documented code and have no other effect.
//!
//! No client is authenticated, so every user name in a room, an argument or a handshake is an unverified claim.

use std::time::Duration;

use serde_json::{Value, json};

use super::{
    canary::is_ok,
    http::{Expected, OK},
    rooms::{call_in, granted, refused_in},
    row::{Outcome, Row, unexpected},
    wire::{Frame, WebSocket, get, polling, post},
};
use crate::support::timed;

/// The node configuration for these cases.
pub(crate) const RULES: &str = r#"
[auth]
anonymous = true

# Everybody here comes from one address.
[limits]
per_ip_rate = 0

[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "member"
allow_history = "member"
allow_presence = "member"

[[namespace.rooms]]
pattern = "canary"
allow_publish = "anonymous"

[[namespace.rooms]]
pattern = "closed"
allow_join = "nobody"
allow_publish = "nobody"
allow_history = "nobody"
allow_presence = "nobody"

[[namespace.rooms]]
pattern = "news"
allow_publish = "nobody"

[[namespace.rooms]]
pattern = "diary"
allow_history = "nobody"
allow_presence = "nobody"

[[namespace.rooms]]
pattern = "staff:*"
allow_join = "authenticated"
allow_publish = "authenticated"
allow_history = "authenticated"
allow_presence = "authenticated"

[[namespace.rooms]]
pattern = "inbox:{user}"
allow_join = "authenticated"
allow_publish = "authenticated"
allow_history = "authenticated"
allow_presence = "authenticated"

[[namespace]]
name = "/open"
allow_join = "anonymous"
allow_publish = "anonymous"
allow_history = "anonymous"
allow_presence = "anonymous"

[[namespace]]
name = "/loud"
allow_broadcast = "anonymous"

[[namespace]]
name = "/cursors"
class = "ephemeral"
presence = false
relay = "sender_rooms"
allow_join = "anonymous"
allow_publish = "anonymous"

[[namespace.rooms]]
pattern = "read:*"
allow_publish = "nobody"
"#;

/// The four built-in events that need a room permission.
const VERBS: [&str; 4] = ["room:join", "room:publish", "room:history", "room:presence"];
const OPEN: &str = "/open";
const LOUD: &str = "/loud";
const CURSORS: &str = "/cursors";
/// The time limit for one pass over a long list, on a loaded machine.
const TIME_LIMIT: Duration = Duration::from_secs(10);

pub(crate) fn rows() -> Vec<Row> {
    [quick(), lookalikes(), namespaces(), forgeries(), bypass_attempts()].concat()
}

/// The cases that finish immediately and leave no message or session behind.
pub(crate) fn quick() -> Vec<Row> {
    [rooms(), non_members(), members(), sockets(), ephemeral()].concat()
}

/// Builds the event `verb` for a room. The argument has extra fields, so that it is valid for all four events.
fn event(verb: &str, room: &str) -> Value {
    json!([verb, {"room": room, "event": "e", "args": []}])
}

/// A client with a socket in this namespace.
fn client(to: std::net::SocketAddr, namespace: &str) -> Result<WebSocket, String> {
    let (mut socket, _) = WebSocket::session(to);
    socket.text(&format!("40{namespace},"));
    socket.expect_text(&format!("CONNECT to {namespace}"), |connect| connect.contains(r#"{"sid":"#))?;
    Ok(socket)
}

/// A case in which an anonymous client sends one event in a namespace and must be refused with `code`.
fn denied(name: &str, namespace: &'static str, event: Value, code: &'static str) -> Row {
    Row::new(&format!("permission: {name}"), move |node| {
        refused_in(&mut client(node.clients, namespace)?, namespace, &event, code)
    })
}

/// One case for each of the four events on `room`, all refused with `code`.
fn all_denied(name: &str, room: &str, code: &'static str) -> Vec<Row> {
    VERBS.iter().map(|verb| denied(&format!("{verb} of {name}"), "/", event(verb, room), code)).collect()
}

fn rooms() -> Vec<Row> {
    let named = [
        ("a room that is closed", "closed", "forbidden"),
        ("a room for those who are signed in", "staff:1", "unauthorized"),
        ("another user's inbox", "inbox:ann", "unauthorized"),
        ("another user's own room", "user:ann", "forbidden"),
        ("a user room without a user", "user:", "forbidden"),
    ];
    let mut rows: Vec<Row> = named.into_iter().flat_map(|(name, room, code)| all_denied(name, room, code)).collect();
    let patterns = [("staff:*", "unauthorized"), ("inbox:{user}", "unauthorized"), ("inbox:*", "unauthorized")];
    let owned = [("user:*", "forbidden"), ("user:{user}", "forbidden")];
    rows.extend(patterns.into_iter().chain(owned).map(|(pattern, code)| {
        denied(&format!("joining the pattern {pattern}"), "/", event("room:join", pattern), code)
    }));
    rows
}

/// Cases for a room name that looks like a pattern, and for refusals that could reveal whether a room exists.
fn lookalikes() -> Vec<Row> {
    vec![
        Row::new("permission: a room named * is ordinary and receives nothing from other rooms", |node| {
            let (mut star, mut other) = (client(node.clients, "/")?, client(node.clients, "/")?);
            granted(&mut star, "/", &event("room:join", "*"))?;
            granted(&mut other, "/", &event("room:join", "star-test"))?;
            granted(&mut other, "/", &event("room:publish", "star-test"))?;
            receives_nothing(&mut star, "/")
        }),
        Row::new("permission: a refusal does not reveal whether the room exists", |node| {
            let mut socket = client(node.clients, "/")?;
            granted(&mut client(node.clients, "/")?, "/", &event("room:join", "exists"))?;
            for verb in ["room:publish", "room:history", "room:presence"] {
                let replies = ["exists", "does-not"].map(|room| call_in(&mut socket, "/", &event(verb, room)));
                if replies[0].is_err() || replies[0] != replies[1] {
                    return unexpected("the same reply for both rooms", replies);
                }
            }
            Ok(())
        }),
    ]
}

/// Checks that the socket received no event: its next packet must be the ack of a new request.
fn receives_nothing(socket: &mut WebSocket, namespace: &str) -> Outcome {
    granted(socket, namespace, &json!(["room:leave", {"room": "never joined"}])).map(|_| ())
}

fn non_members() -> Vec<Row> {
    let broadcast = |name: &str, argument: Value| denied(name, "/", json!(["room:publish", argument]), "forbidden");
    vec![
        denied("publishing without joining", "/", event("room:publish", "lobby"), "not_member"),
        denied("reading history without joining", "/", event("room:history", "lobby"), "not_member"),
        denied("listing members without joining", "/", event("room:presence", "lobby"), "not_member"),
        broadcast("publishing to a whole namespace", json!({"event": "e", "args": []})),
        broadcast("publishing to a whole namespace with a null room", json!({"room": null, "event": "e", "args": []})),
        denied("two rooms in one argument", "/", raw_twice(), "bad_request"),
        Row::new("permission: a second argument is ignored", |node| {
            let mut socket = client(node.clients, "/")?;
            granted(&mut socket, "/", &json!(["room:join", {"room": "lobby"}, {"room": "closed"}]))?;
            refused_in(&mut socket, "/", &event("room:publish", "closed"), "forbidden")
        }),
        Row::new("permission: a prototype is no argument", |node| {
            let mut socket = client(node.clients, "/")?;
            let join = json!(["room:join", {"__proto__": {"room": "closed"}, "room": "lobby"}]);
            if granted(&mut socket, "/", &join)?["room"] != json!("lobby") {
                return unexpected("the room that was asked for", "another");
            }
            refused_in(&mut socket, "/", &event("room:history", "closed"), "forbidden")
        }),
        Row::new("permission: a request without an ack id is refused too", |node| {
            let mut socket = client(node.clients, "/")?;
            socket.text(r#"42["room:join",{"room":"closed"}]"#);
            socket.text(r#"42["room:join",{"room":"inbox:ann"}]"#);
            refused_in(&mut socket, "/", &event("room:history", "closed"), "forbidden")
        }),
    ]
}

/// An event with a duplicate key. `Value` cannot represent that, so it is a string, which `call_in` sends verbatim.
fn raw_twice() -> Value {
    Value::String(r#"["room:join",{"room":"lobby","room":"closed"}]"#.to_owned())
}

fn members() -> Vec<Row> {
    let diary = |name: &str, event: Value| {
        Row::new(&format!("permission: {name}"), move |node| {
            let mut socket = client(node.clients, "/")?;
            granted(&mut socket, "/", &json!(["room:join", {"room": "diary"}]))?;
            refused_in(&mut socket, "/", &event, "forbidden")
        })
    };
    let joining = |name: &str, options: Value| {
        Row::new(&format!("permission: {name}"), move |node| {
            let mut socket = client(node.clients, "/")?;
            refused_in(&mut socket, "/", &json!(["room:join", options]), "forbidden")?;
            refused_in(&mut socket, "/", &event("room:publish", "diary"), "not_member")
        })
    };
    vec![
        diary("a member reads forbidden history", event("room:history", "diary")),
        diary("a member lists forbidden presence", event("room:presence", "diary")),
        diary("a member joins again, with history", json!(["room:join", {"room": "diary", "history": {"last": 9}}])),
        diary("a member joins again, with presence", json!(["room:join", {"room": "diary", "presence": true}])),
        joining("joining with forbidden history joins nothing", json!({"room": "diary", "history": {"last": 1}})),
        joining("joining with forbidden presence joins nothing", json!({"room": "diary", "presence": true})),
        Row::new("permission: a member publishes to a read-only room", |node| {
            let mut socket = client(node.clients, "/")?;
            granted(&mut socket, "/", &event("room:join", "news"))?;
            refused_in(&mut socket, "/", &event("room:publish", "news"), "forbidden")
        }),
        Row::new("permission: a socket that left is not a member", |node| {
            let mut socket = client(node.clients, "/")?;
            granted(&mut socket, "/", &event("room:join", "lobby"))?;
            granted(&mut socket, "/", &event("room:leave", "lobby"))?;
            VERBS[1..].iter().try_for_each(|verb| refused_in(&mut socket, "/", &event(verb, "lobby"), "not_member"))
        }),
        Row::new("permission: membership of one socket is not another's", |node| {
            let mut member = client(node.clients, "/")?;
            granted(&mut member, "/", &event("room:join", "lobby"))?;
            refused_in(&mut client(node.clients, "/")?, "/", &event("room:publish", "lobby"), "not_member")
        }),
    ]
}

fn sockets() -> Vec<Row> {
    let of_another = VERBS.into_iter().chain(["room:leave"]).map(|verb| {
        Row::new(&format!("permission: {verb} of the room of another socket"), move |node| {
            let mut other = WebSocket::unconnected(node.clients);
            let id = other.connect();
            refused_in(&mut client(node.clients, "/")?, "/", &event(verb, &id), "forbidden")?;
            receives_nothing(&mut other, "/")
        })
    });
    let own = ["room:join", "room:leave", "room:history", "room:presence"].map(|verb| {
        Row::new(&format!("permission: {verb} of the room of one's own socket"), move |node| {
            let mut socket = WebSocket::unconnected(node.clients);
            let id = socket.connect();
            refused_in(&mut socket, "/", &event(verb, &id), "forbidden")
        })
    });
    of_another.chain(own).collect()
}

fn namespaces() -> Vec<Row> {
    let unconfigured = ["/admin", "/Open", "/open/", "//open", "/open%2f", "/*", "/user:ann", "/open/../open"];
    let mut rows = Vec::from(unconfigured.map(|namespace| {
        Row::new(&format!("permission: a namespace that is not configured, {namespace}"), move |node| {
            let mut socket = client(node.clients, "/")?;
            socket.text(&format!("40{namespace},{{\"user\":\"ann\"}}"));
            let refusal = r#"{"data":{"code":"bad_request"},"message":"Invalid namespace"}"#;
            socket.expect_text("Invalid namespace", |reply| reply == format!("44{namespace},{refusal}"))?;
            receives_nothing(&mut socket, "/")
        })
    }));
    rows.extend([
        Row::new("permission: a member in one namespace is none in another", |node| {
            let mut socket = client(node.clients, "/")?;
            socket.text("40/open,");
            socket.packet();
            granted(&mut socket, OPEN, &event("room:join", "lobby"))?;
            for room in ["lobby", "/open,lobby", "/open/lobby", "/open#lobby"] {
                refused_in(&mut socket, "/", &event("room:publish", room), "not_member")?;
            }
            Ok(())
        }),
        Row::new("permission: rooms of the same name in two namespaces are separate", |node| {
            let (mut here, mut there) = (client(node.clients, "/")?, client(node.clients, OPEN)?);
            granted(&mut here, "/", &event("room:join", "namesake"))?;
            granted(&mut there, OPEN, &event("room:publish", "namesake"))?;
            receives_nothing(&mut here, "/")
        }),
        Row::new("permission: a namespace broadcast stays in its namespace", |node| {
            let (mut here, mut there) = (client(node.clients, "/")?, client(node.clients, LOUD)?);
            granted(&mut there, LOUD, &json!(["room:publish", {"event": "all", "args": []}]))?;
            receives_nothing(&mut here, "/")
        }),
    ]);
    rows
}

fn forgeries() -> Vec<Row> {
    vec![
        Row::new("permission: a client cannot set a message's sender, time or position", |node| {
            let mut socket = client(node.clients, OPEN)?;
            let forged = json!(["room:publish", {"room": "forged", "event": "e", "args": [], "from": "ann", "user": "ann",
                "offset": 7_777_777, "epoch": "forged", "time_ms": 1}]);
            granted(&mut socket, OPEN, &forged)?;
            let past = granted(&mut socket, OPEN, &event("room:history", "forged"))?;
            let item = past["items"].as_array().and_then(|items| items.last()).cloned().unwrap_or_default();
            let honest = item["event"] == json!("e")
                && item.get("from").is_none()
                && item["offset"] != json!(7_777_777)
                && item["epoch"] != json!("forged")
                && item["time_ms"].as_u64().is_some_and(|time| time > 1);
            if honest { Ok(()) } else { unexpected("values assigned by the node", item) }
        }),
        Row::new("permission: a client cannot set its presence identity", |node| {
            let mut socket = client(node.clients, OPEN)?;
            let forged = json!({"id": "forged", "user": "ann", "info": {"admin": true}});
            let join = json!(["room:join", {"room": "masked", "presence": true, "member": forged, "user": "ann",
                "id": "forged", "info": {"admin": true}}]);
            let joined = granted(&mut socket, OPEN, &join)?;
            let member = joined["members"].as_array().and_then(|members| members.first()).cloned().unwrap_or_default();
            let honest = member["id"].as_str().is_some_and(|id| id != "forged")
                && member.get("user").is_none()
                && member.get("info").is_none();
            if honest { Ok(()) } else { unexpected("values assigned by the node", joined) }
        }),
        claimed("a user in the handshake", r#"40{"user":"ann","sub":"ann","identity":{"user":"ann"}}"#),
        claimed("a token without a signature", r#"40{"token":"eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbm4ifQ."}"#),
        Row::new("permission: a list of 10,000 to leave out is refused, and costs nothing", |node| {
            let (mut publisher, mut listener) = (client(node.clients, OPEN)?, client(node.clients, OPEN)?);
            granted(&mut listener, OPEN, &event("room:join", "excepted"))?;
            let except: Vec<String> = (0..10_000).map(|n| format!("somebody-{n}")).collect();
            let publish = json!(["room:publish", {"room": "excepted", "event": "heard", "args": [], "except": except}]);
            let (refused, took) = timed(|| refused_in(&mut publisher, OPEN, &publish, "bad_request"));
            refused?;
            granted(&mut publisher, OPEN, &json!(["room:publish", {"room": "excepted", "event": "next"}]))?;
            match listener.packet() {
                Frame::Text(received) if received == r#"42/open,["next"]"# && took < TIME_LIMIT => Ok(()),
                other => unexpected("the message, soon", (other, took)),
            }
        }),
    ]
}

/// A case in which a client claims to be the user `ann` without proof, and must be refused that user's rooms.
fn claimed(name: &str, connect: &'static str) -> Row {
    Row::new(&format!("permission: {name} proves nothing"), move |node| {
        let (mut socket, _) = WebSocket::session(node.clients);
        socket.text(connect);
        match socket.packet() {
            Frame::Text(connect) if connect.starts_with("40{") => {}
            // A node that verifies tokens refuses an invalid one at CONNECT.
            Frame::Text(refusal) if refusal.starts_with("44{") => return Ok(()),
            other => return unexpected("CONNECT", other),
        }
        refused_in(&mut socket, "/", &event("room:join", "user:ann"), "forbidden")?;
        refused_in(&mut socket, "/", &event("room:join", "inbox:ann"), "unauthorized")
    })
}

fn ephemeral() -> Vec<Row> {
    let invalid = |name: &str, event: Value| denied(name, CURSORS, event, "bad_request");
    let join = |options: Value| json!(["room:join", options]);
    let publish = json!(["room:publish", {"room": "r", "event": "e", "args": [], "id": "once"}]);
    vec![
        invalid("history of an ephemeral namespace", event("room:history", "r")),
        invalid("joining an ephemeral room with history", join(json!({"room": "r", "history": {"last": 1}}))),
        invalid("an id in an ephemeral namespace", publish),
        invalid("presence where it is off", event("room:presence", "r")),
        invalid("joining with presence where it is off", join(json!({"room": "r", "presence": true}))),
        denied("publishing to a read-only room", CURSORS, event("room:publish", "read:1"), "forbidden"),
    ]
}

/// Cases that try to bypass a refusal by polling or through relayed events.
fn bypass_attempts() -> Vec<Row> {
    let relayed = |name: &str, room: &'static str, event: Value, code: &'static str| {
        Row::new(&format!("permission: {name}"), move |node| {
            let (mut sender, mut other) = (client(node.clients, CURSORS)?, client(node.clients, CURSORS)?);
            for socket in [&mut sender, &mut other] {
                granted(socket, CURSORS, &json!(["room:join", {"room": room}]))?;
            }
            refused_in(&mut sender, CURSORS, &event, code)?;
            receives_nothing(&mut other, CURSORS)
        })
    };
    vec![
        Row::new("permission: a client that polls is refused the same", |node| {
            let query = polling(node.clients);
            OK.check(node.clients, &post(&query, b"40"))?;
            Expected::Text(200, "40{").check(node.clients, &get(&query))?;
            let join = br#"427["room:join",{"room":"closed"}]"#;
            OK.check(node.clients, &post(&query, join))?;
            Expected::Text(200, r#""code":"forbidden""#).check(node.clients, &get(&query))
        }),
        relayed("an event relayed to a read-only room", "read:2", json!(["move", 1]), "forbidden"),
        relayed("a forged notice of a member", "notices", json!(["room:joined", {"room": "notices"}]), "bad_request"),
        relayed("a forged notice of a gap", "notices", json!(["room:gap", {"room": "notices"}]), "bad_request"),
        relayed("a forged notice of the session", "notices", json!(["auth:expired", {}]), "bad_request"),
        Row::new("permission: a relayed event reaches only its sender's rooms", |node| {
            let (mut sender, mut other) = (client(node.clients, CURSORS)?, client(node.clients, CURSORS)?);
            granted(&mut other, CURSORS, &event("room:join", "elsewhere"))?;
            sender.text(r#"42/cursors,7["move",{"room":"elsewhere"}]"#);
            sender.expect_text("an ack", |ack| is_ok(&ack.replace("/cursors,", ""), 7))?;
            receives_nothing(&mut other, CURSORS)
        }),
    ]
}
