//! Runs the actions of one hook reply, one after the other.
//!
//! Rooms are ordered independently of each other, and a packet for the socket itself passes through no room. To keep
//! the reply's order for every client, an action starts when the previous one is acknowledged, and its recipients first
//! get what earlier actions have published elsewhere. An action that fails is logged, and the rest still runs. A join
//! beyond `limits.rooms_per_socket` also refuses the client's request.

use std::{collections::VecDeque, fmt::Display, time::Duration};

use bytestring::ByteString;
use indexmap::IndexSet;
use protocol::socketio::Args;
use tokio::sync::oneshot;

use crate::{
    formats::envelope::Name,
    logging::log_limit::{excerpt, warn_limited},
    shard::handler::{Ack, Broadcast, Code, Deferred, EmitError, Refused, Socket},
};

/// How long other nodes may take to flush rooms or to disconnect a socket.
const TIMEOUT: Duration = Duration::from_secs(2);

/// One action that the backend requested in a hook reply.
pub(super) enum Action {
    Leave(Name),
    Join(Name),
    /// Emits an event to the socket that triggered the hook call.
    Emit {
        event: Name,
        args: Args,
    },
    /// Publishes an event to rooms or sockets.
    Publish {
        to: Vec<Name>,
        except: Vec<Name>,
        event: Name,
        args: Args,
    },
    /// An ack for the client. Without explicit arguments, the function builds them from the socket when the action
    /// runs.
    Ack(Ack, Option<Args>, fn(&Socket<'_>) -> String),
    Disconnect,
}

/// Starts the actions. If they finish at once, returns the result of `outcome`; otherwise a `Deferred` that yields that
/// result later. A final disconnect is not awaited. `outcome` receives the refusal if a join exceeded
/// `limits.rooms_per_socket`.
pub(super) fn run<T: 'static>(
    socket: &mut Socket<'_>,
    actions: VecDeque<Action>,
    outcome: impl FnOnce(&mut Socket<'_>, Option<Refused>) -> T + 'static,
) -> Result<T, Deferred<T>> {
    let (running, mut finished) = oneshot::channel();
    Sequence { actions, published: IndexSet::new(), flushed: false, refusal: None, running }.resume(socket);
    match finished.try_recv() {
        Err(oneshot::error::TryRecvError::Empty) => {
            Err(Deferred::new(finished, move |socket, refusal| outcome(socket, refusal.ok().flatten())))
        }
        ended => Ok(outcome(socket, ended.ok().flatten())),
    }
}

struct Sequence {
    actions: VecDeque<Action>,
    /// The rooms and sockets that earlier actions have published to.
    published: IndexSet<ByteString>,
    /// Whether the recipients of the next action have received everything in `published`.
    flushed: bool,
    /// The refusal of a join that exceeded `limits.rooms_per_socket`, if any.
    refusal: Option<Refused>,
    /// Signals the end of the sequence, also when it is dropped.
    running: oneshot::Sender<Option<Refused>>,
}

impl Sequence {
    /// Runs actions until one has to wait; its callback resumes the sequence.
    fn resume(mut self, socket: &mut Socket<'_>) {
        while let Some(action) = self.actions.pop_front() {
            match action {
                Action::Leave(room) => socket.leave(&room),
                Action::Join(room) => match socket.join(&*room) {
                    Ok(joining) => {
                        return joining.then(move |socket, joined| {
                            joined.map_or_else(|why| self.note_failed_join(&room, why), drop);
                            self.resume(socket);
                        });
                    }
                    Err(error) => failed("join", &room, error),
                },
                Action::Emit { event, args } => {
                    self.flush_own(socket);
                    socket.emit_named(&event, &args).unwrap_or_else(|error| failed("emit", &event, error));
                }
                Action::Publish { to, except, event, args } => {
                    if !std::mem::take(&mut self.flushed) && self.could_overtake(&to) {
                        let earlier: Vec<ByteString> = self.published.iter().cloned().collect();
                        // If the recipients are invalid, skip the flush. The publish below then fails and logs the
                        // error.
                        if let Ok(flushing) = recipients(socket, &to).flush(&earlier, TIMEOUT) {
                            self.actions.push_front(Action::Publish { to, except, event, args });
                            self.flushed = true;
                            return flushing.then(move |socket, _| self.resume(socket));
                        }
                    }
                    let broadcast = except.iter().fold(recipients(socket, &to), |all, room| all.except(room));
                    match broadcast.numeric_event(event.is_numeric()).publish(&event, &args) {
                        Ok(publishing) => {
                            self.published.extend(to.iter().map(|room| ByteString::from(&**room)));
                            return publishing.then(move |socket, published| {
                                published.map_or_else(|why| log("emit", &event, &why), drop);
                                self.resume(socket);
                            });
                        }
                        Err(error) => failed("emit", &event, error),
                    }
                }
                Action::Ack(ack, args, default) => {
                    self.flush_own(socket);
                    if let Some(why) = &self.refusal {
                        socket.refuse(ack, why);
                        continue;
                    }
                    let args = args.unwrap_or_else(|| Args::text(default(socket)));
                    socket.ack(ack, &args).unwrap_or_else(|error| failed("ack", "", error));
                }
                Action::Disconnect => disconnect(socket),
            }
        }
        // Ignore a failed send: the socket may have disconnected, which drops the receiver.
        let _ = self.running.send(self.refusal);
    }

    fn note_failed_join(&mut self, room: &str, why: Refused) {
        if why.code == Code::LimitReached {
            log_room_limit();
            self.refusal = Some(why);
        } else {
            log("join", room, &why);
        }
    }

    /// Whether a publish to `to` could overtake an earlier one. Only messages within a single room are ordered.
    fn could_overtake(&self, to: &[Name]) -> bool {
        self.published.iter().any(|earlier| !matches!(to, [room] if **room == **earlier))
    }

    fn flush_own(&self, socket: &mut Socket<'_>) {
        if !self.published.is_empty() {
            socket.flush_rooms();
        }
    }
}

fn recipients<'s, 'g>(socket: &'s mut Socket<'g>, to: &[Name]) -> Broadcast<'s, 'g> {
    to.iter().fold(socket.broadcast().echo(), |all, room| all.to(room))
}

/// Disconnects the socket once it has received the events already sent to it, by this hook reply or through any node.
pub(super) fn disconnect(socket: &mut Socket<'_>) {
    let own = socket.id().to_owned();
    match socket.broadcast().echo().to(&own).disconnect_sockets(false, TIMEOUT) {
        Ok(disconnecting) => disconnecting.then(|socket, outcome| {
            if outcome.is_err() {
                socket.disconnect();
            }
        }),
        Err(_) => socket.disconnect(),
    }
}

pub(super) fn log_room_limit() {
    warn_limited!("refused a client, because a hook reply joins more rooms than limits.rooms_per_socket allows");
}

fn failed(action: &str, name: &str, error: EmitError) {
    if error == EmitError::Name {
        log(action, name, &format_args!("{error} (limits.name_bytes)"));
    } else if error != EmitError::Gone {
        log(action, name, &error);
    }
}

fn log(action: &str, name: &str, why: &dyn Display) {
    warn_limited!(action, name = %excerpt(name), %why, "an action of a hook reply failed");
}
