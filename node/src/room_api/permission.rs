//! Authorizes clients' actions: the application decides first, and the configuration applies if it makes no decision.
//!
//! Invariants: the configured rules are applied in the order that the policy defines, and a refusal does not reveal
//! whether the room exists.

use super::Builtin;
use crate::{
    config::Class,
    policy::{Action, Denied, Subject, USER_ROOM},
    shard::handler::{Code, Decision, Deferred, EmitError, Refused, Socket},
};

/// Why a built-in event was not executed.
pub(super) enum NotExecuted {
    Refused(Refused),
    /// The application's decision is deferred.
    Undecided(Deferred<Decision>),
}

impl NotExecuted {
    /// Whether the application allows the action. `false` leaves the decision to the configuration.
    fn of(decision: Decision) -> Result<bool, NotExecuted> {
        match decision {
            Decision::Allow => Ok(true),
            Decision::Default => Ok(false),
            Decision::Refuse(why) => Err(NotExecuted::Refused(why)),
            Decision::Later(deferred) => Err(NotExecuted::Undecided(deferred)),
        }
    }
}

impl From<Refused> for NotExecuted {
    fn from(why: Refused) -> NotExecuted {
        NotExecuted::Refused(why)
    }
}

impl From<EmitError> for NotExecuted {
    fn from(error: EmitError) -> NotExecuted {
        NotExecuted::Refused(error.into())
    }
}

impl Builtin {
    /// Checks that a room name is valid and is not a socket id, which cannot be joined, read or listed.
    pub(super) fn check_room(&self, socket: &Socket<'_>, room: &str) -> Result<(), Refused> {
        self.names.room(room).map_err(Refused::bad_request)?;
        if socket.is_socket_id(room) { Err(private_room()) } else { Ok(()) }
    }

    /// Checks that the socket's namespace stores history.
    pub(super) fn check_history(&self, socket: &Socket<'_>) -> Result<(), Refused> {
        match self.live.load().policy.class(socket.namespace()) {
            Class::Ordered => Ok(()),
            Class::Ephemeral => Err(Refused::bad_request("history: this namespace keeps none")),
        }
    }

    /// Checks that presence is enabled in the socket's namespace.
    pub(super) fn check_presence(&self, socket: &Socket<'_>) -> Result<(), Refused> {
        let on = self.live.load().policy.presence(socket.namespace());
        if on { Ok(()) } else { Err(Refused::bad_request("presence: is off in this namespace")) }
    }

    /// Authorizes a join, given the application's decision.
    pub(super) fn may_join(
        &self,
        socket: &Socket<'_>,
        decision: Decision,
        room: &str,
        history: bool,
        presence: bool,
    ) -> Result<(), NotExecuted> {
        if NotExecuted::of(decision)? {
            return Ok(());
        }
        self.may(socket, room, Action::Join)?;
        // A socket that is joining gets the permissions of a member.
        let member = Subject { member: true, ..subject(socket, room) };
        let wanted = [(history, Action::History), (presence, Action::Presence)].into_iter();
        let mut wanted = wanted.filter_map(|(wanted, action)| wanted.then_some(action));
        let settings = self.live.load();
        wanted.try_for_each(|action| {
            settings.policy.decide(socket.namespace(), room, action, member).map_err(|denied| refused(denied, action))
        })?;
        Ok(())
    }

    /// Authorizes a publish, given the application's decision.
    pub(super) fn may_publish(
        &self,
        socket: &Socket<'_>,
        decision: Decision,
        room: Option<&str>,
    ) -> Result<(), NotExecuted> {
        if NotExecuted::of(decision)? {
            return Ok(());
        }
        match room {
            Some(room) if room != socket.id() && socket.is_socket_id(room) => Err(private_room())?,
            Some(room) => self.may(socket, room, Action::Publish)?,
            None => self.may(socket, "", Action::Broadcast)?,
        }
        Ok(())
    }

    /// Resolves `Decision::Default` for a join to allow or refuse, using the configuration.
    pub(super) fn resolve_join_decision(&self, decision: Decision, socket: &Socket<'_>, room: &str) -> Decision {
        match decision {
            Decision::Default => {
                self.may(socket, room, Action::Join).map_or_else(Decision::Refuse, |()| Decision::Allow)
            }
            Decision::Later(deferred) => {
                let (this, room) = (self.clone(), room.to_owned());
                Decision::Later(
                    deferred.map(move |socket, decision| this.resolve_join_decision(decision, socket, &room)),
                )
            }
            decided @ (Decision::Allow | Decision::Refuse(_)) => decided,
        }
    }

    /// Checks an action against the configured policy.
    pub(super) fn may(&self, socket: &Socket<'_>, room: &str, action: Action) -> Result<(), Refused> {
        let decided = self.live.load().policy.decide(socket.namespace(), room, action, subject(socket, room));
        decided.map_err(|denied| refused(denied, action))
    }
}

/// Describes a socket for the policy: its user, its capabilities, and whether it is a member of `room`.
fn subject<'a>(socket: &'a Socket<'_>, room: &str) -> Subject<'a> {
    let capabilities = socket.grant().map_or(&[][..], |grant| &grant.capabilities);
    Subject { user: socket.user(), capabilities, member: socket.is_in(room) }
}

/// Whether `room` is the room of the socket's user.
pub(super) fn is_own(socket: &Socket<'_>, room: &str) -> bool {
    socket.user().is_some_and(|user| room.strip_prefix(USER_ROOM) == Some(user))
}

/// The refusal of an action. It names the permission that is missing.
fn refused(denied: Denied, action: Action) -> Refused {
    let permission = match action {
        Action::Join => "join",
        Action::Publish => "publish",
        Action::History => "history",
        Action::Presence => "presence",
        Action::Broadcast => "broadcast",
    };
    let (code, why) = match denied {
        Denied::Unauthorized => (Code::Unauthorized, "only for signed-in users"),
        Denied::NotMember => (Code::NotMember, "only for members of the room"),
        Denied::Forbidden => (Code::Forbidden, "not allowed"),
    };
    Refused::new(code, format!("{permission}: {why} (allow_{permission})"))
}

fn private_room() -> Refused {
    Refused::forbidden("room: is the id of a socket, and private to that socket")
}
