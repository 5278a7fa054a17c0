//! A chat server with an embedded node. A client connects with a name and receives recent messages. It can then send to
//! everyone, whisper to one socket, or start a poll.
//!
//! The program uses `starling`'s command line, so it is configured and run like any node.

use std::{process::ExitCode, time::Duration};

use serde_json::json;
use starling::{app, cli, handler::*};

struct Chat;

impl Handler for Chat {
    fn admit(&self, client: &Handshake<'_>) -> Admission {
        let auth: serde_json::Value = serde_json::from_str(client.auth.unwrap_or("{}")).unwrap_or_default();
        let name = auth["name"].as_str().map(str::to_owned);
        let name_required = || Refused::new(Code::Unauthorized, "say your name: {auth: {name}}");
        name.map(Identity::user).ok_or_else(name_required).into()
    }

    fn on_connect(&self, socket: &mut Socket<'_>, _auth: Option<&str>) {
        // Replay the last 20 messages as ordinary events, then deliver live ones.
        let _ = socket.join(Join::new("lobby").last(20).replayed());
        let came = named(socket, "[]");
        let _ = socket.to("lobby").volatile().publish("came", &came);
    }

    fn on_event(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        let message = named(socket, &event.args().json);
        let done = match (event.name(), ack) {
            // Publish to the other members and store in history. The ack carries the message's position.
            ("say", ack) => socket.to("lobby").publish("said", &message).map(|pending| pending.answer(ack)),
            // Send to the socket whose id is the first argument.
            ("whisper", _) => socket.to(event.first().unwrap_or("")).publish("whispered", &message).map(drop),
            // Broadcast with acks, and reply with the votes that arrive within one second.
            ("poll", Some(ack)) => socket.to("lobby").ask("vote", &message, Duration::from_secs(1), |socket, votes| {
                let texts: Vec<&str> = votes.answers.iter().map(|vote| &*vote.json).collect();
                let _ = socket.ack(ack, &Args::text(format!("[[{}],{}]", texts.join(","), votes.silent)));
            }),
            (_, ack) => return Handled::No(ack),
        };
        done.map_or_else(|_| Handled::No(None), |()| Handled::Yes)
    }

    fn on_disconnect(&self, socket: &mut Socket<'_>, _why: DisconnectReason) {
        let went = named(socket, "[]");
        let _ = socket.to("lobby").volatile().publish("went", &went);
    }
}

/// Builds event arguments: the user's name, followed by the client's arguments.
fn named(socket: &Socket<'_>, args: &str) -> Args {
    Args::text(format!("[{},{args}]", json!(socket.user())))
}

fn main() -> ExitCode {
    cli::run(|config| app::serve_with(config, Chat))
}
