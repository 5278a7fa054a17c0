//! Whether a client may: its wish is put to the program, and what the program leaves open to the configuration.
//!
//! Invariants: the order of decision is that of `policy`; a refusal says nothing about whether the room exists.

use super::Builtin;
use crate::{
    config::Class,
    policy::{Action, Denied, Subject, USER_ROOM},
    shard::handler::{Code, Decision, Later, Refused, SayError, Socket},
};

/// Why something is not done.
pub(super) enum Unmet {
    /// It may not be.
    Refused(Refused),
    /// The program does not know yet.
    Undecided(Later<Decision>),
}

impl Unmet {
    /// Whether the program allows it; if not, the configuration decides.
    fn of(decision: Decision) -> Result<bool, Unmet> {
        match decision {
            Decision::Allow => Ok(true),
            Decision::Default => Ok(false),
            Decision::Refuse(why) => Err(Unmet::Refused(why)),
            Decision::Later(later) => Err(Unmet::Undecided(later)),
        }
    }
}

impl From<Refused> for Unmet {
    fn from(why: Refused) -> Unmet {
        Unmet::Refused(why)
    }
}

impl From<SayError> for Unmet {
    fn from(error: SayError) -> Unmet {
        Unmet::Refused(error.into())
    }
}

impl Builtin {
    /// A room that can be asked for: the room of a socket's id is that socket's, with nothing to join, read or list.
    pub(super) fn check_room(&self, socket: &Socket<'_>, room: &str) -> Result<(), Refused> {
        self.names.room(room).map_err(Refused::bad_request)?;
        if socket.is_socket_id(room) { Err(private_room()) } else { Ok(()) }
    }

    /// History can be asked for in this namespace.
    pub(super) fn check_history(&self, socket: &Socket<'_>) -> Result<(), Refused> {
        match self.live.load().policy.class(socket.namespace()) {
            Class::Ordered => Ok(()),
            Class::Ephemeral => Err(Refused::bad_request("history: this namespace keeps none")),
        }
    }

    /// Members can be shown in this namespace.
    pub(super) fn check_presence(&self, socket: &Socket<'_>) -> Result<(), Refused> {
        let on = self.live.load().policy.presence(socket.namespace());
        if on { Ok(()) } else { Err(Refused::bad_request("presence: is off in this namespace")) }
    }

    /// Whether a socket may join a room to whose wish the program said this.
    pub(super) fn may_join(
        &self,
        socket: &Socket<'_>,
        decision: Decision,
        room: &str,
        history: bool,
        presence: bool,
    ) -> Result<(), Unmet> {
        if Unmet::of(decision)? {
            return Ok(());
        }
        self.may(socket, room, Action::Join)?;
        // What members may is open to whoever is about to be one.
        let member = Subject { member: true, ..subject(socket, room) };
        let wanted = [(history, Action::History), (presence, Action::Presence)].into_iter();
        let mut wanted = wanted.filter_map(|(wanted, action)| wanted.then_some(action));
        let settings = self.live.load();
        wanted.try_for_each(|action| {
            settings.policy.decide(socket.namespace(), room, action, member).map_err(|denied| refused(denied, action))
        })?;
        Ok(())
    }

    /// Whether a socket may publish where it wants to; the program said this to it.
    pub(super) fn may_publish(&self, socket: &Socket<'_>, decision: Decision, room: Option<&str>) -> Result<(), Unmet> {
        if Unmet::of(decision)? {
            return Ok(());
        }
        match room {
            Some(room) if room != socket.id() && socket.is_socket_id(room) => Err(private_room())?,
            Some(room) => self.may(socket, room, Action::Publish)?,
            None => self.may(socket, "", Action::Broadcast)?,
        }
        Ok(())
    }

    /// A decision about a join that leaves nothing open.
    pub(super) fn settled(&self, decision: Decision, socket: &Socket<'_>, room: &str) -> Decision {
        match decision {
            Decision::Default => {
                self.may(socket, room, Action::Join).map_or_else(Decision::Refuse, |()| Decision::Allow)
            }
            Decision::Later(later) => {
                let (this, room) = (self.clone(), room.to_owned());
                Decision::Later(later.map(move |socket, decision| this.settled(decision, socket, &room)))
            }
            decided @ (Decision::Allow | Decision::Refuse(_)) => decided,
        }
    }

    /// What the configuration says.
    pub(super) fn may(&self, socket: &Socket<'_>, room: &str, action: Action) -> Result<(), Refused> {
        let decided = self.live.load().policy.decide(socket.namespace(), room, action, subject(socket, room));
        decided.map_err(|denied| refused(denied, action))
    }
}

/// Whoever a socket belongs to, in front of a room.
fn subject<'a>(socket: &'a Socket<'_>, room: &str) -> Subject<'a> {
    let capabilities = socket.grant().map_or(&[][..], |grant| &grant.capabilities);
    Subject { user: socket.user(), capabilities, member: socket.is_in(room) }
}

/// Whether a room is that of the user the socket belongs to.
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
