//! The backend's reply to a hook call, and what it means for the client.
//!
//! A reply is parsed completely before it has any effect. `null` means that a field is absent. An unknown field is an
//! error, because it may be a misspelt `error`. With `error`, only `disconnect` has an effect.

use std::collections::{BTreeSet, VecDeque};

use http::StatusCode;
use protocol::socketio::Args;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::{Value, value::RawValue};

use super::actions::{self, Action};
use crate::{
    files::key_file::BOM,
    formats::envelope::{self, Name},
    runtime::clock,
    shard::handler::{Ack, Admission, Code, Decision, Handled, Identity, OnConnect, Refused, Socket},
};

/// The backend's reply to a hook call. An empty reply leaves a decision to the configuration, and marks an event as
/// handled.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct HookReply {
    /// The arguments of the client's acknowledgement.
    #[serde(deserialize_with = "args")]
    ack: Option<Args>,
    emit: Option<Vec<Emit>>,
    #[serde(deserialize_with = "names")]
    join: Option<Vec<Name>>,
    #[serde(deserialize_with = "names")]
    leave: Option<Vec<Name>>,
    /// The client's user id.
    user: Option<Name>,
    /// Public user information that other clients see.
    info: Option<Box<RawValue>>,
    /// Unix seconds at which the client's session ends, and its connection with it.
    #[serde(deserialize_with = "seconds")]
    expires_at: Option<u64>,
    /// Application data that is included in later calls about this socket.
    data: Option<Box<RawValue>>,
    /// If true, permits the client's request even if the configured rules would refuse it.
    allow: Option<bool>,
    #[serde(deserialize_with = "refusal")]
    error: Option<Refused>,
    disconnect: Option<bool>,
}

/// An event that a hook reply sends to rooms or sockets. Without `to`, it goes to the socket that triggered the call.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Emit {
    #[serde(default, deserialize_with = "names")]
    to: Option<Vec<Name>>,
    #[serde(default, deserialize_with = "names")]
    except: Option<Vec<Name>>,
    event: Name,
    #[serde(default, deserialize_with = "args")]
    args: Option<Args>,
}

impl HookReply {
    /// Parses the body of a 2xx response.
    ///
    /// Frameworks send no content as an empty body, `null` (FastAPI), `[]` (PHP) or the reason phrase (Express's
    /// `sendStatus`).
    pub(super) fn parse(status: StatusCode, body: &[u8]) -> Result<HookReply, serde_json::Error> {
        let body = body.strip_prefix(BOM).unwrap_or(body).trim_ascii();
        let is_reason = status.canonical_reason().is_some_and(|reason| reason.as_bytes() == body);
        if is_reason || matches!(body, b"" | b"null" | b"[]") {
            Ok(HookReply::default())
        } else if body.starts_with(b"{") {
            serde_json::from_slice(body)
        } else {
            Err(serde_json::Error::custom("the body is not a JSON object"))
        }
    }

    pub(super) fn refuses(&self) -> bool {
        self.error.is_some()
    }

    /// Applies the reply to a `connect` call. `so_far` is the identity from the token or the embedding program;
    /// `anonymous` admits clients without a user, and `rooms_max` is `limits.rooms_per_socket`.
    pub(crate) fn admission(
        self,
        so_far: Identity,
        on_connect: OnConnect,
        anonymous: bool,
        rooms_max: usize,
    ) -> Admission {
        if let Some(why) = self.error {
            return Admission::Refuse(why);
        }
        let identity = self.identity(so_far);
        if identity.name().is_none() && !anonymous {
            return Admission::Refuse(Refused::new(Code::Unauthorized, "the application does not know who this is"));
        }
        if identity.until.is_some_and(|until| until.saturating_mul(1_000) <= clock::wall_ms()) {
            return Admission::Refuse(Refused::new(Code::Unauthorized, "the session has ended"));
        }
        if self.count_first_rooms(&identity) > rooms_max {
            actions::log_room_limit();
            return Admission::Refuse(Refused::new(
                Code::LimitReached,
                format!("a socket may be in {rooms_max} rooms"),
            ));
        }
        let on_connect = move |socket: &mut Socket<'_>| {
            on_connect(socket);
            // Disconnect the socket if one of the reply's joins exceeded the room limit. `count_first_rooms` cannot
            // rule that out, because it omits the rooms of a recovered session and those that the embedding program
            // adds.
            let finish = |socket: &mut Socket<'_>, refusal: Option<Refused>| {
                if refusal.is_some() {
                    socket.disconnect();
                }
                Handled::Yes
            };
            if let Err(running) = actions::run(socket, self.into_actions(None), finish) {
                socket.hold_events(running);
            }
        };
        Admission::Welcome(identity, Box::new(on_connect))
    }

    /// The number of rooms that the token and this reply give a new socket, apart from its user's room.
    fn count_first_rooms(&self, identity: &Identity) -> usize {
        let granted = identity.grant.iter().flat_map(|grant| grant.rooms.iter());
        let mut rooms: BTreeSet<&str> = granted.map(String::as_str).collect();
        self.leave.iter().flatten().for_each(|room| _ = rooms.remove(&**room));
        rooms.extend(self.join.iter().flatten().map(|room| &**room));
        rooms.len() - usize::from(identity.room().is_some_and(|own| rooms.contains(own.as_str())))
    }

    /// Applies the reply to a `join` or `publish` call. The decision takes effect after the reply's actions.
    pub(crate) fn decision(self, socket: &mut Socket<'_>) -> Decision {
        if let Some(why) = &self.error {
            self.disconnect_if_requested(socket);
            return Decision::Refuse(why.clone());
        }
        let decision = if self.allow == Some(true) { Decision::Allow } else { Decision::Default };
        self.set_identity(socket);
        actions::run(socket, self.into_actions(None), |_, refusal| refusal.map_or(decision, Decision::Refuse))
            .unwrap_or_else(Decision::Later)
    }

    /// Applies the reply to an event. `default` builds the acknowledgement if the reply has none.
    pub(crate) fn apply_to_event(
        self,
        socket: &mut Socket<'_>,
        ack: Option<Ack>,
        default: fn(&Socket<'_>) -> String,
    ) -> Handled {
        if let Some(why) = &self.error {
            socket.refuse(ack, why);
            self.disconnect_if_requested(socket);
            return Handled::Yes;
        }
        self.set_identity(socket);
        let ack = ack.map(|ack| Action::Ack(ack, self.ack.clone(), default));
        actions::run(socket, self.into_actions(ack), |_, _| Handled::Yes).unwrap_or_else(Handled::Later)
    }

    fn identity(&self, so_far: Identity) -> Identity {
        let Identity { user, info, data, grant, until, named_us } = so_far;
        Identity {
            named_us,
            user: self.user.as_deref().map(Into::into).or(user),
            info: self.info.clone().or(info),
            data: self.data.clone().or(data),
            grant,
            until: self.expires_at.or(until),
        }
    }

    /// Updates the socket's identity with the fields that the reply has.
    fn set_identity(&self, socket: &mut Socket<'_>) {
        let so_far = socket.identity().cloned().unwrap_or_default();
        if self.user.is_some() || self.info.is_some() || self.expires_at.is_some() {
            socket.set_identity(self.identity(so_far));
        } else if let Some(data) = &self.data {
            socket.set_data(Some(data.clone()));
        }
    }

    /// Lists the reply's actions in the order leave, join, emit, ack, disconnect. The order of the JSON keys is not
    /// used, because many encoders sort them. Each list keeps its own order.
    fn into_actions(self, ack: Option<Action>) -> VecDeque<Action> {
        let leave = self.leave.into_iter().flatten().map(Action::Leave);
        let join = self.join.into_iter().flatten().map(Action::Join);
        let emit = self.emit.into_iter().flatten().filter_map(Emit::into_action);
        let disconnect = (self.disconnect == Some(true)).then_some(Action::Disconnect);
        leave.chain(join).chain(emit).chain(ack).chain(disconnect).collect()
    }

    fn disconnect_if_requested(&self, socket: &mut Socket<'_>) {
        if self.disconnect == Some(true) {
            actions::disconnect(socket);
        }
    }
}

impl Emit {
    /// Converts the event to an action. `None` if `to` is empty, because a broadcast without rooms would reach the
    /// whole namespace.
    fn into_action(self) -> Option<Action> {
        let (event, args) = (self.event, self.args.unwrap_or_else(|| Args::text("[]")));
        let Some(mut to) = self.to else { return Some(Action::Emit { event, args }) };
        let mut except = self.except.unwrap_or_default();
        // Drop empty names, which match no room. Go backends send them for unset strings.
        to.retain(|room| !room.is_empty());
        except.retain(|room| !room.is_empty());
        (!to.is_empty()).then_some(Action::Publish { to, except, event, args })
    }
}

/// Reads a JSON array, with binary values as `{"$base64": "…"}`.
fn args<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Args>, D::Error> {
    let Some(array) = Option::<Box<RawValue>>::deserialize(from)? else { return Ok(None) };
    if !array.get().starts_with('[') {
        return Err(D::Error::custom("`ack` and `args` must be arrays"));
    }
    envelope::from_text(Box::<str>::from(array).into_string().into()).map(Some).map_err(D::Error::custom)
}

/// Reads one name or a list of names; `null` in a list is skipped.
fn names<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<Name>>, D::Error> {
    let Some(value) = Option::<Value>::deserialize(from)? else { return Ok(None) };
    let values = if let Value::Array(values) = value { values } else { vec![value] };
    let names = values.into_iter().filter(|value| !value.is_null()).map(Name::deserialize);
    names.collect::<Result<_, _>>().map(Some).map_err(D::Error::custom)
}

/// Reads Unix seconds, which may have a fraction.
fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let Some(number) = Option::<serde_json::Number>::deserialize(from)? else { return Ok(None) };
    let whole = || std::time::Duration::try_from_secs_f64(number.as_f64()?).ok().map(|time| time.as_secs());
    number.as_u64().or_else(whole).map(Some).ok_or_else(|| D::Error::custom("`expires_at` must be Unix seconds"))
}

/// Reads `{code, message}`, or a message alone.
fn refusal<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Refused>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "`error` must be a message or an object with `code` and `message`")]
    enum Error {
        Message(String),
        Object { code: Option<Name>, message: Option<String> },
    }
    let (code, message) = match Option::deserialize(from)? {
        None => return Ok(None),
        Some(Error::Message(message)) => (None, Some(message)),
        Some(Error::Object { code, message }) => (code, message),
    };
    let code = code.map_or_else(|| Code::Forbidden.as_str().to_owned(), String::from);
    Ok(Some(Refused::own(code, message.unwrap_or_else(|| "refused by the application".to_owned()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(body: &str) -> Result<HookReply, serde_json::Error> {
        HookReply::parse(StatusCode::CREATED, body.as_bytes())
    }

    #[test]
    fn every_way_to_send_nothing_is_an_empty_reply() {
        let nulls = r#"{"ack":null,"emit":null,"join":null,"leave":null,"user":null,"info":null,"expires_at":null,
            "data":null,"allow":null,"error":null,"disconnect":null}"#;
        for body in ["", " \r\n", "null", "[]", "{}", "\u{feff}{}", "Created", nulls] {
            assert_eq!(format!("{:?}", parse(body).unwrap()), format!("{:?}", HookReply::default()), "{body}");
        }
    }

    #[test]
    fn what_may_be_a_refusal_is_never_a_success() {
        for body in ["false", "Forbidden", "<html>", "[null]", r#"{"eror":{}}"#, r#"{"join":[true]}"#, r#"{"error":1}"#]
        {
            assert!(parse(body).is_err(), "{body}");
        }
        for (error, code) in [(r#""no""#, "forbidden"), ("{}", "forbidden"), (r#"{"code":403,"detail":1}"#, "403")] {
            assert_eq!(parse(&format!(r#"{{"error":{error}}}"#)).unwrap().error.unwrap().code.as_str(), code);
        }
    }

    #[test]
    fn numbers_are_names_and_times_may_have_a_fraction() {
        let answer = parse(r#"{"user":7,"join":[1,null,"a"],"leave":2,"expires_at":1700000000.75}"#).unwrap();
        assert_eq!((answer.user.as_deref(), answer.expires_at), (Some("7"), Some(1_700_000_000)));
        let rooms: Vec<String> =
            [answer.join, answer.leave].into_iter().flatten().flatten().map(String::from).collect();
        assert_eq!(rooms, ["1", "a", "2"]);
    }
}
