//! The stock Socket.IO Admin UI (npm `@socket.io/admin-ui`): a page that connects to the namespace `/admin` as any client does,
//! and sees and moves the sockets of the whole cluster.
//!
//! How to read it: `AdminUi` is a handler in front of all others that has this namespace to itself; `attend` looks at the cluster
//! while somebody is there; `board` turns what it sees into the events that the page understands.
//!
//! Invariants:
//! - nobody is in the namespace without a key of the HTTP API (`api::Keys`), or without the role that an order takes; a key that
//!   ends is asked for anew;
//! - neither the backend nor the embedding program is asked about this namespace, so that a key is shown to nobody;
//! - without `admin.ui` there is no namespace, and while nobody is in it nothing is asked.
//!
//! Source of the events: `dist/index.js` and `ui/dist` of the package, version 0.5.1.

mod poller;
mod view;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{json, value::to_raw_value};
use tokio::sync::Notify;

use crate::{
    api::Keys,
    config::{ADMIN_UI_NAMESPACE, Role},
    shard::handler::{
        Ack, Admission, Args, Code, Decision, Departure, Event, Handled, Handler, Handshake, Identity, Later, Layer,
        Message, Node, Publish, Reached, Refused, Reply, Socket, Speech,
    },
    util::clock,
};

pub(crate) use poller::attend;

/// How long somebody is known who has signed in.
const PASS_S: u64 = 12 * 60 * 60;
/// How long nodes may take to carry out an order.
const PATIENCE: Duration = Duration::from_secs(2);

/// See the module.
pub(crate) struct AdminUi {
    keys: Arc<Keys>,
    visits: Arc<Visits>,
    /// Everybody else's handler.
    others: Arc<dyn Handler>,
}

/// Who came to look and is not attended to yet.
#[derive(Default)]
pub(crate) struct Visits {
    newcomers: Mutex<Vec<String>>,
    look: Notify,
}

/// What the page sends along when it connects. It asks for a user's name too, which keys do not have.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Shown {
    password: Option<String>,
    session_id: Option<String>,
}

/// `join` and `leave`: namespace, room, and whom: a socket or the members of a room; `None` is everybody.
#[derive(Deserialize)]
struct Move(String, String, #[serde(default)] Option<String>);

/// `_disconnect`: namespace, whether with the connection, and whom.
#[derive(Deserialize)]
struct SendAway(String, bool, #[serde(default)] Option<String>);

impl AdminUi {
    pub(crate) fn new(keys: Arc<Keys>, visits: Arc<Visits>, others: Arc<dyn Handler>) -> AdminUi {
        AdminUi { keys, visits, others }
    }

    /// Who shows a key, or the pass that it got for one, is kept as the holder of that pass.
    fn identity(&self, auth: Option<&str>) -> Result<Identity, Refused> {
        let shown: Shown = auth.and_then(|auth| serde_json::from_str(auth).ok()).unwrap_or_default();
        let now_s = clock::wall_ms() / 1_000;
        let known = shown.session_id.filter(|pass| self.keys.role_of_pass(pass, now_s).is_some());
        let pass = known.or_else(|| self.keys.pass(shown.password?.as_bytes(), now_s + PASS_S));
        let data = pass.and_then(|pass| to_raw_value(&pass).ok());
        // The page knows these very words, and asks again.
        let data = data.ok_or_else(|| Refused::new(Code::Unauthorized, "invalid credentials"))?;
        Ok(Identity::default().with_data(data))
    }

    /// Does what the page asks for, and shows what came of it.
    fn obey(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        let order = match self.order(socket, event) {
            Ok(Some(order)) => order,
            Ok(None) => return Handled::No(ack),
            Err(why) => {
                socket.refuse(ack, &why);
                return Handled::Yes;
            }
        };
        let (visits, mut ack) = (self.visits.clone(), ack);
        Handled::Later(Later::new(order, move |socket, outcome| {
            visits.look.notify_one();
            let answered = outcome.and_then(|_| match ack.take() {
                Some(ack) => Ok(socket.ack(ack, &Args::text("[]"))?),
                None => Ok(()),
            });
            if let Err(why) = answered {
                socket.refuse(ack, &why);
            }
            Handled::Yes
        }))
    }

    /// Begins what the page asks for; `None` if there is no such event.
    fn order(&self, socket: &Socket<'_>, event: &Event<'_>) -> Result<Option<Reply<Reached>>, Refused> {
        let name = event.name();
        if !["join", "leave", "_disconnect"].contains(&name) {
            return Ok(None);
        }
        if !role(&self.keys, socket).is_some_and(|role| role.includes(Role::Admin)) {
            return Err(Refused::forbidden("this takes a key with the role admin"));
        }
        tracing::info!(order = name, "the Admin UI was used");
        let (node, args) = (socket.node(), event.args());
        let reply = if name == "_disconnect" {
            let SendAway(namespace, close, whom) = read(&args)?;
            those(&node, &namespace, whom.as_deref()).disconnect_sockets(close, PATIENCE)
        } else {
            let Move(namespace, room, whom) = read(&args)?;
            let those = those(&node, &namespace, whom.as_deref());
            let rooms = [&*room];
            if name == "join" { those.sockets_join(&rooms, PATIENCE) } else { those.sockets_leave(&rooms, PATIENCE) }
        };
        Ok(Some(reply))
    }

    /// Tells the page what it may do, and has it shown what there is.
    fn welcome(&self, socket: &mut Socket<'_>) {
        let may_all = role(&self.keys, socket).is_some_and(|role| role.includes(Role::Admin));
        let orders: &[&str] =
            if may_all { &["JOIN", "LEAVE", "DISCONNECT", "MJOIN", "MLEAVE", "MDISCONNECT"] } else { &[] };
        // Without ALL_EVENTS the page shows no sockets.
        let features: Vec<&str> = orders.iter().copied().chain(["ALL_EVENTS"]).collect();
        let pass = socket.data().map(|pass| format!("[{pass}]")).unwrap_or_default();
        let config = json!([{ "supportedFeatures": features }]).to_string();
        for (event, args) in [("session", pass), ("config", config)] {
            if let Err(error) = socket.emit(event, &Args::text(args)) {
                tracing::error!(%error, event, "the Admin UI cannot be told");
            }
        }
        self.visits.newcomers.lock().unwrap_or_else(PoisonError::into_inner).push(socket.id().to_owned());
        self.visits.look.notify_one();
    }
}

/// Whose pass a socket has, as long as it is good.
fn role(keys: &Keys, socket: &Socket<'_>) -> Option<Role> {
    let pass: String = serde_json::from_str(socket.data()?.get()).ok()?;
    keys.role_of_pass(&pass, clock::wall_ms() / 1_000)
}

fn read<T: DeserializeOwned>(args: &Args) -> Result<T, Refused> {
    serde_json::from_str(&args.json).map_err(|error| Refused::bad_request(error.to_string()))
}

fn those(node: &Node, namespace: &str, whom: Option<&str>) -> Speech {
    let all = node.of(namespace);
    match whom {
        Some(whom) => all.to(whom),
        None => all,
    }
}

impl Handler for AdminUi {
    fn layer(&self) -> Layer {
        self.others.layer()
    }

    fn headers(&self) -> &'static [&'static str] {
        self.others.headers()
    }

    fn on_start(&self, node: &Node) {
        self.others.on_start(node);
    }

    fn accepts(&self, namespace: &str) -> bool {
        namespace == ADMIN_UI_NAMESPACE || self.others.accepts(namespace)
    }

    fn admit(&self, client: &Handshake<'_>) -> Admission {
        if client.namespace == ADMIN_UI_NAMESPACE {
            self.identity(client.auth).into()
        } else {
            self.others.admit(client)
        }
    }

    fn on_connect(&self, socket: &mut Socket<'_>, auth: Option<&str>) {
        if socket.namespace() == ADMIN_UI_NAMESPACE {
            self.welcome(socket);
        } else {
            self.others.on_connect(socket, auth);
        }
    }

    fn on_event(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        if socket.namespace() == ADMIN_UI_NAMESPACE {
            self.obey(socket, event, ack)
        } else {
            self.others.on_event(socket, event, ack)
        }
    }

    fn on_join(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        self.others.on_join(socket, room)
    }

    fn on_return(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        self.others.on_return(socket, room)
    }

    fn on_publish(&self, socket: &mut Socket<'_>, publish: &Publish<'_>) -> Decision {
        self.others.on_publish(socket, publish)
    }

    fn on_disconnect(&self, socket: &mut Socket<'_>, why: Departure) {
        if socket.namespace() != ADMIN_UI_NAMESPACE {
            self.others.on_disconnect(socket, why);
        }
    }

    fn on_message(&self, message: Message) -> Option<Message> {
        self.others.on_message(message)
    }
}
