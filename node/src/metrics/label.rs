//! The words that labels may hold.
//!
//! Invariants: every set is closed; a word never changes once it was released, since dashboards ask for it.

/// A closed set of label values.
pub trait Label: Copy + 'static {
    /// Name of the label.
    const NAME: &'static str;
    /// Every value, in the order of `index`.
    const ALL: &'static [Self];
    /// Position in `ALL`.
    fn index(self) -> usize;
    /// The value as written.
    fn as_str(self) -> &'static str;
}

macro_rules! label {
    ($(#[$meta:meta])* $name:ident as $label:literal { $($variant:ident = $word:literal, $doc:literal;)+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum $name { $(#[doc = $doc] $variant),+ }

        impl $name {
            /// One sentence on what the value means.
            pub fn description(self) -> &'static str {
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

mod cluster;

pub use cluster::{Direction, Lane, LinkState, MemberEvent, MemberState, MeshRefusal, Purpose, SlotRole};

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
    /// Why a connection ended (protocol.md 6).
    CloseReason as "reason" {
        TransportClose = "transport_close", "The client went away.";
        TransportError = "transport_error", "The transport broke or misbehaved.";
        PingTimeout = "ping_timeout", "No pong in time.";
        ParseError = "parse_error", "Something that is not the protocol.";
        ClientClose = "client_close", "The client said so.";
        ServerClose = "server_close", "This node said so.";
        ConnectTimeout = "connect_timeout", "No namespace was joined in time.";
        SlowConsumer = "slow_consumer", "Too much waited for it.";
        Draining = "draining", "This node stops.";
        Rebalanced = "rebalanced", "This node has more than its share.";
        RateLimited = "rate_limited", "Far more than a limit allows.";
        Unauthorized = "unauthorized", "Its token expired or was revoked.";
        Overloaded = "overloaded", "Given up because memory is short.";
    }
}

label! {
    /// Why a request was refused before it became a session (protocol.md 5).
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
        Abandoned = "abandoned", "The candidate closed or misbehaved.";
    }
}

label! {
    /// What a client wanted of a session on another node.
    ForwardKind as "kind" {
        Poll = "poll", "A polling GET.";
        Post = "post", "A polling POST.";
        Upgrade = "upgrade", "A WebSocket.";
    }
}

label! {
    /// What became of a request that was carried to another node.
    ForwardResult as "result" {
        Answered = "answered", "That node answered, whatever it said.";
        Gone = "gone", "That node, or that life of it, is not there: Session ID unknown.";
        Busy = "busy", "Too much is carried there already: 503.";
        Late = "late", "No answer in time: Session ID unknown.";
        Lost = "lost", "The link broke, or that node does not know it: Session ID unknown.";
        Abandoned = "abandoned", "The client left, or its own body was refused.";
    }
}

label! {
    /// Type of a Socket.IO packet (protocol.md 7).
    PacketType as "type" {
        Connect = "connect", "CONNECT.";
        Disconnect = "disconnect", "DISCONNECT.";
        Event = "event", "EVENT and BINARY_EVENT.";
        Ack = "ack", "ACK and BINARY_ACK.";
        Invalid = "invalid", "Anything that closed its connection.";
    }
}

label! {
    /// Type of a Socket.IO packet that this node sends.
    Sent as "type" {
        Connect = "connect", "CONNECT: a client is in.";
        ConnectError = "connect_error", "CONNECT_ERROR: it is not.";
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
        Program = "program", "The program that embeds this node, in nobody's name.";
        Mesh = "mesh", "Another node, because this one owns the room.";
        Redis = "redis", "Somebody behind Redis, over the bridge.";
    }
}

label! {
    /// Why something was refused.
    RejectReason as "reason" {
        Connections = "connections", "`limits.connections` is reached.";
        Memory = "memory", "The process is close to `limits.memory_bytes`.";
        Descriptors = "descriptors", "The process is close to its limit of open files (`ulimit -n`).";
        ConnectBytes = "connect_bytes", "More than `limits.connect_bytes` before a namespace was joined.";
        ConnectTimeout = "connect_timeout", "No namespace was joined within `socketio.connect_timeout`.";
        Attachments = "attachments", "A packet with more than `limits.attachments`.";
        JsonDepth = "json_depth", "A packet nested deeper than `limits.json_depth`.";
        Packets = "packets", "A POST with more than `limits.packets_per_poll`, or with something that a client may not send.";
        SlowConsumer = "slow_consumer", "A client too far behind: `limits.queue_bytes`, `limits.lag_timeout`.";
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
        Overloaded = "overloaded", "An internal queue is full, or the process is close to `limits.memory_bytes`.";
        StorageFull = "storage_full", "The disk or `store.max_bytes` is full.";
        NoQuorum = "no_quorum", "This side of a partition is read-only (`cluster.minority`).";
        Timeout = "timeout", "No answer from the owner in time.";
        Backend = "backend_error", "The hook at `backend.url` failed or exceeded `backend.timeout`.";
        Program = "program", "The embedding program, for reasons of its own.";
        Unhandled = "unhandled_event", "No handler, hook (`backend.hooks`) or relay handles the event.";
        Draining = "draining", "This node stops.";
    }
}

label! {
    /// What became of a token that a client showed.
    TokenResult as "result" {
        Accepted = "accepted", "It names a user.";
        Expired = "expired", "It was good once.";
        Revoked = "revoked", "It would be good, and was revoked.";
        Signature = "signature", "No key that is known here signed it.";
        Invalid = "invalid", "It is malformed, or not for here and now.";
    }
}

label! {
    /// What became of a client that came back with the id of a session.
    RecoveryResult as "result" {
        Recovered = "recovered", "It has its session, and everything that it missed.";
        Unknown = "unknown", "No record: its copies died, or the session is long over.";
        Ended = "ended", "The session was ended on purpose, by either side.";
        Expired = "expired", "Its connection ended longer ago than the window.";
        Taken = "taken", "Another client claimed the session later.";
        OtherUser = "other_user", "The session is another user's.";
        Unfenced = "unfenced", "It was on the way into a room when its node died.";
        Lineage = "lineage", "The history of one of its rooms does not go on from where it was.";
        NotRetained = "not_retained", "What it missed in one of its rooms is not retained any more, or more than a room tells at once.";
        TooMuch = "too_much", "It missed more than a session is given.";
        TooManyRooms = "too_many_rooms", "It is in more rooms than a session can come back to.";
        BadToken = "bad_token", "Its offset is none that this cluster gave out.";
        Unreachable = "unreachable", "Whoever holds the record or a room did not answer in time.";
    }
}

label! {
    /// What a client that joined a room was given of what was said before.
    Replay as "result" {
        Recovered = "recovered", "All that came after the position that it showed.";
        Incomplete = "incomplete", "The newest, since something after its position is not there any more.";
        Newest = "newest", "The newest: it showed no position.";
    }
}

label! {
    /// What became of a call of the HTTP API.
    ApiResult as "result" {
        Answered = "answered", "It had its effect.";
        Refused = "refused", "The caller has to change something: the key, the call, or its rate.";
        Failed = "failed", "The cluster could not, or not in time.";
    }
}

label! {
    /// What became of a changed certificate or key.
    ReloadResult as "result" {
        Replaced = "replaced", "New handshakes use it.";
        Refused = "refused", "It cannot serve; the old one goes on.";
    }
}

label! {
    /// What the application behind the gateway is asked about.
    Hook as "hook" {
        Connect = "connect", "A client wants to enter a namespace.";
        Join = "join", "A client wants to join a room.";
        Publish = "publish", "A client wants to publish.";
        Event = "event", "An event that is not built in.";
        Refresh = "refresh", "A client shows that it still is who it was.";
    }
}

label! {
    /// What came of a question to it.
    HookResult as "result" {
        Answered = "answered", "It said yes, or did what there was to do.";
        Refused = "refused", "It said no.";
        Timeout = "timeout", "No answer in time.";
        Unreachable = "unreachable", "No connection.";
        BadAnswer = "bad_answer", "An answer that cannot be used: its status, its size, its words.";
        Spared = "spared", "Not asked, since it did not answer others.";
        Overloaded = "overloaded", "Not asked, since too much waits for it.";
    }
}

label! {
    /// What the application is told of.
    Webhook as "type" {
        Connected = "socket.connected", "A client entered a namespace, or came back to its session there.";
        Disconnected = "socket.disconnected", "It is gone.";
        Occupied = "room.occupied", "Somebody is in a room where nobody was, on any node.";
        Vacated = "room.vacated", "Nobody is in it any more.";
        Joined = "member.joined", "A socket is in a room.";
        Left = "member.left", "It is not any more.";
        Published = "message.published", "A room has a new message in its history.";
    }
}

label! {
    /// What became of an event that the application is told of.
    WebhookResult as "result" {
        Delivered = "delivered", "The application has it.";
        Failed = "failed", "An attempt that was in vain; there will be another.";
        Lost = "lost", "There was no room for it.";
    }
}

label! {
    /// Why an event was given up.
    DropReason as "reason" {
        Volatile = "volatile", "A volatile event was skipped for a client that is behind by half of `limits.queue_bytes`.";
        Unreached = "unreached", "A volatile event for a node to which there is no link, or no room to spare in its lane.";
        SlowConsumer = "slow_consumer", "A connection was closed because it fell behind by more than `limits.queue_bytes`.";
        Mailbox = "mailbox", "The mailbox of a thread is full.";
        Mesh = "mesh", "The lane to a node is full or gone.";
        Store = "store", "The store's queue is full.";
        Duplicate = "duplicate", "Seen before.";
    }
}

label! {
    /// Why a message between Redis and this cluster was given up.
    BridgeDrop as "reason" {
        Malformed = "malformed", "From Redis: nothing that servers, emitters or plain channels say.";
        TooLarge = "too_large", "From Redis: larger than a client may send.";
        Forbidden = "forbidden", "From Redis: a namespace, a name or a command that is not allowed.";
        Refused = "refused", "Its room did not take it, or Redis did not.";
        Queue = "queue", "To Redis: the oldest of too much that waited.";
        Unanswered = "unanswered", "To Redis: sent when the connection broke, and not again.";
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
