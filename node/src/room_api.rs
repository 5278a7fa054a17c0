//! The built-in events, which wrap the application's handler: `room:join`, `room:leave`, `room:publish`,
//! `room:history`, `room:presence` and, with token authentication, `auth:refresh`.
//!
//! Invariants:
//! - This is an ordinary `Handler`, written on the handler API.
//! - Every event that expects an ack gets one, and a refusal names the field and what is wrong with it.
//! - All arguments of an event are validated before anything changes.

use std::sync::Arc;

use serde_json::json;

use crate::{
    auth::BadToken,
    config::{Class, Relay},
    formats::{envelope, names::Names},
    policy::Action,
    shard::handler::{
        Ack, Admission, Decision, Deferred, DisconnectReason, Event, Handled, Handler, Handshake, ID_BYTES_MAX, Join,
        Layer, Message, Node, Page, Publish, Refused, Socket,
    },
    state::settings::SharedSettings,
};

mod args;
mod fields;
mod permission;

use args::{HistoryArgs, JoinArgs, PublishArgs, Replay, publish_args, relayed, room_of, token_of, with_history};
use permission::{NotExecuted, is_own};

/// The event that replaces a client's token with a newer one. Its name does not follow `socketio.builtin_prefix`.
pub(crate) const REFRESH: &str = "auth:refresh";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RoomAction {
    Join,
    Leave,
    Publish,
    History,
    Presence,
}

/// The built-in events, without `socketio.builtin_prefix`.
const ACTIONS: [(&str, RoomAction); 5] = [
    ("publish", RoomAction::Publish),
    ("join", RoomAction::Join),
    ("leave", RoomAction::Leave),
    ("history", RoomAction::History),
    ("presence", RoomAction::Presence),
];

/// The handler that processes the built-in events, and passes everything else to the application's handler.
#[derive(Clone)]
pub(crate) struct Builtin {
    names: Names,
    live: SharedSettings,
    program: Arc<dyn Handler>,
}

impl Builtin {
    pub(crate) fn new(names: Names, live: SharedSettings, program: Arc<dyn Handler>) -> Builtin {
        Builtin { names, live, program }
    }

    fn room_action(&self, event: &str) -> Option<RoomAction> {
        let event = event.strip_prefix(self.names.builtin_prefix())?;
        ACTIONS.iter().find(|(name, _)| *name == event).map(|(_, action)| *action)
    }

    /// Handles a built-in room event. `decided` is the application's decision, if a deferred one has just completed.
    fn handle(
        &self,
        action: RoomAction,
        socket: &mut Socket<'_>,
        event: &Event<'_>,
        mut ack: Option<Ack>,
        decided: Option<Decision>,
    ) -> Handled {
        let done = match action {
            RoomAction::Join => self.join(socket, event, &mut ack, decided),
            RoomAction::Publish => self.publish(socket, event, &mut ack, decided),
            RoomAction::Leave => self.leave(socket, event, &mut ack).map_err(NotExecuted::Refused),
            RoomAction::History => self.history(socket, event, &mut ack).map_err(NotExecuted::Refused),
            RoomAction::Presence => self.presence(socket, event, &mut ack).map_err(NotExecuted::Refused),
        };
        match done {
            Ok(()) => Handled::Yes,
            Err(NotExecuted::Refused(why)) => {
                socket.refuse(ack, &why);
                Handled::Yes
            }
            Err(NotExecuted::Undecided(deferred)) => {
                let (this, event) = (self.clone(), event.to_owned_event());
                Handled::Later(
                    deferred.map(move |socket, decision| {
                        this.handle(action, socket, &event.as_event(), ack, Some(decision))
                    }),
                )
            }
        }
    }

    fn join(
        &self,
        socket: &mut Socket<'_>,
        event: &Event<'_>,
        ack: &mut Option<Ack>,
        decided: Option<Decision>,
    ) -> Result<(), NotExecuted> {
        let JoinArgs { room, history, replay, presence, positions } = JoinArgs::read(event)?;
        self.check_room(socket, &room)?;
        if history.is_some() {
            self.check_history(socket)?;
        }
        if presence {
            self.check_presence(socket)?;
        }
        let wants_history = history.is_some();
        let join = with_history(Join::new(&room), history)?;
        let decision = decided.unwrap_or_else(|| self.program.on_join(socket, &room));
        self.may_join(socket, decision, &room, wants_history, presence)?;
        let join = if replay == Some(Replay::Events) { join.replayed() } else { join };
        let join = if presence { join.present() } else { join };
        let join = if positions { join.positions() } else { join };
        socket.join(join.by_client())?.answer(ack.take());
        Ok(())
    }

    fn leave(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: &mut Option<Ack>) -> Result<(), Refused> {
        let room = room_of(event)?;
        self.check_room(socket, &room)?;
        if is_own(socket, &room) {
            return Err(Refused::forbidden("room: is one's own, and cannot be left"));
        }
        socket.leave(&room);
        socket.await_record().answer(ack.take());
        Ok(())
    }

    fn publish(
        &self,
        socket: &mut Socket<'_>,
        event: &Event<'_>,
        ack: &mut Option<Ack>,
        decided: Option<Decision>,
    ) -> Result<(), NotExecuted> {
        // Check first that the publish has not waited too long, so that a flood costs neither parsing nor backend
        // calls.
        socket.check_in_time()?;
        let PublishArgs { room, room_is_null, event: name, args, echo, volatile, id } = PublishArgs::read(event)?;
        if room_is_null {
            self.may(socket, "", Action::Broadcast)?;
            return Err(Refused::bad_request("room: is null; leave it out to publish to the whole namespace").into());
        }
        if let Some(room) = &room {
            self.names.room(room).map_err(Refused::bad_request)?;
        }
        self.names.event(&name).map_err(Refused::bad_request)?;
        let id = id.unwrap_or_default();
        if id.len() > ID_BYTES_MAX {
            return Err(Refused::bad_request(format!("id: at most {ID_BYTES_MAX} bytes")).into());
        }
        // A broadcast to a whole namespace is also unordered and not stored.
        let volatile =
            volatile || room.is_none() || self.live.load().policy.class(socket.namespace()) == Class::Ephemeral;
        if volatile && !id.is_empty() {
            let why = "id: cannot deduplicate a message without history";
            return Err(Refused::bad_request(why).into());
        }
        let args = publish_args(event, args)?;
        let publish = Publish { room: room.as_deref(), event: &name, args: &args, volatile };
        let decision = decided.unwrap_or_else(|| self.program.on_publish(socket, &publish));
        self.may_publish(socket, decision, publish.room)?;
        socket.note_chosen_name(&name);
        let mut broadcast = socket.broadcast().id(&id).numeric_event(name.is_numeric());
        if let Some(room) = &room {
            broadcast = broadcast.to(room);
        }
        if echo {
            broadcast = broadcast.echo();
        }
        if volatile {
            broadcast = broadcast.volatile();
        }
        broadcast.publish_validated(&name, &args)?.answer(ack.take());
        Ok(())
    }

    fn history(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: &mut Option<Ack>) -> Result<(), Refused> {
        let HistoryArgs { room, limit, since, epoch, reverse } = HistoryArgs::read(event)?;
        self.check_room(socket, &room)?;
        self.check_history(socket)?;
        let page = Page::from_request(limit, (since, epoch.as_deref()), reverse)?;
        self.may(socket, &room, Action::History)?;
        socket.history(&room, page)?.answer(ack.take());
        Ok(())
    }

    fn presence(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: &mut Option<Ack>) -> Result<(), Refused> {
        let room = room_of(event)?;
        self.check_room(socket, &room)?;
        self.check_presence(socket)?;
        self.may(socket, &room, Action::Presence)?;
        socket.presence(&room)?.answer(ack.take());
        Ok(())
    }

    /// Relays an event to its sender's rooms if the application did not handle it. Used in namespaces that enable the
    /// relay.
    fn relayed(&self, handled: Handled, socket: &mut Socket<'_>, event: &Event<'_>) -> Handled {
        match handled {
            Handled::Yes => Handled::Yes,
            Handled::No(mut ack) => {
                if let Err(why) = self.relay(socket, event, &mut ack) {
                    socket.refuse(ack, &why);
                }
                Handled::Yes
            }
            Handled::Later(deferred) => {
                let (this, event) = (self.clone(), event.to_owned_event());
                Handled::Later(deferred.map(move |socket, handled| this.relayed(handled, socket, &event.as_event())))
            }
        }
    }

    /// Joins a socket to the rooms that its token names, except those that recovery has already restored.
    fn join_granted_rooms(socket: &mut Socket<'_>) {
        let Some(grant) = socket.grant().cloned() else { return };
        for room in grant.rooms.iter() {
            if socket.is_in(room) {
                continue;
            }
            if let Err(error) = socket.join(Join::new(room).by_client()) {
                tracing::debug!(%error, "failed to join a room that the token names");
            }
        }
    }

    /// Publishes an unhandled event to those of its sender's rooms that it may publish to.
    fn relay(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: &mut Option<Ack>) -> Result<(), Refused> {
        self.names.event(event.name()).map_err(Refused::bad_request)?;
        let args = relayed(event)?;
        let rooms: Vec<String> = socket.rooms().into_iter().map(str::to_owned).collect();
        let permitted = |room: &String| self.may(socket, room, Action::Publish).is_ok();
        let allowed: Vec<&String> = rooms.iter().filter(|room| permitted(room)).collect();
        if allowed.is_empty() {
            // A sender without rooms gets a success; one that may publish to none of its rooms gets a refusal.
            rooms.first().map_or(Ok(()), |room| self.may(socket, room, Action::Publish))?;
            return ack_with(socket, ack, r#"{"ok":true}"#);
        }
        let broadcast = socket.broadcast().volatile().numeric_event(event.has_numeric_name());
        let broadcast = allowed.iter().fold(broadcast, |broadcast, room| broadcast.to(room));
        broadcast.publish_validated(event.name(), &args)?.answer(ack.take());
        Ok(())
    }
}

impl Handler for Builtin {
    fn layer(&self) -> Layer {
        self.program.layer()
    }

    fn headers(&self) -> &'static [&'static str] {
        self.program.headers()
    }

    fn on_start(&self, node: &Node) {
        if !self.live.load().config.workers.enabled {
            let names = ACTIONS.iter().map(|(name, _)| format!("{}{name}", self.names.builtin_prefix()));
            names.chain([REFRESH.to_owned()]).for_each(|name| drop(node.state().metrics.events.declare(&name)));
        }
        self.program.on_start(node);
    }

    fn accepts(&self, namespace: &str) -> bool {
        self.live.load().policy.has(namespace) && self.program.accepts(namespace)
    }

    fn admit(&self, client: &Handshake<'_>) -> Admission {
        let Some((saved, fetch)) = client.authenticator.defer(client) else { return self.program.admit(client) };
        let program = self.program.clone();
        Admission::Later(Deferred::new(fetch, move |socket, fetched| match fetched {
            Ok(()) => program.admit(&saved.restore(socket.authenticator())),
            Err(why) => {
                // The issuer's keys could not be fetched, so the token may be valid. Close the connection: a stock
                // client gives up after a CONNECT_ERROR, but reconnects after a close.
                socket.close();
                Admission::Refuse(why.into())
            }
        }))
    }

    fn on_connect(&self, socket: &mut Socket<'_>, auth: Option<&str>) {
        Self::join_granted_rooms(socket);
        self.program.on_connect(socket, auth);
    }

    fn on_event(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        if event.name() == REFRESH && socket.takes_tokens() {
            return refresh(socket, event, ack);
        }
        if let Some(action) = self.room_action(event.name()) {
            return self.handle(action, socket, event, ack, None);
        }
        let handled = self.program.on_event(socket, event, ack);
        match self.live.load().policy.relay(socket.namespace()) {
            Relay::SenderRooms => self.relayed(handled, socket, event),
            Relay::Off => handled,
        }
    }

    fn on_join(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        self.program.on_join(socket, room)
    }

    fn on_rejoin(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        let decision = self.program.on_rejoin(socket, room);
        self.resolve_join_decision(decision, socket, room)
    }

    fn on_publish(&self, socket: &mut Socket<'_>, publish: &Publish<'_>) -> Decision {
        self.program.on_publish(socket, publish)
    }

    fn on_disconnect(&self, socket: &mut Socket<'_>, why: DisconnectReason) {
        self.program.on_disconnect(socket, why);
    }

    fn on_message(&self, message: Message) -> Option<Message> {
        self.program.on_message(message)
    }
}

/// Handles `auth:refresh`. If the token's signing key is unknown, the event waits until the issuer's keys are fetched.
fn refresh(socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
    let token = token_of(event);
    let fetch = token.as_ref().ok().and_then(|token| socket.authenticator().fetch_key_for(token, token.len()));
    let finish = move |socket: &mut Socket<'_>, fetched: Result<(), BadToken>| {
        let mut ack = ack;
        let done = token.and_then(|token| {
            fetched?;
            socket.refresh(&token)?;
            let answer = json!({"ok": true, "expires_at": socket.expires_at()});
            ack_with(socket, &mut ack, &answer.to_string())
        });
        if let Err(why) = done {
            socket.refuse(ack, &why);
        }
        Handled::Yes
    };
    match fetch {
        Some(fetch) => Handled::Later(Deferred::new(fetch, finish)),
        None => finish(socket, Ok(())),
    }
}

/// Replies with a JSON object if the client expects an ack.
fn ack_with(socket: &mut Socket<'_>, ack: &mut Option<Ack>, object: &str) -> Result<(), Refused> {
    match ack.take() {
        Some(ack) => Ok(socket.ack(ack, &envelope::ack_args(object, Vec::new()))?),
        None => Ok(()),
    }
}
