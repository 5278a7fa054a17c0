//! The handle to a node for other threads, timers and tasks, which use it to reach sockets and to broadcast.
//!
//! Invariants:
//! - A socket id names its shard, so a call is one message to one thread.
//! - The calls that one thread makes for one socket run in order.

use std::{fmt, sync::Arc};

use super::{Ack, Args, EmitError, Socket, host::NodeHost, socket};
use crate::state::NodeState;

/// A handle to a running node. It is cheap to clone, and can be kept for later use on any thread.
#[derive(Clone)]
pub struct Node {
    host: Arc<dyn NodeHost>,
}

impl Node {
    pub(crate) fn new(host: Arc<dyn NodeHost>) -> Node {
        Node { host }
    }

    /// Schedules `task` to run with a socket on that socket's thread. Use it from timers, or to reach another socket
    /// from a handler.
    ///
    /// If the socket has disconnected by then, `task` is dropped without being called.
    ///
    /// # Errors
    /// See [`CallError`]. The task will not be called.
    pub fn call(&self, socket: &str, task: impl FnOnce(&mut Socket<'_>) + Send + 'static) -> Result<(), CallError> {
        self.host.run_with_socket(socket, Box::new(task))
    }

    pub(crate) fn host(&self) -> &dyn NodeHost {
        &*self.host
    }

    pub(crate) fn state(&self) -> &NodeState {
        self.host.state()
    }

    /// Whether clients can connect to a namespace.
    pub(crate) fn accepts(&self, namespace: &str) -> bool {
        self.host.accepts(namespace)
    }

    /// The current value of `socketio.max_payload`.
    pub(crate) fn max_payload(&self) -> usize {
        self.host.state().settings().config.socketio.max_payload.bytes()
    }

    /// Checks an event as a publish does.
    pub(crate) fn check_event(&self, event: &str, args: &Args) -> Result<(), EmitError> {
        socket::check_event(event, &self.host.state().names)?;
        socket::check(args)?;
        socket::check_size(args, &self.host.state().settings())
    }

    /// Whether a namespace is the Admin UI's.
    pub(crate) fn is_admin_ui(&self, namespace: &str) -> bool {
        self.host.state().is_admin_ui(namespace)
    }

    /// Whether a name is a socket id of this cluster, connected or not, including the form that Engine.IO 3 clients
    /// use.
    pub(crate) fn is_socket_id(&self, name: &str) -> bool {
        self.host.state().is_socket_id(name)
    }

    /// Acknowledges an event from any thread, after its handler has returned.
    ///
    /// Nothing is sent if the socket has disconnected by then, or if `args` are invalid.
    ///
    /// # Errors
    /// See [`CallError`]. The ack will not be sent.
    pub fn ack(&self, ack: Ack, args: Args) -> Result<(), CallError> {
        self.call(&ack.of.clone(), move |socket| {
            if let Err(error) = socket.ack(ack, &args) {
                tracing::error!(%error, "failed to send the handler's ack");
            }
        })
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("node", &self.host.state().node).finish_non_exhaustive()
    }
}

/// Why a call for a socket could not be scheduled. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The id does not belong to a socket of this node.
    #[error("no socket of this node has this id")]
    Elsewhere,
    /// The socket's thread is overloaded. Retry later.
    #[error("the socket's thread is overloaded")]
    Overloaded,
}
