//! Support for the stock Socket.IO Admin UI (npm `@socket.io/admin-ui`). The page connects to the namespace `/admin`
//! like any client, and can list and manage the sockets of the whole cluster.
//!
//! `AdminUi` is the outermost handler and has this namespace to itself. While a page is connected, a task polls the
//! cluster, and a `PageState` turns each snapshot into the events that the page expects.
//!
//! Invariants:
//! - Connecting needs an API key, and commands need the `admin` role. When a key or session expires, the page must sign
//!   in again.
//! - Neither the backend nor the embedding program is called for this namespace, so keys are never exposed to them.
//! - Without `admin.ui` the namespace does not exist, and while no page is connected the cluster is not polled.
//!
//! The events follow `dist/index.js` and `ui/dist` of version 0.5.1 of the package.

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

/// The lifetime of a session token, in seconds.
const PASS_S: u64 = 12 * 60 * 60;
/// How long nodes have to reply to a command or a listing.
const PATIENCE: Duration = Duration::from_secs(2);

/// The handler of the Admin UI's namespace.
pub(crate) struct AdminUi {
    keys: Arc<Keys>,
    visits: Arc<Visits>,
    /// The handler for all other namespaces.
    others: Arc<dyn Handler>,
}

/// The newly connected pages, and the signal that wakes the polling task.
#[derive(Default)]
pub(crate) struct Visits {
    newcomers: Mutex<Vec<String>>,
    look: Notify,
}

/// The page's `auth` object. Its user name is ignored, because API keys have none.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Shown {
    password: Option<String>,
    session_id: Option<String>,
}

/// The arguments of `join` and `leave`: namespace, room, and a socket id or room that selects the sockets (`None` for
/// all).
#[derive(Deserialize)]
struct Move(String, String, #[serde(default)] Option<String>);

/// The arguments of `_disconnect`: namespace, whether to close the connection, and a socket id or room that selects the
/// sockets.
#[derive(Deserialize)]
struct SendAway(String, bool, #[serde(default)] Option<String>);

impl AdminUi {
    pub(crate) fn new(keys: Arc<Keys>, visits: Arc<Visits>, others: Arc<dyn Handler>) -> AdminUi {
        AdminUi { keys, visits, others }
    }

    /// Authenticates a page by API key or session token, and stores the session token in the identity's data.
    fn identity(&self, auth: Option<&str>) -> Result<Identity, Refused> {
        let shown: Shown = auth.and_then(|auth| serde_json::from_str(auth).ok()).unwrap_or_default();
        let now_s = clock::wall_ms() / 1_000;
        let known = shown.session_id.filter(|pass| self.keys.role_of_pass(pass, now_s).is_some());
        let pass = known.or_else(|| self.keys.pass(shown.password?.as_bytes(), now_s + PASS_S));
        let data = pass.and_then(|pass| to_raw_value(&pass).ok());
        // The page matches this exact message and shows its sign-in form again.
        let data = data.ok_or_else(|| Refused::new(Code::Unauthorized, "invalid credentials"))?;
        Ok(Identity::default().with_data(data))
    }

    /// Runs a command from the page, acknowledges it and triggers a refresh.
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

    /// Checks the role and starts a command. `None` if the event is not a command.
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

    /// Sends a new page its session token and supported features, and registers it with the polling task.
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
                tracing::error!(%error, event, "could not send an event to the Admin UI");
            }
        }
        self.visits.newcomers.lock().unwrap_or_else(PoisonError::into_inner).push(socket.id().to_owned());
        self.visits.look.notify_one();
    }
}

/// The role of a socket's session token, or `None` if the token is no longer valid.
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
