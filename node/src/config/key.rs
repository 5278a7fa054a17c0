//! The tables of keys: each key with its path, its meaning, and how to set and show it.
//!
//! To add a key: a field in the tree (`config.rs`) with its default (`settle.rs`), and one line in [`KEYS`]. Its bounds, if
//! it has any, are one line in `check.rs`; then `starling config init > node/starling.toml`. Parsing, `config show`, the
//! example and the environment variable follow from the line.
//!
//! Invariants: sorted by section in the order of the example file; paths are unique; a field of `Config` without a line
//! here cannot be configured, and a line without a field does not compile. A table that repeats (`[[namespace]]`) is a key
//! whose rows have keys of their own; it is written in the file only and ends its table. Secrets are never values, only
//! paths of files, so nothing that is shown can hold one.

mod notes;

pub(super) use self::notes::{Entry, Notes};
use super::Config;
use super::admin::ApiKey;
use super::auth::Audiences;
use super::bridge::Channel;
use super::namespace::{Namespace, RoomRule};
use super::value::Setting;

/// One key of a table that is read into a `T`.
pub struct Key<T: 'static = Config> {
    /// Dotted path, for example `store.history.size`.
    pub path: &'static str,
    /// What it means, for the example file and `config env`; lines are parted by `\n`.
    pub doc: &'static str,
    /// A repeated table, not a value.
    pub repeats: bool,
    pub(super) set: fn(&mut T, &Entry, &mut Notes),
    pub(super) show: fn(&T) -> Shown,
}

/// What a key holds, as text.
#[derive(Clone, Debug)]
pub(super) enum Shown {
    /// A TOML literal; two quotes for an optional value that is not set.
    Value(String),
    /// The rows of a repeated table.
    Rows(Vec<Vec<Line>>),
}

/// A key and what it holds.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) path: &'static str,
    pub(super) doc: &'static str,
    pub(super) shown: Shown,
}

/// A row of a repeated table.
pub(super) trait Row: Default + 'static {
    /// The keys of a row; a repeated one is the last.
    const KEYS: &'static [Key<Self>];
}

impl Row for ApiKey {
    const KEYS: &'static [Key<ApiKey>] = API_KEY_KEYS;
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

impl<T> Key<T> {
    /// The environment variable that sets this key.
    pub fn variable(&self) -> String {
        format!("STARLING_{}", self.path.replace('.', "__").to_uppercase())
    }
}

/// Everything that `target` holds.
pub(super) fn lines<T>(keys: &'static [Key<T>], target: &T) -> Vec<Line> {
    keys.iter().map(|key| Line { path: key.path, doc: key.doc, shown: (key.show)(target) }).collect()
}

fn show_rows<R: Row>(rows: &[R]) -> Shown {
    Shown::Rows(rows.iter().map(|row| lines(R::KEYS, row)).collect())
}

/// Finds a key by its path.
pub(super) fn find<T>(keys: &'static [Key<T>], path: &str) -> Option<&'static Key<T>> {
    keys.iter().find(|key| key.path == path)
}

/// Whether `path` is a section, or a table inside one, that holds keys.
pub(super) fn is_section<T>(keys: &[Key<T>], path: &str) -> bool {
    keys.iter().any(|key| key.path.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
}

/// What other programs call some of our keys. These names are suggested, not accepted.
pub(super) const OTHER_NAMES: [(&str, &str); 5] = [
    ("log.level", "log.filter"),
    ("server.host", "server.listen"),
    ("server.port", "server.listen"),
    ("server.cors", "server.allowed_origins"),
    ("socketio.maxhttpbuffersize", "socketio.max_payload"),
];

/// A path that an unknown one was probably meant to be, as short as it is clear.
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

/// Which of the candidates was probably meant by `name`.
pub(crate) fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let scored = candidates.map(|candidate| (strsim::jaro_winkler(name, candidate), candidate));
    let (score, nearest) = scored.max_by(|(a, _), (b, _)| a.total_cmp(b))?;
    (score >= SIMILAR).then_some(nearest)
}

/// Below this Jaro–Winkler similarity a suggestion confuses more than it helps.
const SIMILAR: f64 = 0.85;

/// The `set` and `show` of a key. With `via`, the value has a type of its own, which maps it to several fields.
macro_rules! access {
    (set $($field:ident).+) => { |target, entry, notes| notes.set(&mut target.$($field).+, entry) };
    (show $($field:ident).+) => { |target| Shown::Value(target.$($field).+.literal()) };
    (set $($field:ident).+, $via:ident) => {
        |target, entry, notes| {
            let mut value = $via::of(target);
            notes.set(&mut value, entry);
            value.store(target);
        }
    };
    (show $($field:ident).+, $via:ident) => { |target| Shown::Value($via::of(target).literal()) };
}

macro_rules! keys {
    ($(#[$meta:meta])* $visibility:vis $table:ident: $target:ty {
        $($first:ident $(. $field:ident)* $(via $via:ident)? : $doc:literal;)*
        $([[$rows:ident $(. $rows_field:ident)* as $name:literal]]: $rows_doc:literal;)*
    }) => {
        $(#[$meta])*
        $visibility const $table: &[Key<$target>] = &[
            $(Key {
                path: concat!(stringify!($first) $(, ".", stringify!($field))*),
                doc: $doc,
                repeats: false,
                set: access!(set $first $(.$field)* $(, $via)?),
                show: access!(show $first $(.$field)* $(, $via)?),
            },)*
            $(Key {
                path: $name,
                doc: $rows_doc,
                repeats: true,
                set: |target, entry, notes| notes.set_rows(&mut target.$rows $(.$rows_field)*, entry),
                show: |target| show_rows(&target.$rows $(.$rows_field)*),
            },)*
        ];
    };
}

keys! {
    /// Every key of this version.
    pub KEYS: Config {
        server.listen: "Address of the client port. A non-loopback address demands an explicit [auth].";
        server.admin_listen: "Address of the admin port: probes, metrics, HTTP API. Beyond loopback the API answers only with a key\n(admin.keys).";
        server.demo: "Demo chat page on `/`. True only without a configuration file, on loopback.";
        server.health_path: "Path on the client port that responds like /readyz, such as \"/healthz\", for platforms that probe only that port.";
        server.allowed_origins: "Origins of other sites and apps that may connect: \"https://chat.example.com\", \"https://*.example.com\",\n\"capacitor://localhost\", or \"*\" for all. Pages of the same host and clients without Origin may always connect.";
        server.trusted_proxies: "Networks of proxies whose X-Forwarded-For, -Proto and -Host are believed, as \"10.0.0.0/8\".\nOf everybody else they are ignored: the client is who connects.";
        server.proxy_protocol: "Connections from `trusted_proxies` begin with a PROXY protocol header (version 1 or 2) that names the client: what\nbalancers send that only pass bytes on. Of everybody else such a header is refused.";
        server.shards: "Threads that serve clients, 1-64. Default: one per core.";
        server.tls.cert: "PEM file with the certificate chain of the client port, which then speaks TLS only.\nA changed file is taken over within seconds; open connections stay.";
        server.tls.key: "PEM file with the private key of the certificate.";

        admin.ui: "Serve the Socket.IO Admin UI on the client port, in the namespace \"/admin\", to those who sign in with a key of admin.keys.";

        socketio.path: "Path of the Socket.IO endpoint; begins with a slash. It is served with and without the last slash.";
        socketio.ping_interval: "Time between a pong and the next ping.";
        socketio.ping_timeout: "How long a pong may take before the connection counts as dead.";
        socketio.upgrade_timeout: "How long a WebSocket may probe before the upgrade is given up.";
        socketio.connect_timeout: "How long a connection may live without joining a namespace.";
        socketio.max_payload: "Largest message, all attachments counted.";
        socketio.transports: "Transports that are offered: \"polling\", \"websocket\" or both.";
        socketio.allow_eio3: "Serve clients of Socket.IO 1 and 2 (Engine.IO v3) too, JSONP polling among them.";
        socketio.builtin_prefix: "Prefix of the built-in events join, leave, publish and history.";
        socketio.serve_client: "Serve the stock client bundle below `path`.";

        cluster.node: "Name of this node, unique in the cluster. Default: the host name.";
        cluster.ordinal: "Number of this node, unique in the cluster. Default: a trailing `-N` of the name.";
        cluster.mesh_listen: "UDP address for the other nodes.";
        cluster.advertise: "Address that the other nodes are told to use, when it differs from `mesh_listen`.";
        cluster.seeds: "Nodes to join, as HOST:PORT. Names are resolved again and again.";
        cluster.key_file: "File with the secret that all nodes of the cluster share, at least 32 bytes. Without it the node stays alone. A file beside it that ends in `.previous` holds a key that is accepted too.";
        cluster.presence_ghost: "How long members of a node that cannot be reached stay present: a cut that heals sooner is seen by nobody.";
        cluster.minority: "What a node does with publishes to rooms that the larger side of a cut may go on with: \"serve\" takes them, and both sides are\none history afterwards; \"read_only\" refuses them with `no_quorum`. The same on all nodes.";

        store.kind: "Where recent history lives: \"sled\" (on disk) or \"memory\" (gone at restart).";
        store.dir: "Directory of the embedded store.";
        store.max_bytes: "What the store's files may take (most of it holds history); the oldest history goes first. In memory at most a quarter of\n`limits.memory_bytes`.";
        store.history.size: "Newest messages kept per room.";
        store.history.ttl: "Oldest age kept.";

        auth.anonymous: "Everybody may connect, without a token too. Default: true exactly while no tokens are configured.\nA public address demands that one or the other is written.";
        auth.cookie: "Name of a cookie that a client's token may be in. It may always be in `auth: {token}` and in the header `Authorization: Bearer`.";
        auth.query: "Name of a query parameter that may carry the token, such as \"token\". Proxies often write URLs to their logs.";
        auth.jwt.algorithm: "How tokens (JWT) are signed, whatever they say themselves: \"HS256\", \"HS384\", \"HS512\", \"RS256\", \"ES256\" or \"EdDSA\".";
        auth.jwt.key_file: "File with the secret (HS…, at least 32 bytes) or the public keys (PEM) that tokens are checked with. A file beside it\nthat ends in `.previous` holds keys that are accepted too. Changed files are taken over within seconds.";
        auth.jwt.jwks: "A set of keys (JWKS) instead: a file, or the URL at which whoever issues the tokens publishes it. A token that\nnames its key (`kid`) is checked with that one only.";
        auth.jwt.audience via Audiences: "The audience (`aud`) that tokens must name, or a list of which they must name one. If unset, a token with `aud` is refused.";
        auth.jwt.issuer: "Who must have issued them (`iss`).";
        auth.jwt.user_claim: "The claim that holds the user's name.";
        auth.jwt.max_lifetime: "A token may be good for at most so long. What is revoked is remembered for as long.";

        backend.url: "Where the application behind the gateway is asked, by POST: \"https://app.example.com/hooks\". It must reply with a 2xx status.";
        backend.secret_file: "File with the secret that calls are signed with, at least 32 bytes. A file beside it that ends in `.previous` holds one that\nthey are signed with too, while it is being changed.";
        backend.ca_file: "PEM file with the authorities whose certificates the application may show. Default: the system's, or the built-in Mozilla list if it has none.";
        backend.hooks: "What it is asked about: \"connect\", \"join\", \"publish\", \"event\" (all that are not built in), \"refresh\". Where it does not answer,\nnobody may.";
        backend.headers: "Headers of a connection's first request that it is told when a client connects, such as \"cookie\".";
        backend.timeout: "How long an answer may take.";
        backend.concurrency: "Calls that may be under way at once; others wait within their time.";
        backend.webhooks.url: "Where the application is told what has happened, by POST, signed like hooks; it must answer 2xx.";
        backend.webhooks.events: "Of what: \"socket.connected\", \"socket.disconnected\", \"room.occupied\", \"room.vacated\", \"member.joined\", \"member.left\",\n\"message.published\".";

        limits.connections: "Open connections of this node.";
        limits.per_ip: "Sessions of one client address (IPv6: of one /64), and as many sockets beyond those that its sessions need. 0: no limit, which is\nthe default without a configuration file. Behind a proxy set server.trusted_proxies, or all clients are one address.";
        limits.per_ip_rate: "Sessions that one client address may open a second, five seconds' worth at once. Requests of an open session do not count.\n0 as above.";
        limits.failed_auth_per_minute: "Failed sign-ins a minute from one address before it is refused for a minute. One credential counts five times at most.\n0 as above.";
        limits.messages_per_second: "Messages a second of one connection, two seconds' worth at once. More are delayed; a backlog of thirty seconds' worth closes\nthe connection. 0 as above.";
        limits.bytes_per_second: "Their bytes; more are delayed. Unless it is set, it is at least socketio.max_payload. \"0B\" as above.";
        limits.joins_per_second: "Rooms a second that one connection may join after a burst of rooms_per_socket; more joins are delayed. 0 as above.";
        limits.rooms_per_socket: "Rooms one socket may be in.";
        limits.namespaces: "Namespaces one connection may join.";
        limits.name_bytes: "Longest room, event or namespace name in bytes.";
        limits.attachments: "Attachments of one message.";
        limits.json_depth: "Nested arrays and objects in one message.";
        limits.packets_per_poll: "Messages in one polling body. Stock clients split bodies by bytes only, so that a low number closes busy ones.";
        limits.connect_bytes: "What a connection may send before it joined a namespace.";
        limits.fragments: "WebSocket frames that one message may come in, and one more for every 4 KiB.";
        limits.assembly_timeout: "How long an incomplete message, or one whose attachments are missing, may make no progress.";
        limits.queue_bytes: "Bytes that may wait for one connection; beyond them it has to catch up, or is closed as a slow consumer.";
        limits.lag_timeout: "How long a connection may take nothing of what waits for it before it is closed as a slow consumer.";
        limits.headers: "Lines of one block of HTTP request headers.";
        limits.header_bytes: "Largest block of HTTP request headers.";
        limits.header_timeout: "How long a block of HTTP request headers may take.";
        limits.body_timeout: "How long the body of a request may pause.";
        limits.keep_alive: "How long an idle HTTP connection from one of server.trusted_proxies stays open. Keep it above the proxy's own idle timeout.";
        limits.tls_timeout: "How long a TLS handshake may take.";
        limits.memory_bytes: "Memory of the process from which on it refuses and gives up, in this order: newcomers, idle polling sessions, slow consumers,\nvolatile messages, messages. Default: four fifths of what the control group allows, if it says. \"0B\": no limit.";

        bridge.redis.url: "Where Redis is, as \"redis://10.0.0.5:6379\", or \"rediss://\" with TLS; a user's name stands in front of an @.\nWithout it there is no bridge: nothing else needs Redis.";
        bridge.redis.password_file: "File with the password.";
        bridge.redis.ca_file: "PEM file with the authorities that may vouch for a \"rediss\" address. Default: the system's, or the built-in Mozilla list if it has none.";
        bridge.redis.prefix: "What the channels of Socket.IO servers and emitters begin with: their option `key`.";
        bridge.redis.mode: "\"in\": what is written there reaches clients here. \"out\": what clients publish here is written there. \"both\": old servers\nwith the Redis adapter and this cluster are one system.";
        bridge.redis.namespaces: "Namespaces that are bridged. Empty: all that exist.";
        bridge.redis.commands: "What those who write to Redis may do with clients besides speaking to them: \"join\", \"leave\", \"disconnect\".";

        drain.delay: "Time between readiness off and the first client that is refused or sent away: for balancers that look now and then.";
        drain.window: "Time over which open connections are closed at a stop, evenly. One second without a configuration file.";
        drain.handover: "How long the handover of slots may make no progress before the node stops waiting for it.";
        drain.grace: "How long the supervisor waits before it kills a stopping node; it must cover a whole stop. The handover may continue until\nshortly before this time, and the node then exits with an error. \"0s\": not known.";

        log.format: "Lines for people (\"text\") or for machines (\"json\"), on standard error.";
        log.filter: "Level, or directives such as \"info,mesh=debug\".";

    [[admin.keys as "admin.keys"]]: "A key of the HTTP API; repeat it for more, and for a new key beside the old one. Without any, the API answers on loopback\nonly, where nobody needs one.";
    [[bridge.redis.channels as "bridge.redis.channels"]]: "A channel of plain messages `{\"channel\", \"event\", \"data\"}`: the room `channel` gets the event with `data`.\nRepeat it for more.";
    [[namespaces as "namespace"]]: "A namespace that clients may use; repeat it for more. Outside development, which is no file and a loopback address, only\nthose written here exist, and only what they allow is allowed. Whom: \"nobody\", \"anonymous\" (everybody), \"authenticated\",\n\"member\" (of the room).";
    }
}

keys! {
    /// Every key of a `[[bridge.redis.channels]]`.
    CHANNEL_KEYS: Channel {
        name: "Its name in Redis.";
        namespace: "The namespace whose rooms its messages name.";
    }
}

keys! {
    /// Every key of an `[[admin.keys]]`.
    API_KEY_KEYS: ApiKey {
        role: "What its holders may do: \"read\" (look), \"publish\" (that, and speak to clients), \"admin\" (everything).";
        key_file: "File with the key: one line of at least 32 characters. A changed file is taken over within seconds.";
    }
}

keys! {
    /// Every key of a `[[namespace]]`.
    NAMESPACE_KEYS: Namespace {
        name: "Name; begins with a slash. Clients that ask for none get \"/\". `*` stands for any text, as in \"/tenant-*\".";
        max_names: "For a name with `*`: how many matching namespaces may have clients on one node at a time.";
        class: "\"ordered\": one order per room, with history. \"ephemeral\": sent to whoever is there, kept nowhere.";
        presence: "Members can be listed, and announced to each other.";
        history.size: "Newest messages kept per room. Default: what [store] says.";
        history.ttl: "Oldest age kept. Default: what [store] says.";
        allow_join: "Who may join rooms.";
        allow_publish: "Who may publish to a room.";
        allow_history: "Who may read the history of a room.";
        allow_presence: "Who may list the members of a room.";
        allow_broadcast: "Who may publish to the whole namespace.";
        relay: "What happens to an event that nobody handles: \"off\", or \"sender_rooms\": it goes to the rooms of its sender.";
        recovery: "Clients can come back to their sessions, with id, rooms and what they missed: false, true (those that connect with\n`auth: {recovery: true}`), or \"always\".";
        recovery_window: "How long after its connection ended a client can. What its rooms say is kept for at least that long.";

        [[rooms as "rooms"]]: "What differs for some rooms of the namespace above; repeat it for more. What is left out is as the namespace says.";
    }
}

keys! {
    /// Every key of a `[[namespace.rooms]]`.
    ROOM_KEYS: RoomRule {
        pattern: "Names of rooms: `*` is any text, `{user}` the name of the user who asks.";
        allow_join: "Who may join these rooms.";
        allow_publish: "Who may publish to them.";
        allow_history: "Who may read their history.";
        allow_presence: "Who may list their members.";
        history.size: "Newest messages kept in each.";
        history.ttl: "Oldest age kept.";
    }
}
