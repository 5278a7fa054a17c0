//! Demonstrates every operation of the handler API, each triggered by its own event. The handler reference and the
//! end-to-end tests use it.
//!
//! Each match arm is written as an application would write it, without test-only code.

use std::{process::ExitCode, thread, time::Duration};

use serde_json::json;
use starling::{
    app, cli,
    handler::{
        Ack, Admission, Args, Code, Decision, Deferred, DisconnectReason, EmitError, Event, Handled, Handler,
        Handshake, Identity, Join, Listing, Node, Page, Publish, Refused, Socket,
    },
};
use tokio::sync::oneshot;

/// How long to wait for clients' acks.
const ACK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for other nodes' replies.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

struct Verbs;

impl Handler for Verbs {
    fn on_start(&self, node: &Node) {
        let clock = node.of("/").to("clock").volatile();
        thread::spawn(move || {
            for tick in 0..u64::MAX {
                thread::sleep(ACK_TIMEOUT);
                drop(clock.clone().publish("tick", &args(&json!([tick]))));
            }
        });
    }

    fn accepts(&self, namespace: &str) -> bool {
        namespace != "/nowhere"
    }

    fn headers(&self) -> &'static [&'static str] {
        &["cookie"]
    }

    fn admit(&self, client: &Handshake<'_>) -> Admission {
        let auth: serde_json::Value = serde_json::from_str(client.auth.unwrap_or("{}")).unwrap_or_default();
        match (client.namespace, auth["user"].as_str().or(client.cookie("user"))) {
            ("/inside", _) if !client.address.is_loopback() => Err(Refused::own("outside", "not from there")),
            ("/members", None) => Err(Refused::new(Code::Unauthorized, "sign in first")),
            (_, Some("mallory")) => Err(Refused::own("banned", "you know why")),
            (_, Some(user)) => Ok(Identity::user(user.to_owned())),
            (_, None) => Ok(Identity::default()),
        }
        .into()
    }

    fn on_connect(&self, socket: &mut Socket<'_>, _auth: Option<&str>) {
        let _ = socket.emit("hello", &args(&json!([socket.id(), socket.user()])));
        let _ = socket.join(Join::new("announcements").last(10).replayed());
    }

    fn on_event(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        let payload = event.args();
        let first: String = event.first().unwrap_or_default();
        let result = match event.name() {
            "everybody" => socket.broadcast().echo().publish("news", &payload).map(drop),
            "everybody else" => socket.broadcast().publish("news", &payload).map(drop),
            "in red" => socket.to("red").echo().publish("news", &payload).map(drop),
            "to red" => socket.to("red").publish("news", &payload).map(drop),
            "to red or blue" => socket.to("red").to("blue").publish("news", &payload).map(drop),
            "to red but blue" => socket.to("red").except("blue").publish("news", &payload).map(drop),
            "all but red" => socket.broadcast().except("red").publish("news", &payload).map(drop),
            "to one" => socket.to(&first).publish("news", &payload).map(drop),
            "to one or red" => socket.to(&first).to("red").publish("news", &payload).map(drop),
            "to another namespace" => socket.of("/other").publish("news", &payload).map(drop),
            "to many" => {
                let (rooms, but): (Vec<String>, Vec<String>) = event.first().unwrap_or_default();
                let many = rooms.iter().fold(socket.broadcast(), |many, room| many.to(room));
                but.iter().fold(many, |many, room| many.except(room)).publish("news", &payload).map(drop)
            }
            "once" => socket.to("red").id(&first).publish("news", &payload).map(|place| place.answer(ack)),
            "announce" => socket.to("announcements").publish("announced", &payload).map(|place| place.answer(ack)),
            "back" => socket.emit("back", &payload),
            "back if idle" => socket.emit_volatile("back", &payload).map(drop),
            "join" => socket.join(&*first).map(|joined| joined.answer(ack)),
            "leave" => {
                socket.leave(&first);
                Ok(())
            }
            "rooms" => match ack {
                Some(ack) => {
                    let rooms = args(&json!([socket.rooms()]));
                    socket.ack(ack, &rooms)
                }
                None => Ok(()),
            },
            "leave me" => {
                socket.disconnect();
                Ok(())
            }
            "hang up" => {
                socket.close();
                Ok(())
            }
            "panic" => panic!("as the client wished"),
            _ => return with_ack(socket, event, ack),
        };
        log_failure(result)
    }

    fn on_join(&self, _socket: &mut Socket<'_>, room: &str) -> Decision {
        match room {
            "secret" => Decision::Refuse(Refused::forbidden("this room is for others")),
            "vault" => {
                let (sender, receiver) = oneshot::channel();
                thread::spawn(move || sender.send(may_enter_vault()));
                Decision::Later(Deferred::new(receiver, |_socket, may| match may {
                    Ok(true) => Decision::Allow,
                    Ok(false) | Err(_) => Decision::Refuse(Refused::forbidden("not at this time")),
                }))
            }
            _ => Decision::Default,
        }
    }

    fn on_publish(&self, socket: &mut Socket<'_>, publish: &Publish<'_>) -> Decision {
        match publish.room {
            Some(room) if !socket.is_in(room) => Decision::Refuse(Refused::new(Code::NotMember, "join it first")),
            Some(_) | None => Decision::Default,
        }
    }

    fn on_disconnect(&self, socket: &mut Socket<'_>, why: DisconnectReason) {
        let gone = args(&json!([socket.id(), format!("{why:?}")]));
        let _ = socket.to("red").volatile().publish("gone", &gone);
    }
}

/// Simulates a slow authorization check in an external service.
fn may_enter_vault() -> bool {
    thread::sleep(ACK_TIMEOUT);
    true
}

/// Handles the events whose ack is sent after an asynchronous operation.
fn with_ack(socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
    let Some(ack) = ack else { return Handled::No(None) };
    let payload = event.args();
    let started = match event.name() {
        "ask me" => socket.ask("question", &payload, ACK_TIMEOUT, |socket, answer| {
            let answer = answer.unwrap_or_else(|error| args(&json!([error.to_string()])));
            let _ = log_failure(socket.ack(ack, &answer));
        }),
        "ask the others" => socket.to("red").ask("question", &payload, ACK_TIMEOUT, |socket, answers| {
            let texts: Vec<&str> = answers.answers.iter().map(|answer| &*answer.json).collect();
            let counts = json!([answers.asked, answers.silent, answers.unheard]).to_string();
            let text = format!("[[{}],{counts}]", texts.join(","));
            let _ = log_failure(socket.ack(ack, &Args::text(text)));
        }),
        "history" => socket.history("red", Page { limit: 10, since: None, reverse: false }).map(|pending| {
            pending.then(|socket, history| {
                let events: Vec<String> =
                    history.iter().flat_map(|page| &page.items).map(|item| item.event.clone()).collect();
                let _ = log_failure(socket.ack(ack, &args(&json!([events]))));
            });
        }),
        "publish and tell" => socket.to("red").publish("news", &payload).map(|pending| {
            pending.then(|socket, outcome| {
                let offset = outcome.ok().and_then(|published| published.offset);
                let _ = log_failure(socket.ack(ack, &args(&json!([offset]))));
            });
        }),
        "later" => {
            let node = socket.node();
            thread::spawn(move || {
                thread::sleep(ACK_TIMEOUT);
                node.ack(ack, payload)
            });
            Ok(())
        }
        _ => return across_cluster(socket, event, ack),
    };
    log_failure(started)
}

/// Handles the events that act on sockets across the cluster.
fn across_cluster(socket: &mut Socket<'_>, event: &Event<'_>, ack: Ack) -> Handled {
    let room: String = event.first().unwrap_or_default();
    let red = socket.to("red").echo();
    let started = match event.name() {
        "who is in red" => red.fetch_sockets(Listing::default(), NODE_TIMEOUT).map(|sockets| sockets.answer(ack)),
        "next in red" => {
            red.fetch_sockets(Listing { limit: 2, after: &room }, NODE_TIMEOUT).map(|sockets| sockets.answer(ack))
        }
        "who else" => {
            socket.to(&room).fetch_sockets(Listing::default(), NODE_TIMEOUT).map(|sockets| sockets.answer(ack))
        }
        "red joins" => red.sockets_join(&[&room], NODE_TIMEOUT).map(|result| result.answer(ack)),
        "red leaves" => red.sockets_leave(&[&room], NODE_TIMEOUT).map(|result| result.answer(ack)),
        "send red away" => red.except(&room).disconnect_sockets(false, NODE_TIMEOUT).map(|result| result.answer(ack)),
        "cut off" => socket.to(&room).disconnect_sockets(true, NODE_TIMEOUT).map(|result| result.answer(ack)),
        "from a thread" => {
            let (node, payload) = (socket.node(), event.args());
            thread::spawn(move || {
                let red = node.of("/").to("red");
                let place = red.clone().publish("news", &payload).wait();
                let sockets = red.fetch_sockets(Listing::default(), NODE_TIMEOUT).wait();
                let offset = place.ok().and_then(|published| published.offset);
                let count = sockets.ok().map(|sockets| sockets.count);
                node.ack(ack, args(&json!([offset, count])))
            });
            Ok(())
        }
        _ => return Handled::No(Some(ack)),
    };
    log_failure(started)
}

/// Builds event arguments from a JSON array.
fn args(array: &serde_json::Value) -> Args {
    Args::text(array.to_string())
}

/// Logs a failed emit. It is a bug in this program, so the client is not notified.
fn log_failure(done: Result<(), EmitError>) -> Handled {
    if let Err(error) = done {
        eprintln!("emit failed: {error}");
    }
    Handled::Yes
}

fn main() -> ExitCode {
    cli::run(|config| app::serve_with(config, Verbs))
}
