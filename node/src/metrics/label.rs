//! The values of metric labels.
//!
//! Invariants: every set of values is fixed. A released value never changes, because dashboards query it.

/// A closed set of label values.
pub(crate) trait Label: Copy + 'static {
    /// Name of the label.
    const NAME: &'static str;
    /// Every value, in the order of `index`.
    const ALL: &'static [Self];
    /// This value's index in `ALL`.
    fn index(self) -> usize;
    /// The value as it is exported.
    fn as_str(self) -> &'static str;
}

macro_rules! label {
    ($(#[$meta:meta])* $name:ident as $label:literal { $($variant:ident = $word:literal, $doc:literal;)+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub(crate) enum $name { $(#[doc = $doc] $variant),+ }

        impl $name {
            /// One sentence on what the value means.
            #[allow(dead_code, reason = "only some labels appear in messages")]
            pub(crate) fn description(self) -> &'static str {
                match self { $($name::$variant => $doc),+ }
            }
        }

        impl Label for $name {
            const NAME: &'static str = $label;
            const ALL: &'static [Self] = &[$($name::$variant),+];
            fn index(self) -> usize {
                self as usize
            }
            fn as_str(self) -> &'static str {
                match self { $($name::$variant => $word),+ }
            }
        }
    };
}

mod causes;
mod cluster;
mod memory;
mod problems;
mod relays;
mod upstream;
mod workers;

pub(crate) use causes::CauseClass;
pub(crate) use cluster::{Direction, Lane, LinkState, MemberEvent, MemberState, MeshRefusal, Purpose, SlotRole};
pub(crate) use memory::Evicted;
pub(crate) use problems::ProblemKind;
pub(crate) use relays::RelayCause;
pub(crate) use upstream::UpstreamResult;
pub(crate) use workers::{
    KeyMove, ReplayResult, StatusResult, WorkerDrop, WorkerGap, WorkerHandshake, WorkerLinkEnd, WorkerMove,
    WorkerTransport, WorkerWait,
};

label! {
    /// Transport of a connection.
    Transport as "transport" {
        Polling = "polling", "HTTP long-polling.";
        WebSocket = "websocket", "WebSocket.";
    }
}

label! {
    /// Where the event of a delivery was published.
    Path as "path" {
        Local = "local", "By a client or program of this node.";
        Remote = "remote", "On another node.";
    }
}

label! {
    /// Why a connection ended.
    CloseReason as "reason" {
        TransportClose = "transport_close", "The client closed the transport.";
        TransportError = "transport_error", "The transport broke or misbehaved.";
        PingTimeout = "ping_timeout", "No pong in time.";
        ParseError = "parse_error", "The client sent an invalid packet.";
        ClientClose = "client_close", "The client requested the close.";
        ServerClose = "server_close", "This node closed the connection.";
        ConnectTimeout = "connect_timeout", "No namespace was joined in time.";
        SlowConsumer = "slow_consumer", "The client read too slowly: `limits.queue_bytes`, `limits.lag_timeout`, `workers.client_buffer`.";
        Draining = "draining", "This node is shutting down.";
        Rebalanced = "rebalanced", "Rebalancing moved the client off this node.";
        RateLimited = "rate_limited", "The client far exceeded a rate limit such as `limits.messages_per_second`.";
        Unauthorized = "unauthorized", "The client's token expired or was revoked.";
        Overloaded = "overloaded", "The connection was shed under memory pressure.";
    }
}

label! {
    /// Why a request was refused before it became a session, as an Engine.IO error code.
    HandshakeError as "code" {
        TransportUnknown = "0", "Transport unknown.";
        SessionUnknown = "1", "Session ID unknown.";
        BadMethod = "2", "Bad handshake method.";
        BadRequest = "3", "Bad request.";
        Forbidden = "4", "Forbidden.";
        Version = "5", "Unsupported protocol version.";
    }
}

label! {
    /// How an upgrade ended.
    UpgradeResult as "result" {
        Upgraded = "upgraded", "The session moved to the WebSocket.";
        Refused = "refused", "The WebSocket was closed at once.";
        TimedOut = "timed_out", "The probe took too long.";
        Abandoned = "abandoned", "The upgrading WebSocket closed or broke the protocol.";
    }
}

label! {
    /// The kind of request that was forwarded to the node that holds its session.
    ForwardKind as "kind" {
        Poll = "poll", "A polling GET.";
        Post = "post", "A polling POST.";
        Upgrade = "upgrade", "A WebSocket.";
    }
}

label! {
    /// The result of a request that was forwarded to another node.
    ForwardResult as "result" {
        Answered = "answered", "The other node responded, with any status.";
        Gone = "gone", "The node, or that incarnation of it, is gone: Session ID unknown.";
        Busy = "busy", "Too many requests are already forwarded to that node: 503.";
        Late = "late", "No response in time: Session ID unknown.";
        Lost = "lost", "The link broke, or that node reset the pipe: Session ID unknown.";
        Abandoned = "abandoned", "The client disconnected, or its request body was refused.";
    }
}

label! {
    /// Type of a received Socket.IO packet.
    PacketType as "type" {
        Connect = "connect", "CONNECT.";
        Disconnect = "disconnect", "DISCONNECT.";
        Event = "event", "EVENT and BINARY_EVENT.";
        Ack = "ack", "ACK and BINARY_ACK.";
        Invalid = "invalid", "An invalid packet, which closed its connection.";
    }
}

label! {
    /// Type of a Socket.IO packet that this node sends.
    Sent as "type" {
        Connect = "connect", "CONNECT: the client was admitted.";
        ConnectError = "connect_error", "CONNECT_ERROR: the client was refused.";
        Disconnect = "disconnect", "DISCONNECT.";
        Event = "event", "EVENT and BINARY_EVENT.";
        Ack = "ack", "ACK and BINARY_ACK.";
    }
}

label! {
    /// Where a published event came from.
    Source as "source" {
        Client = "client", "A socket of this node.";
        Api = "api", "The HTTP API of this node.";
        Program = "program", "The program that embeds this node, without a socket.";
        Mesh = "mesh", "Another node, because this one owns the room.";
        Redis = "redis", "A Redis publisher, through the bridge.";
    }
}

label! {
    /// Why a request, connection or event was refused.
    RejectReason as "reason" {
        Connections = "connections", "`limits.connections` is reached.";
        Memory = "memory", "The process is close to its memory limit.";
        Descriptors = "descriptors", "The process is close to its limit of open files (`ulimit -n`).";
        ConnectBytes = "connect_bytes", "More than `limits.connect_bytes` before a namespace was joined.";
        ConnectTimeout = "connect_timeout", "No namespace was joined within `socketio.connect_timeout`.";
        Attachments = "attachments", "A packet with more than `limits.attachments`.";
        JsonDepth = "json_depth", "A packet nested deeper than `limits.json_depth`.";
        Packets = "packets", "A POST with more than `limits.packets_per_poll`, or with something that a client may not send.";
        SlowConsumer = "slow_consumer", "A client too far behind: `limits.queue_bytes`, `limits.lag_timeout`, `workers.client_buffer`, or a shortage of memory.";
        Assembly = "assembly", "An incomplete message stalled for `limits.assembly_timeout`.";
        Fragments = "fragments", "A message in more pieces than `limits.fragments`.";
        Body = "body", "A request body stalled for `limits.body_timeout`, or was slower than 1 KiB a second.";
        PerIp = "per_ip", "`limits.per_ip` is reached by an address.";
        PerIpRate = "per_ip_rate", "An address connects faster than `limits.per_ip_rate`.";
        FailedAuth = "failed_auth", "An address whose clients were not admitted more than `limits.failed_auth_per_minute` times.";
        Tls = "tls", "A TLS handshake failed or exceeded `limits.tls_timeout`.";
        ProxyProtocol = "proxy_protocol", "A header for `server.proxy_protocol` is missing, or its sender is not in `server.trusted_proxies`.";
        Headers = "headers", "HTTP headers are malformed, or exceed `limits.header_bytes`, `limits.headers` or `limits.header_timeout`.";
        Payload = "payload", "Larger than `socketio.max_payload`.";
        Origin = "origin", "The origin is not in `server.allowed_origins`.";
        Namespaces = "namespaces", "`limits.namespaces` or `namespace.max_names` is reached.";
        Rooms = "rooms", "`limits.rooms_per_socket` is reached.";
        BadRequest = "bad_request", "A built-in event with a wrong argument, or a name beyond `limits.name_bytes`.";
        Unauthorized = "unauthorized", "The client has no valid credentials (`auth.jwt`, `auth.anonymous`).";
        Forbidden = "forbidden", "An `allow_*` rule of the namespace, the token or the handler forbids it.";
        NotMember = "not_member", "An `allow_*` rule of the namespace allows it to members only.";
        RateLimited = "rate_limited", "A connection closed with messages still delayed by `limits.messages_per_second`, `limits.bytes_per_second` or `limits.joins_per_second`, or too many requests were waiting.";
        Overloaded = "overloaded", "An internal queue is full, or the process is close to its memory limit.";
        StorageFull = "storage_full", "The disk or `store.max_bytes` is full.";
        NoQuorum = "no_quorum", "This side of a partition is read-only (`cluster.minority`).";
        Timeout = "timeout", "The room's owner did not reply in time.";
        Backend = "backend_error", "The hook at `backend.url` failed or exceeded `backend.timeout`.";
        Program = "program", "The embedding program's handler refused it.";
        Unhandled = "unhandled_event", "No handler, hook (`backend.hooks`) or relay handles the event.";
        Draining = "draining", "This node is shutting down.";
    }
}

label! {
    /// The result of verifying a client's token.
    TokenResult as "result" {
        Accepted = "accepted", "The token is valid.";
        Expired = "expired", "The token has expired.";
        Revoked = "revoked", "The token is valid but was revoked.";
        Signature = "signature", "No known key signed the token.";
        Invalid = "invalid", "The token is malformed, or its claims are not valid here or now.";
    }
}

label! {
    /// The result of an attempt to recover a session.
    RecoveryResult as "result" {
        Recovered = "recovered", "The session was recovered with all missed events.";
        Unknown = "unknown", "No recovery record exists: its replicas were lost, or the session ended long ago.";
        Ended = "ended", "The session was ended on purpose, by either side.";
        Expired = "expired", "The connection ended before the recovery window.";
        Taken = "taken", "Another client claimed the session later.";
        OtherUser = "other_user", "The session belongs to another user, or to a client with other credentials.";
        Unfenced = "unfenced", "The socket was joining a room when its node failed.";
        Lineage = "lineage", "One of the session's rooms has a new epoch, so its history does not continue.";
        NotRetained = "not_retained", "The missed events of a room are no longer retained, or exceed the limit per room.";
        TooMuch = "too_much", "The missed events exceed the limit per session.";
        TooManyRooms = "too_many_rooms", "The session is in too many rooms to be recovered.";
        BadToken = "bad_token", "The client's recovery offset was not issued by this cluster.";
        Unreachable = "unreachable", "The node that holds the record or a room did not reply in time.";
        Unreported = "unreported", "The socket's node and worker were lost together, just after a connect, a join, a leave or a direct event.";
        Busy = "busy", "The socket's node and worker were lost together, while it got more than 50 direct events or 64 KiB a second.";
    }
}

label! {
    /// What a client must have in common with the client of the session that it requests.
    Credential as "credential" {
        User = "user", "The user that the node has authenticated.";
        Auth = "auth", "The `auth` object.";
        Query = "query", "The query of the handshake.";
        Cookie = "cookie", "The cookies, other than those of `socketio.recovery_ignored_cookies`.";
        Authorization = "authorization", "The `Authorization` header.";
    }
}

label! {
    /// The history that was replayed to a client that joined a room.
    Replay as "result" {
        Recovered = "recovered", "All messages after the client's position.";
        Incomplete = "incomplete", "The newest messages, because some after the client's position are no longer retained.";
        Newest = "newest", "The newest messages, because the client sent no position.";
    }
}

label! {
    /// The result of an HTTP API request.
    ApiResult as "result" {
        Answered = "answered", "The request succeeded.";
        Refused = "refused", "The request was refused because of its key, its content or its rate.";
        Failed = "failed", "The cluster failed or timed out.";
    }
}

label! {
    /// The result of reloading a certificate, a key or the configuration.
    ReloadResult as "result" {
        Replaced = "replaced", "The new version is in use.";
        Refused = "refused", "The new version is unusable, and the previous one stays in use.";
    }
}

label! {
    /// A hook that the node calls on the backend.
    Hook as "hook" {
        Connect = "connect", "A client connects to a namespace.";
        Join = "join", "A client requests to join a room.";
        Publish = "publish", "A client requests to publish.";
        Event = "event", "A client sends an event that is not built in.";
        Refresh = "refresh", "A client refreshes its credentials.";
    }
}

label! {
    /// The result of a hook call.
    HookResult as "result" {
        Answered = "answered", "The backend allowed or handled the request.";
        Refused = "refused", "The backend refused the request.";
        Timeout = "timeout", "The backend did not respond in time.";
        Unreachable = "unreachable", "The connection to the backend failed.";
        BadAnswer = "bad_answer", "The response has an unusable status, size or body.";
        Spared = "spared", "The call was not sent, because the circuit breaker is open.";
        Overloaded = "overloaded", "The call was not sent, because too many calls are waiting.";
    }
}

label! {
    /// The type of a webhook event.
    Webhook as "type" {
        Connected = "socket.connected", "A client connected to a namespace or recovered its session there.";
        Disconnected = "socket.disconnected", "A socket disconnected.";
        Occupied = "room.occupied", "A room got its first member in the cluster.";
        Vacated = "room.vacated", "A room lost its last member in the cluster.";
        Joined = "member.joined", "A socket joined a room.";
        Left = "member.left", "A socket left a room.";
        Published = "message.published", "A room has a new message in its history.";
    }
}

label! {
    /// The delivery result of a webhook event.
    WebhookResult as "result" {
        Delivered = "delivered", "The backend accepted the event.";
        Failed = "failed", "A delivery attempt failed and will be retried.";
        Lost = "lost", "The event was dropped because the queue was full.";
    }
}

label! {
    /// Why an event was dropped.
    DropReason as "reason" {
        Volatile = "volatile", "A volatile event was skipped for a client that is behind by half of `limits.queue_bytes`.";
        Unreached = "unreached", "A volatile event was skipped for a node that has no link or no spare space in its lane.";
        SlowConsumer = "slow_consumer", "A connection was closed because it fell behind by more than `limits.queue_bytes`.";
        Mailbox = "mailbox", "The mailbox of a thread is full.";
        Mesh = "mesh", "The lane to a node is full or gone.";
        Store = "store", "The store's queue is full.";
        Duplicate = "duplicate", "The event was a duplicate.";
    }
}

label! {
    /// Why a message between Redis and this cluster was dropped.
    BridgeDrop as "reason" {
        Malformed = "malformed", "From Redis: not a valid adapter, emitter or plain channel message.";
        TooLarge = "too_large", "From Redis: larger than a client may send.";
        Forbidden = "forbidden", "From Redis: a namespace, a name or a command that is not allowed.";
        Refused = "refused", "The room or Redis refused the message.";
        Queue = "queue", "To Redis: the oldest message of a full queue.";
        Unanswered = "unanswered", "To Redis: in flight when the connection broke, and not retried.";
    }
}

label! {
    /// A queue between threads.
    Queue as "queue" {
        Shard = "shard", "To shards.";
        Mesh = "mesh", "To the mesh thread.";
        Store = "store", "To the store thread.";
    }
}
