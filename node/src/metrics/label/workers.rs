//! The label values of the metrics about workers.

use super::Label;

label! {
    /// Why a worker's link ended.
    WorkerLinkEnd as "reason" {
        Closed = "closed", "The worker closed the link, or the connection broke.";
        Timeout = "timeout", "The worker was silent for `workers.timeout`.";
        Malformed = "malformed", "The worker broke the protocol, or serves another Socket.IO path than the others.";
        Outdated = "outdated", "The worker's package is older than 0.8.0.";
        Overflow = "overflow", "The worker read too slowly, and the link's queue overflowed.";
        Replaced = "replaced", "The same worker opened another link.";
        Shutdown = "shutdown", "The node shut down.";
    }
}

label! {
    /// The result of a client's handshake in worker mode.
    WorkerHandshake as "result" {
        Accepted = "accepted", "The worker accepted the client.";
        Refused = "refused", "The worker refused the client.";
        NoWorker = "no_worker", "No worker became available in time; the client received 503.";
        Unanswered = "unanswered", "No worker replied in time; the client received 503.";
    }
}

label! {
    /// Why a worker's client may have missed events, so that its connection was closed.
    WorkerGap as "cause" {
        Room = "room", "The node may have missed events of the HTTP API or the Redis bridge for one of the client's rooms.";
        NodeLink = "node_link", "An event for the client's socket id was sent while the link between two nodes was broken or full.";
        Link = "link", "The client may have missed broadcasts while a worker or an emitter had no link to its node.";
    }
}

label! {
    /// What was dropped between clients and workers.
    WorkerDrop as "reason" {
        Packet = "packet", "A client's packet, because its worker was gone or it had just left the namespace.";
        Ack = "ack", "An ack, because too many were outstanding, or its worker's link was congested or gone.";
        Encoding = "encoding", "A worker's packet that could not be converted for its client's parser.";
        Relay = "relay", "A message between workers that did not fit into its receiver's queue.";
    }
}

label! {
    /// Why a message of a history room was delivered without one of its two orders.
    WorkerWait as "reason" {
        Commit = "no_commit", "The room's owner refused it or was late, or a cycle was broken.";
        Marker = "no_marker", "Its marker did not arrive on the worker's link in time.";
    }
}

label! {
    /// How the move of a connection to another worker ended. Unless it was resumed, the node closed its transport.
    WorkerMove as "result" {
        Resumed = "resumed", "Another worker resumed the connection.";
        Refused = "refused", "The new worker's middleware refused the connection.";
        Timeout = "timeout", "No worker resumed the connection within `workers.resume_timeout`.";
        Unsaved = "unsaved", "The old worker could not save the data of a socket.";
    }
}

label! {
    /// How the move of a connection to the worker of its routing key ended. Unless it moved, the node closed its
    /// transport.
    KeyMove as "result" {
        Moved = "moved", "The key's worker has the connection.";
        Refused = "refused", "The middleware of the key's worker refused the connection.";
        Failed = "failed", "No worker could take the key or the connection in time.";
    }
}

label! {
    /// How an `online` or `offline` event ended. Unless it was handled, the node sends the user's status again.
    StatusResult as "result" {
        Handled = "handled", "The worker's handlers succeeded.";
        Failed = "failed", "A handler failed.";
        Lost = "lost", "The worker's link ended first.";
        Late = "late", "The handlers ended when no node waited for them any more.";
    }
}

label! {
    /// How a worker's link reaches this node.
    WorkerTransport as "transport" {
        Local = "local", "The worker is a process of this instance.";
        Quic = "quic", "The worker's own node carries the link over the mesh.";
        Tcp = "tcp", "The worker has connected to the worker port or the admin port.";
    }
}

label! {
    /// How the replay for one join ended. The socket receives the room's live events in every case.
    ReplayResult as "result" {
        Sent = "sent", "The socket received the room's old events, if it had any.";
        Returning = "returning", "The client had reconnected, and needed none.";
        Left = "left", "The socket left the room or disconnected first.";
        SlowHandler = "slow_handler", "The socket's handlers did not finish in time.";
        Unavailable = "unavailable", "The room's history could not be read in time.";
        Overflow = "overflow", "Too many joins or live events waited for replays.";
    }
}
