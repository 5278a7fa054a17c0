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

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{json, value::to_raw_value};
use tokio::sync::Notify;

use crate::{
    api::Keys,
    config::{ADMIN_UI_NAMESPACE, Role},
    runtime::clock,
    shard::handler::{
        Ack, Admission, Args, BulkResult, Code, Decision, Deferred, DisconnectReason, Emitter, Event, Handled, Handler,
        Handshake, Identity, Layer, Message, Node, Publish, Refused, Reply, Socket,
    },
};

pub(crate) use poller::serve_pages;

/// The lifetime of a session token, in seconds.
const SESSION_SECONDS: u64 = 12 * 60 * 60;
/// How long nodes have to reply to a command or a listing.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// The handler of the Admin UI's namespace.
pub(crate) struct AdminUi {
    keys: Arc<Keys>,
    visits: Arc<AdminUiClients>,
    /// The handler for all other namespaces.
    others: Arc<dyn Handler>,
}

/// The Admin UI pages that have just connected, and the signal that wakes the task that polls the cluster for them.
#[derive(Default)]
pub(crate) struct AdminUiClients {
    new_sockets: Mutex<Vec<String>>,
    refresh: Notify,
}

/// The page's `auth` object. Its user name is ignored, because API keys have none.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Credentials {
    password: Option<String>,
    session_id: Option<String>,
}

/// The arguments of `join` and `leave`: namespace, room, and a socket id or room that selects the sockets (`None` for
/// all).
#[derive(Deserialize)]
struct RoomArgs(String, String, #[serde(default)] Option<String>);

/// The arguments of `_disconnect`: namespace, whether to close the connection, and a socket id or room that selects the
/// sockets.
#[derive(Deserialize)]
struct DisconnectArgs(String, bool, #[serde(default)] Option<String>);

impl AdminUi {
    pub(crate) fn new(keys: Arc<Keys>, visits: Arc<AdminUiClients>, others: Arc<dyn Handler>) -> AdminUi {
        AdminUi { keys, visits, others }
    }

    /// Authenticates a page by API key or session token, and stores the session token in the identity's data.
    fn identity(&self, auth: Option<&str>) -> Result<Identity, Refused> {
        let credentials: Credentials = auth.and_then(|auth| serde_json::from_str(auth).ok()).unwrap_or_default();
        let now_s = clock::wall_ms() / 1_000;
        let known = credentials.session_id.filter(|token| self.keys.role_of_token(token, now_s).is_some());
        let token = known.or_else(|| self.keys.issue_token(credentials.password?.as_bytes(), now_s + SESSION_SECONDS));
        let data = token.and_then(|token| to_raw_value(&token).ok());
        // The page matches this exact message and shows its sign-in form again.
        let data = data.ok_or_else(|| Refused::new(Code::Unauthorized, "invalid credentials"))?;
        Ok(Identity::default().with_data(data))
    }

    /// Runs a command from the page, acknowledges it and triggers a refresh.
    fn handle_command(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        let command = match self.start_command(socket, event) {
            Ok(Some(command)) => command,
            Ok(None) => return Handled::No(ack),
            Err(why) => {
                socket.refuse(ack, &why);
                return Handled::Yes;
            }
        };
        let (visits, mut ack) = (self.visits.clone(), ack);
        Handled::Later(Deferred::new(command, move |socket, outcome| {
            visits.refresh.notify_one();
            let acked = outcome.and_then(|_| match ack.take() {
                Some(ack) => Ok(socket.ack(ack, &Args::text("[]"))?),
                None => Ok(()),
            });
            if let Err(why) = acked {
                socket.refuse(ack, &why);
            }
            Handled::Yes
        }))
    }

    /// Checks the role and starts a command. `None` if the event is not a command.
    fn start_command(&self, socket: &Socket<'_>, event: &Event<'_>) -> Result<Option<Reply<BulkResult>>, Refused> {
        let name = event.name();
        if !["join", "leave", "_disconnect"].contains(&name) {
            return Ok(None);
        }
        if !role(&self.keys, socket).is_some_and(|role| role.includes(Role::Admin)) {
            return Err(Refused::forbidden("this takes a key with the role admin"));
        }
        tracing::info!(command = name, "the Admin UI was used");
        let (node, args) = (socket.node(), event.args());
        let reply = if name == "_disconnect" {
            let DisconnectArgs(namespace, close, selector) = read(&args)?;
            select_sockets(&node, &namespace, selector.as_deref()).disconnect_sockets(close, NODE_TIMEOUT)
        } else {
            let RoomArgs(namespace, room, selector) = read(&args)?;
            let those = select_sockets(&node, &namespace, selector.as_deref());
            let rooms = [&*room];
            if name == "join" {
                those.sockets_join(&rooms, NODE_TIMEOUT)
            } else {
                those.sockets_leave(&rooms, NODE_TIMEOUT)
            }
        };
        Ok(Some(reply))
    }

    /// Sends a new page its session token and supported features, and registers it with the polling task.
    fn register_page(&self, socket: &mut Socket<'_>) {
        let may_all = role(&self.keys, socket).is_some_and(|role| role.includes(Role::Admin));
        let commands: &[&str] =
            if may_all { &["JOIN", "LEAVE", "DISCONNECT", "MJOIN", "MLEAVE", "MDISCONNECT"] } else { &[] };
        // Without ALL_EVENTS the page shows no sockets.
        let features: Vec<&str> = commands.iter().copied().chain(["ALL_EVENTS"]).collect();
        let token = socket.data().map(|token| format!("[{token}]")).unwrap_or_default();
        let config = json!([{ "supportedFeatures": features }]).to_string();
        for (event, args) in [("session", token), ("config", config)] {
            if let Err(error) = socket.emit(event, &Args::text(args)) {
                tracing::error!(%error, event, "could not send an event to the Admin UI");
            }
        }
        self.visits.new_sockets.lock().push(socket.id().to_owned());
        self.visits.refresh.notify_one();
    }
}

/// The role of a socket's session token, or `None` if the token is no longer valid.
fn role(keys: &Keys, socket: &Socket<'_>) -> Option<Role> {
    let token: String = serde_json::from_str(socket.data()?.get()).ok()?;
    keys.role_of_token(&token, clock::wall_ms() / 1_000)
}

fn read<T: DeserializeOwned>(args: &Args) -> Result<T, Refused> {
    serde_json::from_str(&args.json).map_err(|error| Refused::bad_request(error.to_string()))
}

fn select_sockets(node: &Node, namespace: &str, selector: Option<&str>) -> Emitter {
    let all = node.of(namespace);
    match selector {
        Some(selector) => all.to(selector),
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
            self.register_page(socket);
        } else {
            self.others.on_connect(socket, auth);
        }
    }

    fn on_event(&self, socket: &mut Socket<'_>, event: &Event<'_>, ack: Option<Ack>) -> Handled {
        if socket.namespace() == ADMIN_UI_NAMESPACE {
            self.handle_command(socket, event, ack)
        } else {
            self.others.on_event(socket, event, ack)
        }
    }

    fn on_join(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        self.others.on_join(socket, room)
    }

    fn on_rejoin(&self, socket: &mut Socket<'_>, room: &str) -> Decision {
        self.others.on_rejoin(socket, room)
    }

    fn on_publish(&self, socket: &mut Socket<'_>, publish: &Publish<'_>) -> Decision {
        self.others.on_publish(socket, publish)
    }

    fn on_disconnect(&self, socket: &mut Socket<'_>, why: DisconnectReason) {
        if socket.namespace() != ADMIN_UI_NAMESPACE {
            self.others.on_disconnect(socket, why);
        }
    }

    fn on_message(&self, message: Message) -> Option<Message> {
        self.others.on_message(message)
    }
}
