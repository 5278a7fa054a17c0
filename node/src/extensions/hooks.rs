//! Hooks: calls the backend for the decisions that the embedding program does not make and the events that it does not
//! handle.
//!
//! Invariants:
//! - `Hooks` is an ordinary handler that wraps the embedding program's handler, whose decisions take precedence.
//! - Only the hooks listed in `backend.hooks` are called.
//! - If the backend makes no decision, the configuration decides.

use std::sync::Arc;

use serde_json::{Map, Value, value::RawValue};

use crate::{
    extensions::backend::{Backend, Failure, HookReply},
    formats::envelope,
    metrics::Hook,
    room_api::REFRESH,
    shard::{
        export::Call,
        handler::{
            Ack, Admission, Decision, Deferred, DisconnectReason, Event, Handled, Handler, Handshake, Layer, Message,
            Node, OnConnect, Publish, Socket,
        },
    },
    state::settings::SharedSettings,
};

#[derive(Clone)]
pub(crate) struct Hooks {
    backend: Arc<Backend>,
    live: SharedSettings,
    program: Arc<dyn Handler>,
}

impl Hooks {
    pub(crate) fn new(backend: Arc<Backend>, live: SharedSettings, program: Arc<dyn Handler>) -> Hooks {
        Hooks { backend, live, program }
    }

    fn call_backend(&self, call: Call<Hook>) -> impl Future<Output = Result<HookReply, Failure>> + use<> {
        self.backend.call_hook(call, self.live.load().session.max_payload)
    }

    /// Calls the `connect` hook for a client that the embedding program has admitted.
    fn admission(&self, admission: Admission, call: Call<Hook>) -> Admission {
        let (identity, on_connect) = match admission {
            Admission::Admit(identity) => (identity, Box::new(|_: &mut Socket<'_>| {}) as OnConnect),
            Admission::Welcome(identity, on_connect) => (identity, on_connect),
            refused @ Admission::Refuse(_) => return refused,
            Admission::Later(later) => {
                let hooks = self.clone();
                return Admission::Later(later.map(move |_, admission| hooks.admission(admission, call)));
            }
        };
        let pending = self.call_backend(call.optional_text("user", identity.name()));
        let (anonymous, rooms_max) = (self.backend.admits_anonymous(), self.live.load().config.limits.rooms_per_socket);
        Admission::Later(Deferred::new(pending, move |socket, reply| match reply {
            Ok(reply) => reply.admission(identity, on_connect, anonymous, rooms_max),
            Err(failure) => {
                // After a temporary failure, close the connection: a stock client gives up after a CONNECT_ERROR, but
                // reconnects after a close.
                if failure.is_temporary() {
                    socket.close();
                }
                Admission::Refuse(failure.refusal())
            }
        }))
    }

    /// Calls the backend if the embedding program's decision is `Decision::Default`.
    fn decision(&self, decision: Decision, call: Call<Hook>) -> Decision {
        match decision {
            Decision::Default => Decision::Later(Deferred::new(self.call_backend(call), |socket, reply| match reply {
                Ok(reply) => reply.decision(socket),
                Err(failure) => Decision::Refuse(failure.refusal()),
            })),
            Decision::Later(later) => {
                let hooks = self.clone();
                Decision::Later(later.map(move |_, decision| hooks.decision(decision, call)))
            }
            decided @ (Decision::Allow | Decision::Refuse(_)) => decided,
        }
    }

    /// Passes an event that the program did not handle to the backend. `default_ack` builds the acknowledgement if the
    /// reply has none.
    fn handled(&self, handled: Handled, default_ack: fn(&Socket<'_>) -> String, call: Call<Hook>) -> Handled {
        match handled {
            Handled::No(ack) => {
                let pending = self.call_backend(call.json("ack", if ack.is_some() { "true" } else { "false" }));
                Handled::Later(Deferred::new(pending, move |socket, reply| match reply {
                    Ok(reply) => reply.apply_to_event(socket, ack, default_ack),
                    Err(failure) => {
                        socket.refuse(ack, &failure.refusal());
                        Handled::Yes
                    }
                }))
            }
            Handled::Later(later) => {
                let hooks = self.clone();
                Handled::Later(later.map(move |_, handled| hooks.handled(handled, default_ack, call)))
            }
            Handled::Yes => Handled::Yes,
        }
    }

    fn joined(&self, decision: Decision, socket: &Socket<'_>, room: &str) -> Decision {
        if !self.backend.has_hook(Hook::Join) || decision.is_final() {
            return decision;
        }
        self.decision(decision, socket_call(Hook::Join, socket).text("room", room))
    }
}

/// Begins building a hook call, with a socket's namespace, id, user and data.
fn socket_call(hook: Hook, socket: &Socket<'_>) -> Call<Hook> {
    let call = Call::new(hook, socket.namespace()).text("socket", socket.id());
    call.optional_text("user", socket.user()).value("data", socket.data())
}

/// The client's query parameters as an object. A repeated parameter becomes an array, as in `socket.handshake.query`.
fn query(client: &Handshake<'_>) -> Value {
    let mut query = Map::new();
    for (name, value) in client.query() {
        let entry = query.entry(name).or_insert(Value::Null);
        *entry = match entry.take() {
            Value::Array(mut values) => {
                values.push(value.into());
                values.into()
            }
            Value::String(first) => vec![first, value].into(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.into(),
        };
    }
    query.into()
}

/// The default acknowledgement of a successful session refresh.
fn refreshed(socket: &Socket<'_>) -> String {
    let until = socket.expires_at().map(|at| format!(r#","expires_at":{at}"#)).unwrap_or_default();
    format!(r#"[{{"ok":true{until}}}]"#)
}

impl Handler for Hooks {
    fn layer(&self) -> Layer {
        self.program.layer()
    }

    fn headers(&self) -> &'static [&'static str] {
        self.program.headers()
    }

    fn on_start(&self, node: &Node) {
        self.program.on_start(node);
    }

    fn accepts(&self, namespace: &str) -> bool {
        self.program.accepts(namespace)
    }

    fn admit(&self, client: &Handshake<'_>) -> Admission {
        let admission = self.program.admit(client);
        if !self.backend.has_hook(Hook::Connect) || matches!(admission, Admission::Refuse(_)) {
            return admission;
        }
        let forwarded = self.backend.headers().iter();
        let forwarded = forwarded.filter_map(|name| Some((name.clone(), client.header(name)?.into())));
        let headers = Value::Object(forwarded.collect()).to_string();
        let call = Call::new(Hook::Connect, client.namespace).text("socket", client.socket).json("headers", &headers);
        let call = call.text("address", &client.address.to_string()).json("auth", client.auth.unwrap_or("{}"));
        self.admission(admission, call.json("query", &query(client).to_string()))
    }

    fn on_connect(&self, socket: &mut Socket<'_>, auth: Option<&str>) {
        self.program.on_connect(socket, auth);
    }

    fn on_event(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        let handled = self.program.on_event(socket, event, ack);
        let hook = if event.name() == REFRESH { Hook::Refresh } else { Hook::Event };
        if !self.backend.has_hook(hook) || matches!(handled, Handled::Yes) {
            return handled;
        }
        if hook == Hook::Refresh {
            let auth = event.first::<&RawValue>().map_or("null", RawValue::get);
            return self.handled(handled, refreshed, socket_call(hook, socket).json("auth", auth));
        }
        let call = socket_call(hook, socket).event(event);
        self.handled(handled, |_| "[]".to_owned(), call)
    }

    fn on_join(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        let decision = self.program.on_join(socket, room);
        self.joined(decision, socket, room)
    }

    fn on_rejoin(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        let decision = self.program.on_rejoin(socket, room);
        self.joined(decision, socket, room)
    }

    fn on_publish(&self, socket: &mut Socket<'_>, publish: &Publish<'_>) -> Decision {
        let decision = self.program.on_publish(socket, publish);
        if !self.backend.has_hook(Hook::Publish) || decision.is_final() {
            return decision;
        }
        let call = socket_call(Hook::Publish, socket).optional_text("room", publish.room);
        self.decision(decision, call.text("event", publish.event).json("args", &envelope::to_text(publish.args)))
    }

    fn on_disconnect(&self, socket: &mut Socket<'_>, why: DisconnectReason) {
        self.program.on_disconnect(socket, why);
    }

    fn on_message(&self, message: Message) -> Option<Message> {
        self.program.on_message(message)
    }
}
