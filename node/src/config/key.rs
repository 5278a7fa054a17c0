//! The tables of configuration keys: each key's path, description, setter and getter.
//!
//! To add a key, add a field with its default to its section, and one line to [`KEYS`]. Add its bounds, if any, to
//! the checks. Then run `starling config init > node/starling.toml`. Parsing, `config show`, the example file and the
//! environment variable derive from that line.
//!
//! Invariants:
//! - Keys are sorted by section, in the order of the example file. Paths are unique.
//! - A field without a line here cannot be configured, and a line without a field does not compile.
//! - A repeated table (`[[namespace]]`) is a key whose rows have their own keys. It can be set only in TOML, and
//!   comes last in its table.
//! - Keys hold the paths of secret files, never secrets, so printing a configuration cannot reveal one.

#[macro_use]
mod macros;
mod notes;

pub(super) use self::notes::{Diagnostics, Entry};
use super::bridge::Channel;
use super::namespace::{Namespace, RoomRule};
use super::value::Setting;
use super::{ApiKey, NodeConfig, TlsFiles};

/// The definition of one configuration key. `V` is the struct in which the key's value is stored.
pub(crate) struct Key<V: 'static = NodeConfig> {
    /// Dotted path, for example `store.history.size`.
    pub(crate) path: &'static str,
    /// The description for the example file and `config env`. Lines are separated by `\n`.
    pub(super) doc: &'static str,
    /// Whether the key is a repeated table instead of a value.
    pub(super) repeats: bool,
    pub(super) set: fn(&mut V, &Entry, &mut Diagnostics),
    pub(super) show: fn(&V) -> Rendered,
}

/// The value of a key, rendered as text.
#[derive(Clone, Debug)]
pub(super) enum Rendered {
    /// The value as a TOML literal; `""` for an optional value that is not set.
    Value(String),
    /// The rows of a repeated table.
    Rows(Vec<Vec<Line>>),
}

/// A key with its rendered value.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) path: &'static str,
    pub(super) doc: &'static str,
    pub(super) shown: Rendered,
}

/// A row of a repeated table.
pub(super) trait Row: Default + 'static {
    /// The keys of a row. A repeated table comes last.
    const KEYS: &'static [Key<Self>];
}

impl Row for ApiKey {
    const KEYS: &'static [Key<ApiKey>] = API_KEY_KEYS;
}

impl Row for TlsFiles {
    const KEYS: &'static [Key<TlsFiles>] = CERTIFICATE_KEYS;
}

impl Row for Namespace {
    const KEYS: &'static [Key<Namespace>] = NAMESPACE_KEYS;
}

impl Row for Channel {
    const KEYS: &'static [Key<Channel>] = CHANNEL_KEYS;
}

impl Row for RoomRule {
    const KEYS: &'static [Key<RoomRule>] = ROOM_KEYS;
}

impl<V> Key<V> {
    /// The environment variable that sets this key.
    pub(super) fn variable(&self) -> String {
        format!("STARLING_{}", self.path.replace('.', "__").to_uppercase())
    }
}

/// Renders every key of `target`.
pub(super) fn lines<T>(keys: &'static [Key<T>], target: &T) -> Vec<Line> {
    keys.iter().map(|key| Line { path: key.path, doc: key.doc, shown: (key.show)(target) }).collect()
}

fn show_value(value: &impl Setting) -> Rendered {
    Rendered::Value(value.literal())
}

fn show_rows<R: Row>(rows: &[R]) -> Rendered {
    Rendered::Rows(rows.iter().map(|row| lines(R::KEYS, row)).collect())
}

pub(super) fn find<T>(keys: &'static [Key<T>], path: &str) -> Option<&'static Key<T>> {
    keys.iter().find(|key| key.path == path)
}

/// Whether `path` is a section, or a table inside one, that holds keys.
pub(super) fn is_section<T>(keys: &[Key<T>], path: &str) -> bool {
    keys.iter().any(|key| key.path.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
}

/// Names that other programs use for some keys. They are suggested in errors, but not accepted.
pub(super) const OTHER_NAMES: [(&str, &str); 5] = [
    ("log.level", "log.filter"),
    ("server.host", "server.listen"),
    ("server.port", "server.listen"),
    ("server.cors", "server.allowed_origins"),
    ("socketio.maxhttpbuffersize", "socketio.max_payload"),
];

/// Suggests the key that an unknown path probably means, in its shortest unambiguous form.
pub(super) fn suggestion<T>(keys: &[Key<T>], unknown: &str) -> Option<String> {
    let unknown = unknown.to_lowercase().replace('-', "_");
    let renamed =
        OTHER_NAMES.iter().find(|(other, path)| *other == unknown && keys.iter().any(|key| key.path == *path));
    if let Some((_, path)) = renamed {
        return Some((*path).to_owned());
    }
    let (parent, name) = unknown.rsplit_once('.').unwrap_or(("", &unknown));
    let prefix = if parent.is_empty() { String::new() } else { format!("{parent}.") };
    let neighbours = keys.iter().filter_map(|key| key.path.strip_prefix(&prefix)?.split('.').next());
    let elsewhere = || keys.iter().find(|key| key.path.ends_with(&format!(".{name}"))).map(|key| key.path);
    nearest(name, neighbours).or_else(elsewhere).map(str::to_owned)
}

/// The candidate that is most similar to `name`, if any is similar enough.
pub(crate) fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let scored = candidates.map(|candidate| (strsim::jaro_winkler(name, candidate), candidate));
    let (score, nearest) = scored.max_by(|(a, _), (b, _)| a.total_cmp(b))?;
    (score >= SIMILAR).then_some(nearest)
}

/// Below this Jaro–Winkler similarity a suggestion confuses more than it helps.
const SIMILAR: f64 = 0.85;

keys! {
    /// Every key of this version.
    pub(crate) KEYS: NodeConfig {
        server.listen: "Address of the client port. A non-loopback address requires an explicit [auth].";
        server.admin_listen: "Address of the admin port: probes, metrics and the HTTP API. On a non-loopback address the API requires \
             a key\n(admin.keys).";
        server.demo: "Serve the demo chat page at `/`. Default: true only on loopback, without a configuration file or workers.";
        server.health_path: "Path on the client port that responds like /readyz, such as \"/healthz\", for platforms that probe only that port.";
        server.liveness_path: "Path on the client port that responds like /livez. Unlike `health_path`, it does not depend on the application.";
        server.allowed_origins: "Origins of other sites and apps that may connect: \"https://chat.example.com\", \"https://*.example.com\",\n\"capacitor://localhost\", or \"*\" for all. Pages of the same host and clients without Origin may always connect.";
        server.trusted_proxies: "Networks of proxies whose X-Forwarded-For, -Proto and -Host headers are trusted, such as \
             \"10.0.0.0/8\".\nThese headers are ignored from all other addresses.";
        server.proxy_protocol: "Connections from `trusted_proxies` begin with a PROXY protocol header (version 1 or 2) with the \
             client's address,\nas layer 4 load balancers send it. The header is refused from all other addresses.";
        server.shards: "Threads that serve clients, 1-64. Default: one per core; under `start` at most 8 or `--workers`.";
        server.pack_shards: "Under `starling start` with one process, a shard gets clients only when the previous ones have about \
             1,000 each.\nThat saves CPU time. Turn it off if fewer clients keep one shard busy.";
        server.tls.cert: "PEM file with the certificate chain of the client port, which then accepts only TLS.\nA changed file is \
             reloaded within seconds; open connections are not affected.";
        server.tls.key: "PEM file with the private key of the certificate.";
        server.admin_tls.cert: "PEM file with the certificate chain of the admin port, which then accepts both TLS and plain HTTP.";
        server.admin_tls.key: "PEM file with the private key of that certificate.";
        server.admin_url: "URL at which workers reach this node's admin port, such as that of a TLS proxy for this node alone.\n\
            Workers whose own URL has another scheme use the address of `admin_listen`.";
        server.upstream: "URL of your application, such as \"http://127.0.0.1:8080\". The client port forwards to it every request\n\
            that it does not serve itself.";
        server.upstream_wait: "How long a request waits while server.upstream is unreachable, or while no worker serves HTTP.";
        server.upstream_pool: "Clients share connections to the application, which must then keep no user on a connection.\n\
            Otherwise each client's connection gets its own.";

        admin.ui: "Serve the Socket.IO Admin UI on the client port, in the namespace \"/admin\". Sign in with a key of \
             admin.keys.";
        admin.open: "Under `starling start`, every local user may call the API without a key, as under `serve`.\n\
            It applies only if the admin port is on loopback, and admin.keys is empty.";

        socketio.path: "Path of the Socket.IO endpoint; begins with a slash. It is served with and without the last slash.";
        socketio.ping_interval: "Time between a pong and the next ping.";
        socketio.ping_timeout: "How long to wait for a pong before the connection is closed.";
        socketio.upgrade_timeout: "How long a WebSocket upgrade may take before it is abandoned.";
        socketio.connect_timeout: "How long a connection may stay open without joining a namespace.";
        socketio.max_payload: "Largest message, including all attachments.";
        socketio.transports: "Transports that are offered: \"polling\", \"websocket\" or both.";
        socketio.allow_eio3: "Also serve Socket.IO 1 and 2 clients (Engine.IO v3), including JSONP polling.";
        socketio.recovery_ignored_cookies: "Cookies that may change without keeping a client from recovering its session, as patterns.\n\
            The default has those of common analytics services and load balancers. Give every node the same setting.";
        socketio.builtin_prefix: "Prefix of the built-in events join, leave, publish and history.";
        socketio.serve_client: "Serve the stock client bundle below `path`.";

        compression.enabled: "Compress messages for clients that support it.";
        compression.threshold: "Smaller messages are sent uncompressed.";

        cluster.node: "Name of this node, unique in the cluster. Default: the host name.";
        cluster.ordinal: "Number of this node, unique in the cluster. Default: a trailing `-N` of the name, or under `start` a drawn one.";
        cluster.mesh_listen: "UDP address for traffic between nodes.";
        cluster.worker_listen: "TCP address for other instances' processes and for emitters. It needs STARLING_SECRET.\n\
            Default: the port after that of `mesh_listen`.";
        cluster.advertise: "IP address at which other nodes reach this node, if it differs from `mesh_listen`. The port is optional.";
        cluster.seeds: "Nodes to join, as HOST:PORT. Host names are resolved again periodically.";
        cluster.expected_nodes: "Smallest number of nodes with which the cluster is meant to run. A starting node serves no client\n\
            until it reaches a majority of the cluster, or a node that already serves. 0: it serves alone after 10 s.";
        cluster.zone: "Failure zone of this node, such as \"eu-west-1a\". While every node has one, the owner, replica and\n\
            witness of a room are in different zones, if there are enough.";
        cluster.key_file: "File with the key that all nodes share, at least 32 bytes. Without it the node runs alone.\nA file with \
             the same name plus `.previous` holds a second accepted key, for rotation.";
        cluster.presence_ghost: "How long the room members of an unreachable node stay listed. A shorter partition does not affect \
             presence.";
        cluster.minority: "How the minority side of a partition handles publishes: \"serve\" accepts them, and the histories are \
             merged\nafterwards; \"read_only\" refuses them with `no_quorum`. Use the same value on all nodes.";
        cluster.move_sessions: "Whether a new session moves to the node that receives its WebSocket, which runs the application's\n\
            guards a second time: \"auto\", \"always\" (also with `allowRequest`, a possible one-time ticket or sticky polls) or \"never\".";
        cluster.move_ignored_properties: "Properties of a request that may differ between two instances without keeping a session\n\
            from moving, such as a request id. `starling status` shows their names. Never list one that identifies the user.";
        cluster.balance: "When clients move to other nodes without a command: \"never\"; \"backlog\" (the default of `starling start`),\n\
            if a process's backlog grows beyond the ping timeout, or at a high queueing delay within two minutes of a scale-out;\n\
            or \"even\", also at that delay at any time, and when new nodes have left the connections uneven.";

        store.kind: "Where recent history is stored: \"sled\" (on disk) or \"memory\" (lost on restart).";
        store.dir: "Directory of the embedded store.";
        store.max_bytes: "Maximum size of the store's files, most of which is history. The oldest history is evicted first.\nA \
             store in memory is limited to a quarter of `limits.memory_bytes`.";
        store.sync_namespaces: "Namespaces whose stored messages are acknowledged only after a sync to disk, such as\n\
            \"/orders\", or \"/*\" for all. A power cut then loses none of them. Use the same value on all nodes.";
        store.history.size: "Maximum number of messages retained per room.";
        store.history.ttl: "Maximum age of retained messages.";

        auth.anonymous: "Allow clients without a token. Default: true unless auth.jwt is configured.\nA public address requires \
             setting either this key or auth.jwt.";
        auth.cookie: "Name of a cookie that may carry the token. `auth: {token}` and `Authorization: Bearer` are always \
             accepted.";
        auth.query: "Name of a query parameter that may carry the token, such as \"token\". Proxies often write URLs to their logs.";
        auth.jwt.algorithm: "Signature algorithm of tokens (JWT), regardless of their header: \"HS256\", \"HS384\", \"HS512\", \
             \"RS256\", \"ES256\"\nor \"EdDSA\".";
        auth.jwt.key_file: "File with the secret (HS…, at least 32 bytes) or the public keys (PEM) that verify tokens. A file with \
             the same\nname plus `.previous` holds further accepted keys. Changed files are reloaded within seconds.";
        auth.jwt.jwks: "A JSON Web Key Set instead of key_file: a file, or the issuer's URL. A token that names its key \
             (`kid`)\nis verified with that key only.";
        auth.jwt.audience: "The audience (`aud`) that tokens must name, or a list of which they must name one. If unset, a token with `aud` is refused.";
        auth.jwt.issuer: "The issuer (`iss`) that tokens must name.";
        auth.jwt.user_claim: "The claim that holds the user's name.";
        auth.jwt.max_lifetime: "Longest accepted token lifetime. Revocations are retained for the same time.";

        backend.url: "URL to which hook calls are posted, such as \"https://app.example.com/hooks\". It must reply with a 2xx \
             status.";
        backend.secret_file: "File with the secret that signs calls, at least 32 bytes. During a rotation, calls are also signed with \
             the\nsecret in a file with the same name plus `.previous`.";
        backend.ca_file: "PEM file with the certificate authorities to trust for the backend.\nDefault: the system's, or the \
             built-in Mozilla list if the system has none.";
        backend.hooks: "Hooks to call: \"connect\", \"join\", \"publish\", \"event\" (every event that is not built in), \
             \"refresh\".\nIf the backend does not reply, the action is refused.";
        backend.headers: "Headers of a connection's first request that are passed to the connect hook, such as \"cookie\".";
        backend.timeout: "Timeout of a call to the backend.";
        backend.concurrency: "Maximum calls in flight. Further calls wait, within their timeout.";
        backend.webhooks.url: "URL to which webhook events are posted, signed like hook calls. It must reply with a 2xx status.";
        backend.webhooks.events: "Events to send: \"socket.connected\", \"socket.disconnected\", \"room.occupied\", \"room.vacated\", \
             \"member.joined\",\n\"member.left\", \"message.published\".";

        limits.connections: "Maximum open connections on this node.";
        limits.per_ip: "Maximum sessions per client address (IPv6: per /64), and as many sockets beyond those that its sessions \
             need.\n0 means no limit, the default without a configuration file. Behind a proxy, set \
             server.trusted_proxies,\nor all clients share one address.";
        limits.per_ip_rate: "New sessions per second per client address, with a burst of five seconds' worth. Requests of an open \
             session\ndo not count. 0 means no limit.";
        limits.failed_auth_per_minute: "Failed authentications per minute from one address before it is blocked for a minute. One credential \
             counts\nat most five times. 0 means no limit.";
        limits.messages_per_second: "Messages per second per connection, with a burst of two seconds' worth. Further messages are delayed, \
             and a backlog\nof thirty seconds' worth closes the connection. 0 means no limit.";
        limits.bytes_per_second: "Message bytes per second per connection; further messages are delayed. The default is at \
             least\nsocketio.max_payload. \"0B\" means no limit.";
        limits.joins_per_second: "Room joins per second per connection, after a burst of rooms_per_socket. Further joins are delayed.\n0 \
             means no limit.";
        limits.rooms_per_socket: "Maximum rooms per socket.";
        limits.namespaces: "Maximum namespaces per connection.";
        limits.name_bytes: "Longest room, event or namespace name in bytes.";
        limits.attachments: "Maximum binary attachments per message.";
        limits.json_depth: "Maximum nesting depth of arrays and objects in a message.";
        limits.packets_per_poll: "Maximum packets in one polling request. Stock clients split requests by size only, so a low \
             value\ndisconnects busy clients.";
        limits.connect_bytes: "Maximum bytes that a connection may send before it has joined a namespace.";
        limits.fragments: "Maximum WebSocket frames per message, plus one for every 4 KiB.";
        limits.assembly_timeout: "How long an incomplete message, or one whose attachments are missing, may make no progress.";
        limits.queue_bytes: "Bytes that may be queued for one connection. Beyond this it must catch up, or is closed as a slow \
             consumer.";
        limits.lag_timeout: "How long a connection may read none of its queued data before it is closed as a slow consumer.";
        limits.headers: "Maximum number of headers in an HTTP request.";
        limits.header_bytes: "Maximum size of the headers of an HTTP request.";
        limits.header_timeout: "Timeout for receiving the headers of an HTTP request.";
        limits.body_timeout: "How long the body of a request may pause.";
        limits.keep_alive: "How long an idle HTTP connection from one of server.trusted_proxies stays open. Keep it above the proxy's own idle timeout.";
        limits.tls_timeout: "How long a TLS handshake may take.";
        limits.memory_bytes: "Memory limit for load shedding. Near it the node sheds, in this order: new connections, idle polling \
             sessions,\nslow consumers, volatile messages, all publishes. Default: that of the cgroup or machine. \
             \"0B\" means no limit.";

        bridge.redis.url: "URL of the Redis server, such as \"redis://10.0.0.5:6379\", or \"rediss://\" for TLS; a user name goes \
             before an @.\nWithout it there is no bridge. Nothing else needs Redis.";
        bridge.redis.password_file: "File with the password.";
        bridge.redis.ca_file: "PEM file with the certificate authorities to trust for a \"rediss\" URL.\nDefault: the system's, or the \
             built-in Mozilla list if the system has none.";
        bridge.redis.prefix: "Channel prefix of the Socket.IO servers and emitters: their `key` option.";
        bridge.redis.mode: "\"in\": messages from Redis reach clients here. \"out\": messages from clients are published to \
             Redis.\n\"both\": servers with the Redis adapter and this cluster act as one system.";
        bridge.redis.namespaces: "Namespaces that are bridged. Empty: all that exist.";
        bridge.redis.python_channels: "Channels of python-socketio's RedisManager that are bridged in worker mode.";
        bridge.redis.commands: "Commands that Redis publishers may run on clients, in addition to emitting: \"join\", \"leave\", \
             \"disconnect\".";

        drain.delay: "Time between failing the readiness probe and refusing or disconnecting the first client, so that load \
             balancers\ncan notice.";
        drain.window: "The longest time over which connections are closed during a graceful shutdown.\nOne second without a \
             configuration file.";
        drain.handover: "How long the handover of slots may make no progress before the node stops waiting for it.";
        drain.grace: "How long the supervisor waits before it kills a stopping node; it must cover the whole shutdown. The \
             handover may\ncontinue until shortly before this time, and the node then exits with an error. \"0s\" \
             means unknown.";
        drain.linger: "How long the old processes of `starling start` may keep their clients after a reload or SIGTERM. \
             It needs\nworkers.route_by. The shutdown, and so drain.grace, begins afterwards.";

        log.format: "Format of the log on standard error: \"text\" or \"json\".";
        log.filter: "Level, or directives such as \"info,mesh=debug\".";

        workers.enabled: "Every client connection belongs to a worker: an application process that links to the\n\
            admin port and decides about namespaces, rooms and events. No [[namespace]] is needed, and the built-in\n\
            events are off.";
        workers.history: "Rooms whose broadcasts get one order across all workers and a history, as patterns such as\n\
            \"chat:*\". store.history sets how much they keep.";
        workers.timeout: "How long a worker may send nothing, not even its pings, before the node ends its link. Its own application\n\
            also gets the time of its heartbeat, unless this key is set.";
        workers.resume_timeout: "How long a node holds the connections of a worker with `resume` while no worker can take them.";
        workers.recovery_window: "The upper limit for the maxDisconnectionDuration of the workers' connection state recovery.";
        workers.offline_after: "How long a user must have had no socket before a worker gets the event `offline`.";
        workers.route_by: "Rules such as \"event:join[0].game\" find a room's name, whose clients then share a worker.\n\
            The empty list states that sockets share no state. Give every node the same setting.";
        workers.serve_http: "Forward the requests that the client port does not serve to the HTTP ports of the ready workers,\n\
            instead of server.upstream.";
        workers.client_buffer: "The most output that may wait for a worker's client.";
        workers.connect_rate: "The most new clients that this node passes to the workers in a second. The others wait. 0 means no limit.";
        workers.links: "How the processes of an instance reach the other nodes: quic or tcp. auto is quic under `starling start`.";

        replay.events: "Names of events whose broadcasts are stored, and sent to a worker's socket when it joins their room.\n\
            Give every node the same setting.";
        replay.retain: "Names of events of which each room keeps the newest, and sends it at every join and reconnect.\n\
            replay.ttl and replay.rooms apply. Give every node the same setting.";
        replay.last: "The most old events that a socket receives for one room.";
        replay.ttl: "How long an event is replayed.";
        replay.hold: "How long a live event waits for the running handlers of a socket that has joined a room with old\n\
            events. The socket then gets no replay. At most 5s.";
        replay.rooms: "Limits the replay to these rooms, as patterns such as \"chat:*\". Without any, it applies to all\n\
            rooms, and to broadcasts to a whole namespace.";
    [[server.certificates]]: "A further certificate of the client port, for clients that request one of its names (SNI).\n\
         All others get that of server.tls. Repeat the table for more.";
    [[admin.keys]]: "A key of the HTTP API. Repeat the table for more keys, or to rotate one. Without any, `serve` has the API\non \
         loopback only and needs no key, and `start` generates a key for its commands.";
    [[bridge.redis.channels]]: "A Redis channel of plain messages `{\"channel\", \"event\", \"data\"}`: the room `channel` receives `event` \
         with `data`.\nRepeat the table for more channels. The bridge then reads no channel of Socket.IO, unless you also set\n\
         prefix, mode, namespaces, python_channels or commands.";
    [[namespace in namespaces]]: "A namespace that clients may use. Repeat the table for more. Except in development mode (no file, loopback \
         address),\nonly the listed namespaces exist, and they allow only what is set here. Access levels: \
         \"nobody\",\n\"anonymous\" (every client), \"authenticated\", \"member\" (of the room).";
    }
}

keys! {
    /// Every key of a `[[server.certificates]]`.
    CERTIFICATE_KEYS: TlsFiles {
        cert: "PEM file with the certificate chain.";
        key: "PEM file with its private key.";
    }
}

keys! {
    /// Every key of a `[[bridge.redis.channels]]`.
    CHANNEL_KEYS: Channel {
        name: "Name of the channel in Redis.";
        namespace: "Namespace of the rooms that the messages name.";
    }
}

keys! {
    /// Every key of an `[[admin.keys]]`.
    API_KEY_KEYS: ApiKey {
        role: "Permissions of the key: \"read\" (queries), \"publish\" (also publish and emit), \"admin\"\n\
            (everything), or \"worker\" (a worker link and nothing else).";
        key_file: "File with the key: one line of at least 32 characters. A changed file is reloaded within seconds.";
    }
}

keys! {
    /// Every key of a `[[namespace]]`.
    NAMESPACE_KEYS: Namespace {
        name: "Name, beginning with a slash. \"/\" is the default namespace of clients. `*` matches any text, as in \
             \"/tenant-*\".";
        max_names: "For a name with `*`: how many matching namespaces may have clients on one node at a time.";
        class: "\"ordered\": one order per room, with history. \"ephemeral\": delivered to current members and not \
             stored.";
        presence: "Enable presence: members can be listed and are announced to each other.";
        history.size: "Maximum number of messages retained per room. Default: store.history.size.";
        history.ttl: "Maximum age of retained messages. Default: store.history.ttl.";
        allow_join: "Who may join rooms.";
        allow_publish: "Who may publish to a room.";
        allow_history: "Who may read the history of a room.";
        allow_presence: "Who may list the members of a room.";
        allow_broadcast: "Who may publish to the whole namespace.";
        relay: "How to relay an event that has no handler: \"off\", or \"sender_rooms\" to send it to the sender's \
             rooms.";
        recovery: "Connection state recovery, which restores a client's id, rooms and missed events: false, true (for \
             clients\nthat connect with `auth: {recovery: true}`), or \"always\".";
        recovery_window: "How long after a disconnect a session can be recovered. Messages are retained for at least this long.";

        [[rooms]]: "Overrides for some rooms of the namespace above. Repeat the table for more. Omitted keys inherit from \
             the namespace.";
    }
}

keys! {
    /// Every key of a `[[namespace.rooms]]`.
    ROOM_KEYS: RoomRule {
        pattern: "Pattern of room names: `*` matches any text, and `{user}` the name of the requesting user.";
        allow_join: "Who may join these rooms.";
        allow_publish: "Who may publish to these rooms.";
        allow_history: "Who may read the history of these rooms.";
        allow_presence: "Who may list the members of these rooms.";
        history.size: "Maximum number of messages retained in each of these rooms.";
        history.ttl: "Maximum age of retained messages.";
    }
}
