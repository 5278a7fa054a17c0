//! Tests of the configuration: error messages, precedence, origins, defaults and rendered output.

mod reference;
mod spellings;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use proptest::prelude::*;

use super::*;

fn host_info() -> HostInfo {
    HostInfo { host_name: "starling-7".to_owned(), cores: 2 }
}

fn sources(text: Option<&str>) -> Sources {
    let file = text.map(|text| File { name: "s.toml".to_owned(), text: Ok(text.to_owned()) });
    Sources { file, environment: Vec::new(), flags: Vec::new(), facts: host_info() }
}

fn load(sources: &Sources) -> Result<NodeConfig, Vec<Problem>> {
    NodeConfig::load(sources, "")
}

/// The values of a configuration without their sources, for comparisons.
fn values(config: &NodeConfig) -> String {
    format!(
        "{:#?}",
        NodeConfig { origins: BTreeMap::new(), warnings: Vec::new(), sources: sources(None), ..config.clone() }
    )
}

/// Loads a file, and adds the required namespace if the text has none.
fn from_file(text: &str) -> Result<NodeConfig, Vec<String>> {
    let text =
        if text.contains("namespace]") { text.to_owned() } else { format!("{text}\n[[namespace]]\nname = \"/\"\n") };
    load(&sources(Some(&text))).map_err(|problems| lines(&problems))
}

fn from_environment(name: &str, value: &str) -> Result<NodeConfig, Vec<String>> {
    let mut sources = sources(None);
    sources.environment.push((name.to_owned(), value.to_owned()));
    load(&sources).map_err(|problems| lines(&problems))
}

fn lines(problems: &[Problem]) -> Vec<String> {
    problems.iter().map(ToString::to_string).collect()
}

/// Files with exactly one mistake, each with its expected error line.
const REFUSED: &[(&str, &str)] = &[
    (
        "[socketio]\nping_intervall = \"25s\"",
        r#"error[C014]: unknown key "socketio.ping_intervall" at s.toml:2:1 (did you mean "ping_interval"?)"#,
    ),
    ("[sokcetio]\npath = \"/x/\"", r#"error[C014]: unknown key "sokcetio" at s.toml:1:2 (did you mean "socketio"?)"#),
    ("zzz = 1", r#"error[C014]: unknown key "zzz" at s.toml:1:1"#),
    (
        "ping_timeout = \"1s\"",
        r#"error[C014]: unknown key "ping_timeout" at s.toml:1:1 (did you mean "socketio.ping_timeout"?)"#,
    ),
    (
        "[backend]\nhooks = [\"event\"]",
        r#"error[C021]: "backend.hooks" needs "backend.url": where the application is at s.toml:2:1 (for example "http://127.0.0.1:4000/hooks")"#,
    ),
    (
        "[backend.webhooks]\nurl = \"http://127.0.0.1:1/\"",
        r#"error[C021]: "backend.webhooks.url" would never be called: "backend.webhooks.events" is empty at s.toml:2:1"#,
    ),
    (
        "[backend]\nhooks = [\"event\"]\nurl = \"http://127.0.0.1:1/\"",
        r#"error[C021]: "backend.url" needs "backend.secret_file": the application verifies calls by their signature at s.toml:3:1 (make one: head -c 32 /dev/urandom | base64)"#,
    ),
    (
        "[backend]\nurl = \"https://me:word@app.example.com/\"",
        r#"error[C012]: "backend.url" needs a URL such as "https://app.example.com/hooks", without a password, found "https://…@app.example.com/" at s.toml:2:1"#,
    ),
    (
        "[backend]\nhooks = [\"evnt\"]",
        r#"error[C012]: "backend.hooks" needs a list of "connect", "join", "publish", "event", "refresh", found ["evnt"] at s.toml:2:1"#,
    ),
    (
        "[server]\ntls = {cert = \"a\"}",
        r#"error[C023]: "server.tls.cert" needs "server.tls.key" at s.toml:2:8 (set both, or none to serve without TLS)"#,
    ),
    (
        "[server]\ntls = {key = \"a\"}",
        r#"error[C023]: "server.tls.key" needs "server.tls.cert" at s.toml:2:8 (set both, or none to serve without TLS)"#,
    ),
    (
        "[server]\ntls = {cert = \"/gone\", key = \"/gone\"}",
        r#"error[C023]: "server.tls": cannot read /gone: No such file or directory (os error 2) at s.toml:2:8 (give a PEM chain and the key it was made with)"#,
    ),
    (
        "[server]\ntrusted_proxies = [\"10.0.0.0/33\"]",
        r#"error[C012]: "server.trusted_proxies" needs a list of networks such as ["10.0.0.0/8", "192.0.2.7"], found ["10.0.0.0/33"] at s.toml:2:1"#,
    ),
    (
        "[store]\nhistory = {siz = 3}",
        r#"error[C014]: unknown key "store.history.siz" at s.toml:2:12 (did you mean "size"?)"#,
    ),
    ("server = 3", r#"error[C012]: "server" is a section, found the number 3 at s.toml:1:1 (write [server])"#),
    ("[server]\nlisten = \"x\ny\"", "error[C011]: not TOML: invalid basic string, expected `\"` at s.toml:2:12"),
    (
        "[bridge.redis]\nurl = \"redis://:secret@db:6379\"",
        r#"error[C012]: "bridge.redis.url" needs an address such as "redis://10.0.0.5:6379", its password in a file of its own, found "redis://…@db:6379" at s.toml:2:1"#,
    ),
    (
        "[bridge.redis]\nurl = \"redis://db\"\npassword_file = \"/gone\"",
        r#"error[C012]: "bridge.redis.password_file": cannot read /gone: No such file or directory (os error 2) at s.toml:3:1"#,
    ),
    (
        "[bridge.redis]\ncommands = [\"emit\"]",
        r#"error[C012]: "bridge.redis.commands" needs a list of "join", "leave" and "disconnect", found ["emit"] at s.toml:2:1"#,
    ),
    (
        "[bridge.redis]\nurl = \"redis://db\"\nmode = \"out\"\ncommands = [\"join\"]",
        r#"error[C021]: "bridge.redis.commands" has no effect: nothing is taken from Redis at s.toml:4:1 (set bridge.redis.mode to "both")"#,
    ),
    (
        "[bridge.redis]\nurl = \"redis://db\"\nnamespaces = [\"/chat\"]",
        r#"error[C021]: the bridge names the namespace "/chat", which does not exist at s.toml:3:1 (write a [[namespace]] with this name)"#,
    ),
    (
        "[bridge.redis]\nurl = \"redis://db\"\n[[bridge.redis.channels]]\nname = \"socket.io#/#\"",
        r#"error[C012]: a channel needs a name that does not begin as those of Socket.IO, "socket.io", found "socket.io#/#" at s.toml:4:1 (for example "news")"#,
    ),
    ("[server\nlisten = 1", "error[C011]: not TOML: unclosed table, expected `]` at s.toml:1:8"),
    ("[log]\nfilter = \"a\"\nfilter = \"b\"", "error[C011]: not TOML: duplicate key at s.toml:3:1"),
    (
        "[server]\nlisten = 3000",
        r#"error[C012]: "server.listen" needs an IP address and a port such as "127.0.0.1:3000", found the number 3000 at s.toml:2:1"#,
    ),
    (
        "[server]\nlisten = \"chat.example:3000\"",
        r#"error[C012]: "server.listen" needs an IP address and a port such as "127.0.0.1:3000", found "chat.example:3000" at s.toml:2:1"#,
    ),
    (
        "[socketio]\nping_interval = 25",
        r#"error[C012]: "socketio.ping_interval" needs a duration with a unit such as "25s", found the number 25 at s.toml:2:1"#,
    ),
    (
        "[socketio]\nping_interval = \"25\"",
        r#"error[C012]: "socketio.ping_interval" needs a duration with a unit such as "25s", found "25" at s.toml:2:1"#,
    ),
    (
        "[socketio]\nmax_payload = -65536",
        r#"error[C012]: "socketio.max_payload" needs a size with a unit such as "64KiB", found the number -65536 at s.toml:2:1"#,
    ),
    (
        "[limits]\nqueue_bytes = \"-1KiB\"",
        r#"error[C012]: "limits.queue_bytes" needs a size with a unit such as "64KiB", found "-1KiB" at s.toml:2:1"#,
    ),
    ("[server]\ndemo = \"yes\"", r#"error[C012]: "server.demo" needs true or false, found "yes" at s.toml:2:1"#),
    (
        "[limits]\nconnections = -1",
        r#"error[C012]: "limits.connections" needs a whole number, found the number -1 at s.toml:2:1"#,
    ),
    (
        "[limits]\nconnections = 1.5",
        r#"error[C012]: "limits.connections" needs a whole number, found a fraction at s.toml:2:1"#,
    ),
    (
        "[cluster]\nordinal = 70000",
        r#"error[C012]: "cluster.ordinal" needs a whole number from 0 to 65535, found the number 70000 at s.toml:2:1"#,
    ),
    (
        "[store]\nkind = \"disk\"",
        r#"error[C012]: "store.kind" needs one of "sled", "memory", found "disk" at s.toml:2:1"#,
    ),
    (
        "[socketio]\ntransports = [\"polling\", \"webtransport\"]",
        r#"error[C012]: "socketio.transports" needs a list of "polling" and "websocket", at least one, found ["polling", "webtransport"] at s.toml:2:1"#,
    ),
    (
        "[socketio]\ntransports = []",
        r#"error[C012]: "socketio.transports" needs a list of "polling" and "websocket", at least one, found [] at s.toml:2:1"#,
    ),
    (
        "[server]\nallowed_origins = [\"example.com\"]",
        r#"error[C012]: "server.allowed_origins" needs a list of origins such as ["https://chat.example.com"], or ["*"], found ["example.com"] at s.toml:2:1"#,
    ),
    (
        "[cluster]\nseeds = [1]",
        r#"error[C012]: "cluster.seeds" needs a list of texts such as ["a", "b"], found a list with other things than text at s.toml:2:1"#,
    ),
    (
        "[socketio]\npath = \"socket.io\"",
        r#"error[C012]: "socketio.path" must begin with a slash, found "socket.io" at s.toml:2:1 (for example "/socket.io/")"#,
    ),
    (
        "[socketio]\nbuiltin_prefix = \"\"",
        r#"error[C012]: "socketio.builtin_prefix" needs 1 to 32 bytes of text, found "" at s.toml:2:1 (for example "room:")"#,
    ),
    (
        "[cluster]\nnode = \"a b\"",
        r#"error[C012]: "cluster.node" needs 1 to 63 letters, digits, dots and hyphens, found "a b" at s.toml:2:1"#,
    ),
    (
        "[log]\nfilter = \"a=b=c\"",
        r#"error[C012]: "log.filter" needs a level or directives, found "a=b=c" at s.toml:2:1 (for example "info,mesh=debug")"#,
    ),
    (
        "[socketio]\nping_timeout = \"1ms\"",
        r#"error[C013]: "socketio.ping_timeout" must lie between "50ms" and "1h", found "1ms" at s.toml:2:1"#,
    ),
    ("[server]\nshards = 65", r#"error[C013]: "server.shards" must lie between 1 and 64, found 65 at s.toml:2:1"#),
    (
        "[socketio]\nmax_payload = \"1GiB\"",
        r#"error[C013]: "socketio.max_payload" must lie between "1KiB" and "128MiB", found "1GiB" at s.toml:2:1"#,
    ),
    (
        "[server]\nlisten = \"0.0.0.0:3000\"",
        r#"error[C020]: "server.listen" = "0.0.0.0:3000" is public and would let everybody in at s.toml:2:1 (set auth.jwt to ask for tokens, auth.anonymous = true to allow that, or listen on 127.0.0.1)"#,
    ),
    (
        "[auth]\nanonymous = false",
        r#"error[C021]: "auth.anonymous" = false would refuse every client: no token keys are configured at s.toml:2:1 (set auth.jwt.key_file or auth.jwt.jwks)"#,
    ),
    (
        "[auth]\ncookie = \"session\"",
        r#"error[C021]: "auth.cookie" has no effect: no token keys are configured at s.toml:2:1 (set auth.jwt.key_file or auth.jwt.jwks)"#,
    ),
    (
        "[auth]\njwt = {key_file = \"/gone\", jwks = \"/gone\"}",
        r#"error[C021]: "auth.jwt.key_file" and "auth.jwt.jwks" are both set at s.toml:2:28 (remove one)"#,
    ),
    (
        "[auth]\njwt = {key_file = \"/gone\"}",
        r#"error[C024]: "auth.jwt.key_file": cannot read /gone: No such file or directory (os error 2) at s.toml:2:8 (HS256 needs a secret, made with head -c 32 /dev/urandom | base64; RS256, ES256 and EdDSA need public keys)"#,
    ),
    (
        "[server]\ndemo = true\n[socketio]\nserve_client = false",
        r#"error[C021]: "server.demo" = true needs "socketio.serve_client" = true: the page loads the bundle at s.toml:2:1"#,
    ),
    (
        "[server]\nadmin_listen = \"0.0.0.0:3000\"",
        r#"error[C021]: "server.admin_listen" and "server.listen" are both port 3000 at s.toml:2:1"#,
    ),
    (
        "[admin]\nui = true",
        r#"error[C021]: "admin.ui" = true needs a key: the client port is open to all clients at s.toml:2:1 (write an [[admin.keys]])"#,
    ),
    (
        "[server]\nproxy_protocol = true",
        r#"error[C021]: "server.proxy_protocol" = true needs "server.trusted_proxies": only those may send the header at s.toml:2:1 (name the networks of your balancers)"#,
    ),
    (
        "[cluster]\nseeds = [\"other:3002\"]",
        r#"error[C022]: "cluster.seeds" needs "cluster.key_file": nodes authenticate each other with it at s.toml:2:1 (set it to a file with the same 32 random bytes on every node)"#,
    ),
    (
        "[cluster]\nadvertise = \"0.0.0.0:3002\"",
        r#"error[C022]: "cluster.advertise" = "0.0.0.0:3002" is not an address that others can dial at s.toml:2:1"#,
    ),
    (
        "[cluster]\nkey_file = \"does/not/exist\"",
        r#"error[C022]: "cluster.key_file": cannot read does/not/exist: No such file or directory (os error 2) at s.toml:2:1 (make one: head -c 32 /dev/urandom | base64)"#,
    ),
];

/// Like [`REFUSED`], for namespaces. Each text follows `[[namespace]]` and `name = "/"`.
const REFUSED_NAMESPACES: &[(&str, &str)] = &[
    (
        "allow_jion = \"anonymous\"",
        r#"error[C014]: unknown key "namespace[0].allow_jion" at s.toml:3:1 (did you mean "allow_join"?)"#,
    ),
    (
        "recovery = \"asked\"",
        r#"error[C012]: "namespace[0].recovery" needs true, false or "always", found "asked" at s.toml:3:1"#,
    ),
    (
        "recovery_window = \"1h\"",
        r#"error[C013]: "namespace[0].recovery_window" must lie between "1s" and "5m", found "1h" at s.toml:3:1"#,
    ),
    (
        "class = \"ephemeral\"\nrecovery = true",
        r#"error[C021]: "recovery" has no effect: "class" = "ephemeral" keeps no history at s.toml:4:1 (remove one)"#,
    ),
    (
        "allow_join = \"everybody\"",
        r#"error[C012]: "namespace[0].allow_join" needs one of "nobody", "anonymous", "authenticated", "member", found "everybody" at s.toml:3:1"#,
    ),
    (
        "allow_join = \"member\"",
        r#"error[C021]: "allow_join" = "member" would refuse every client: a client becomes a member only by joining at s.toml:3:1 (use "anonymous" or "authenticated")"#,
    ),
    (
        "allow_broadcast = \"member\"",
        r#"error[C021]: "allow_broadcast" = "member" means nothing: a broadcast has no room to be a member of at s.toml:3:1 (use "anonymous" or "authenticated")"#,
    ),
    (
        "class = \"fast\"",
        r#"error[C012]: "namespace[0].class" needs one of "ordered", "ephemeral", found "fast" at s.toml:3:1"#,
    ),
    (
        "class = \"ephemeral\"\nhistory = {size = 3}",
        r#"error[C021]: "history.size" has no effect: "class" = "ephemeral" keeps no history at s.toml:4:12 (remove one)"#,
    ),
    (
        "class = \"ephemeral\"\nallow_history = \"member\"",
        r#"error[C021]: "allow_history" has no effect: "class" = "ephemeral" keeps no history at s.toml:4:1 (remove one)"#,
    ),
    (
        "presence = false\nrooms = [{pattern = \"a\", allow_presence = \"member\"}]",
        r#"error[C021]: "allow_presence" has no effect: "presence" = false is written at s.toml:4:26 (remove one)"#,
    ),
    (
        "history.size = 200000",
        r#"error[C013]: "namespace[0].history.size" must lie between 0 and 100000, found 200000 at s.toml:3:9"#,
    ),
    (
        "history.ttl = \"1ms\"",
        r#"error[C013]: "namespace[0].history.ttl" must lie between "1s" and "30days", found "1ms" at s.toml:3:9"#,
    ),
    (
        "history = 7",
        r#"error[C012]: "namespace[0].history" is a section, found the number 7 at s.toml:3:1 (write [namespace[0].history])"#,
    ),
    (
        "relay = \"rooms\"",
        r#"error[C012]: "namespace[0].relay" needs one of "off", "sender_rooms", found "rooms" at s.toml:3:1"#,
    ),
    (
        "[[namespace]]\nname = \"chat\"",
        r#"error[C012]: the name of a namespace needs a slash and up to 256 bytes without `,` and `?`, found "chat" at s.toml:4:1 (for example "/" or "/chat")"#,
    ),
    (
        "[[namespace]]\nallow_join = \"anonymous\"",
        r#"error[C012]: the name of a namespace needs a slash and up to 256 bytes without `,` and `?`, found "" at s.toml:3:1 (for example "/" or "/chat")"#,
    ),
    (
        "[[namespace]]\nname = \"/\"",
        r#"error[C021]: namespace "/" is written twice at s.toml:4:1 (put its rules for rooms into one [[namespace]])"#,
    ),
    (
        "rooms = [{pattern = \"a*\"}, {pattern = \"a*\"}]",
        r#"error[C021]: pattern "a*" is written twice in one namespace at s.toml:3:29"#,
    ),
    (
        "[[namespace.rooms]]\npattern = \"{name}\"",
        r#"error[C012]: a pattern of rooms knows no other placeholder than {user}, found "{name}" at s.toml:4:1 (for example "inbox:{user}")"#,
    ),
    (
        "[[namespace.rooms]]\nallow_join = \"anonymous\"",
        r#"error[C012]: a pattern of rooms needs 1 to 256 bytes of text, found "" at s.toml:3:1 (for example "chat:*")"#,
    ),
    (
        "[[namespace.rooms]]\npattern = \"a\"\nallow_broadcast = \"anonymous\"",
        r#"error[C014]: unknown key "namespace[0].rooms[0].allow_broadcast" at s.toml:5:1"#,
    ),
    (
        "[[namespace.rooms]]\npattern = \"a\"\nallow_join = \"member\"",
        r#"error[C021]: "allow_join" = "member" would refuse every client: a client becomes a member only by joining at s.toml:5:1 (use "anonymous" or "authenticated")"#,
    ),
    (
        "rooms = [\"a\"]",
        r#"error[C012]: "namespace[0].rooms" is a table that repeats, found ["a"] at s.toml:3:1 (write [[namespace[0].rooms]])"#,
    ),
];

#[test]
fn each_namespace_mistake_is_one_line_with_its_position() {
    for (text, expected) in REFUSED_NAMESPACES {
        assert_eq!(
            from_file(&format!("[[namespace]]\nname = \"/\"\n{text}")).expect_err(text),
            [*expected],
            "\n{text}\n"
        );
    }
    let single =
        r#"error[C012]: "namespace" is a table that repeats, found a table at s.toml:1:2 (write [[namespace]])"#;
    assert_eq!(from_file("[namespace]\nname = \"/\"").unwrap_err(), [single]);
    let variable = from_environment("STARLING_NAMESPACE__NAME", "/").unwrap_err();
    let expected = r#"error[C014]: unknown key "namespace.name" at environment STARLING_NAMESPACE__NAME ([[namespace]] is written in the file only)"#;
    assert_eq!(variable, [expected]);
}

#[test]
fn outside_development_a_namespace_must_be_configured() {
    let expected = "error[C021]: no [[namespace]] is written, so that no client could connect (write one in a file, \
                    starling config init shows how; without a file, listen on loopback)";
    assert_eq!(lines(&load(&sources(Some(""))).unwrap_err()), [expected]);
    let empty = r#"error[C012]: "namespace" is a table that repeats, found [] at s.toml:1:1 (write [[namespace]])"#;
    assert_eq!(lines(&load(&sources(Some("namespace = []"))).unwrap_err()), [empty]);
    let mut public = sources(None);
    for (name, value) in [("STARLING_SERVER__LISTEN", "0.0.0.0:3000"), ("STARLING_AUTH__ANONYMOUS", "true")] {
        public.environment.push((name.to_owned(), value.to_owned()));
    }
    assert_eq!(lines(&load(&public).unwrap_err()), [expected]);
    assert!(load(&sources(None)).unwrap().namespaces.is_empty());
}

#[test]
fn a_namespace_denies_everything_by_default() {
    let config = from_file("[[namespace]]\nname = \"/\"").unwrap();
    assert_eq!(config.namespaces, [Namespace { name: "/".to_owned(), ..Namespace::default() }]);
    let Namespace { allow_join, allow_publish, allow_history, allow_presence, allow_broadcast, .. } =
        config.namespaces[0];
    let all = [allow_join, allow_publish, allow_history, allow_presence, allow_broadcast];
    assert_eq!(all, [Access::Nobody; 5]);
}

const TWO_NAMESPACES: &str = "[[namespace]]\nname = \"/\"\nallow_join = \"anonymous\"\nrelay = \"sender_rooms\"\n\
    history = {size = 50}\n[[namespace.rooms]]\npattern = \"inbox:{user}\"\nallow_publish = \"authenticated\"\n\
    history.ttl = \"1h\"\n[[namespace]]\nname = \"/games\"\nclass = \"ephemeral\"\npresence = false\n\
    rooms = [{pattern = \"a\"}, {pattern = \"b*\", allow_join = \"authenticated\"}]\n";

#[test]
fn namespaces_and_room_rules_are_read_with_their_origins() {
    let loaded = from_file(TWO_NAMESPACES).unwrap();
    let [first, second] = &loaded.namespaces[..] else { panic!("two namespaces") };
    assert_eq!((first.allow_join, first.relay, first.presence), (Access::Anonymous, Relay::SenderRooms, true));
    let store = &loaded.store.history;
    assert_eq!(first.history.within(store), History { size: 50, ttl: store.ttl });
    let inbox = &first.rooms[0];
    assert_eq!((inbox.allow_join, inbox.allow_publish), (None, Some(Access::Authenticated)));
    let kept = inbox.history.within(&first.history.within(store));
    assert_eq!(kept, History { size: 50, ttl: Duration::from_secs(3600) });
    assert_eq!((second.class, second.presence, second.rooms.len()), (Class::Ephemeral, false, 2));
    assert_eq!(loaded.origins["namespace[0].rooms[0].history.ttl"].to_string(), "s.toml:9:9");
    assert_eq!(loaded.origins["namespace[1].rooms[1].allow_join"].to_string(), "s.toml:14:44");
    assert_eq!(loaded.origins["namespace[1]"].to_string(), "s.toml:10:1");
    assert_eq!(loaded.origins.get("namespace[1].allow_join"), None);
}

#[test]
fn each_mistake_in_a_file_is_one_line_with_its_position() {
    for (text, expected) in REFUSED {
        assert_eq!(from_file(text).expect_err(text), [*expected], "\n{text}\n");
    }
}

#[test]
fn all_mistakes_are_reported_at_once_in_the_order_of_the_file() {
    let text = "[socketio]\nping_timeout = 3\nfoo = 1\n[server]\nlisten = \"[::]:80\"\nshards = 0\n";
    let codes: Vec<_> = load(&sources(Some(text))).unwrap_err().iter().map(|problem| problem.code.as_str()).collect();
    assert_eq!(codes, ["C012", "C014", "C013", "C020", "C021"]);
}

#[test]
fn mistakes_in_the_environment_and_in_flags_name_the_variable_and_the_flag() {
    assert_eq!(
        from_environment("STARLING_SERVER__LISTN", "x").unwrap_err(),
        [r#"error[C014]: unknown key "server.listn" at environment STARLING_SERVER__LISTN (did you mean "listen"?)"#]
    );
    let mut sources = sources(None);
    sources.flags.push(Flag { name: "--shards", path: "server.shards", raw: Raw::Word("many".to_owned()) });
    let expected = r#"error[C012]: "server.shards" needs a whole number, found "many" at flag --shards"#;
    assert_eq!(lines(&load(&sources).unwrap_err()), [expected]);
}

#[test]
fn a_file_that_cannot_be_read_is_one_problem() {
    let mut sources = sources(None);
    sources.file = Some(File { name: "gone.toml".to_owned(), text: Err("no such file".to_owned()) });
    let expected = "error[C010]: cannot read gone.toml: no such file";
    assert_eq!(lines(&load(&sources).unwrap_err()), [expected]);
}

#[test]
fn a_problem_stays_on_one_line_whatever_the_input_holds() {
    let problems = from_file("\"a\\nerror[C000]: forged\" = 1").unwrap_err();
    assert_eq!(problems.len(), 1);
    assert!(!problems[0].contains('\n'), "{problems:?}");
}

#[test]
fn flags_win_over_the_environment_and_the_environment_over_the_file() {
    let text =
        "[server]\nlisten = \"127.0.0.1:1\"\nadmin_listen = \"127.0.0.1:2\"\n[cluster]\nmesh_listen = \"127.0.0.1:3\"";
    let mut sources = sources(Some(&format!("{text}\n[[namespace]]\nname = \"/\"")));
    for name in ["STARLING_SERVER__LISTEN", "STARLING_SERVER__ADMIN_LISTEN"] {
        sources.environment.push((name.to_owned(), "127.0.0.1:20".to_owned()));
    }
    sources.flags.push(Flag { name: "--listen", path: "server.listen", raw: Raw::Word("127.0.0.1:30".to_owned()) });
    let loaded = load(&sources).unwrap();
    let port = |address: SocketAddr| address.port();
    assert_eq!(port(loaded.server.listen), 30);
    assert_eq!(port(loaded.server.admin_listen), 20);
    assert_eq!(port(loaded.cluster.mesh_listen), 3);
    assert_eq!(loaded.origins["server.listen"].to_string(), "flag --listen");
    assert_eq!(loaded.origins["server.admin_listen"].to_string(), "environment STARLING_SERVER__ADMIN_LISTEN");
    assert_eq!(loaded.origins["cluster.mesh_listen"].to_string(), "s.toml:5:1");
    assert_eq!(loaded.origins.get("store.dir"), None);
}

#[test]
fn only_variables_with_two_underscores_are_configuration_and_empty_ones_are_not_set() {
    for (name, value) in [("STARLING_PORT", "tcp://10.0.0.1"), ("STARLING_SERVER__LISTEN", ""), ("OTHER__THING", "1")] {
        assert_eq!(values(&from_environment(name, value).unwrap()), values(&load(&sources(None)).unwrap()), "{name}");
    }
}

#[test]
fn the_environment_reaches_nested_keys_and_lists() {
    assert_eq!(from_environment("STARLING_STORE__HISTORY__TTL", "90s").unwrap().store.history.ttl.as_secs(), 90);
    let websocket = from_environment("STARLING_SOCKETIO__TRANSPORTS", "websocket").unwrap().socketio.transports;
    assert_eq!(websocket, Transports { polling: false, websocket: true });
    let origins = from_environment("STARLING_SERVER__ALLOWED_ORIGINS", "https://a.example, http://b:81").unwrap();
    assert_eq!(origins.server.allowed_origins.exact.len(), 2);
}

#[test]
fn without_a_file_a_node_uses_development_defaults_on_loopback() {
    let config = load(&sources(None)).unwrap();
    assert!(config.development && config.server.demo && config.server.allowed_origins.any && config.auth.anonymous);
    for address in [config.server.listen, config.server.admin_listen, config.cluster.mesh_listen] {
        assert!(address.ip().is_loopback(), "{address}");
    }
    assert_eq!(config.drain.window, Duration::from_secs(1));
    assert!(!config.is_clustered());
}

#[test]
fn a_development_node_with_workers_serves_no_demo() {
    let config = from_environment("STARLING_WORKERS__ENABLED", "true").unwrap();
    assert!(config.development && !config.server.demo);
}

#[test]
fn a_public_address_with_token_keys_requires_a_token() {
    let key = key_file(b"a secret of tests, 32 bytes or longer");
    let text = |more: &str| {
        let key = key.path().display();
        format!("[server]\nlisten = \"0.0.0.0:3000\"\n[auth]\njwt = {{key_file = \"{key}\"}}\n{more}")
    };
    let [strict, open] = ["", "anonymous = true"].map(|more| from_file(&text(more)).unwrap().auth);
    assert_eq!((strict.anonymous, open.anonymous), (false, true));
    let why = from_file(&text("cookie = \"session\"").replace("3000\"", "3000\"\nallowed_origins = [\"*\"]"));
    assert!(why.unwrap_err().iter().any(|why| why.starts_with("error[C020]: \"auth.cookie\"")));
}

#[test]
fn a_file_or_a_public_address_ends_development() {
    let file = from_file("").unwrap();
    assert!(!file.development && !file.server.demo && !file.server.allowed_origins.any);
    let mut sources = sources(Some("[[namespace]]\nname = \"/\""));
    for (name, value) in [("STARLING_SERVER__LISTEN", "0.0.0.0:3000"), ("STARLING_AUTH__ANONYMOUS", "true")] {
        sources.environment.push((name.to_owned(), value.to_owned()));
    }
    let public = load(&sources).unwrap();
    assert!(!public.development && !public.server.demo && !public.server.allowed_origins.any);
    assert_eq!(public.drain.window, Duration::from_secs(60));
}

#[test]
fn a_grace_period_shorter_than_the_shutdown_is_refused() {
    let drain = |grace: &str| from_file(&format!("drain = {{window = \"60s\", delay = \"3s\", grace = \"{grace}\"}}"));
    let why = drain("102s").unwrap_err();
    assert_eq!(why.len(), 1);
    assert!(why[0].contains("\"drain.grace\" is \"1m 42s\", and a stop may take \"1m 43s\""), "{}", why[0]);
    assert_eq!(drain("103s").unwrap().drain.grace, Duration::from_secs(103));
    assert!(drain("0s").is_ok(), "a grace of zero means unknown");
}

#[test]
fn the_ordinal_is_the_number_at_the_end_of_the_name_unless_given() {
    let ordinal = |text: &str| from_file(text).unwrap().cluster.ordinal;
    assert_eq!(ordinal(""), 7);
    assert_eq!(ordinal("[cluster]\nnode = \"gw-12\""), 12);
    assert_eq!(ordinal("[cluster]\nnode = \"gw\""), 0);
    assert_eq!(ordinal("[cluster]\nnode = \"gw-99999\""), 0);
    assert_eq!(ordinal("[cluster]\nnode = \"gw-1\"\nordinal = 4"), 4);
}

fn key_file(bytes: &[u8]) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    file
}

#[test]
fn a_cluster_needs_a_key_numbers_and_seeds_that_can_be_reached() {
    let key = key_file(b"0123456789abcdef0123456789abcdef");
    let with = |rest: &str| from_file(&format!("[cluster]\nkey_file = \"{}\"\n{rest}", key.path().display()));
    assert!(with("").unwrap().is_clustered());
    assert!(with("seeds = [\"localhost:3012\", \"[::1]:3012\"]").is_ok());
    let codes = |rest: &str| with(rest).unwrap_err().iter().map(|line| line[..11].to_owned()).collect::<Vec<_>>();
    assert_eq!(codes("node = \"gw\"\nseeds = [\"a:1\"]"), ["error[C022]"]);
    assert_eq!(codes("seeds = [\"10.0.0.1:3002\"]"), ["error[C022]"]);
    assert_eq!(codes("seeds = [\"a\", \"a:0\", \":1\", \"a b:1\", \"a:x\"]"), ["error[C012]"; 5]);
    assert!(with("node = \"gw\"\nordinal = 0\nseeds = [\"a:1\"]").is_ok());
}

#[test]
fn a_key_is_trimmed_and_must_be_long_and_varied() {
    let read = |bytes: &[u8]| read_key_file(key_file(bytes).path());
    assert_eq!(read(b"  0123456789abcdef0123456789abcdef\r\n").unwrap(), b"0123456789abcdef0123456789abcdef");
    assert!(read(b"0123456789abcdef0123456789abcde\n\n\n\n").unwrap_err().contains("holds 31 bytes"));
    assert!(read(&[b'k'; 70_000]).unwrap_err().contains("too long"));
    assert!(read(&[b'k'; 64]).unwrap_err().contains("1 different bytes"));
    assert!(read(b"changemechangemechangemechangeme").unwrap_err().contains("7 different bytes"));
}

#[test]
fn a_key_file_is_read_as_bytes_and_a_password_file_as_text() {
    const TEXT: &str = "Schlüssel-0123456789abcdef0123456789";
    let read = |bytes: &[u8]| read_key_file(key_file(bytes).path());
    let password = |bytes: &[u8]| read_password_file(key_file(bytes).path());
    // The first two prefixes are UTF-16 byte order marks, but a binary key must not be decoded as text.
    for start in [[0xff, 0xfe], [0xfe, 0xff], [0, 0x80]] {
        let binary: Vec<u8> = start.into_iter().chain(100..140).collect();
        assert_eq!(read(&binary).unwrap(), binary);
    }
    let marked = format!("\u{feff}{TEXT}\r\n");
    assert_eq!(read(marked.as_bytes()).unwrap(), TEXT.as_bytes());
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let wide: Vec<u8> = marked.encode_utf16().flat_map(order).collect();
        assert!(read(&wide).unwrap_err().contains("UTF-16") && read(&wide[2..]).unwrap_err().contains("UTF-16"));
        assert_eq!(password(&wide).unwrap(), TEXT);
    }
    assert!(password(b"K\xf6ln").unwrap_err().contains("line 1 is not UTF-8 text"));
}

#[test]
fn a_world_readable_secret_is_a_warning() {
    let key = key_file(b"0123456789abcdef0123456789abcdef");
    let load = || from_file(&format!("[cluster]\nkey_file = \"{}\"", key.path().display())).unwrap();
    for (mode, warnings) in [(0o600, 0), (0o640, 0), (0o604, 1), (0o644, 1)] {
        fs::set_permissions(key.path(), fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(load().warnings.len(), warnings, "{mode:o}");
    }
    let expected = format!(
        "warning[C030]: \"cluster.key_file\": every user of this machine can read {} at s.toml:2:1 (chmod o-rwx)",
        key.path().display()
    );
    assert_eq!(load().warnings[0].to_string(), expected);
}

#[test]
fn no_key_holds_a_secret_itself() {
    for key in
        KEYS.iter().filter(|key| ["key", "secret", "token", "password"].iter().any(|word| key.path.contains(word)))
    {
        assert!(key.path.ends_with("_file") || key.path.ends_with("tls.key") || key.repeats, "{}", key.path);
    }
}

#[test]
fn origins_are_compared_exactly() {
    let origins =
        from_file("[server]\nallowed_origins = [\"https://Chat.example.com\"]").unwrap().server.allowed_origins;
    assert!(origins.contains("https://chat.example.com"));
    for foreign in
        ["http://chat.example.com", "https://chat.example.com.evil", "https://chat.example.com:444", "null", "http://"]
    {
        assert!(!origins.contains(foreign), "{foreign}");
    }
    assert!(Origins::any().contains("null"));
}

#[test]
fn the_output_of_show_loads_as_the_same_configuration() {
    let text =
        "[server]\nlisten = \"[::1]:9\"\nallowed_origins = [\"*\", \"https://a\"]\n[store]\nhistory.ttl = \"1h 30m\"";
    let loaded = from_file(text).unwrap();
    for loaded in [&loaded, &from_file(TWO_NAMESPACES).unwrap()] {
        for origin in [false, true] {
            assert_eq!(values(&from_file(&loaded.show(origin)).unwrap()), values(loaded));
        }
    }
    let shown = loaded.show(true);
    assert!(shown.lines().any(|line| line.starts_with("listen = ") && line.ends_with("  # s.toml:2:1")), "{shown}");
    assert!(shown.lines().any(|line| line.starts_with("max_bytes = ") && line.ends_with("  # default")), "{shown}");
}

#[test]
fn the_example_file_is_current_and_every_line_of_it_is_the_default() {
    let example_file = include_str!("../../starling.toml");
    assert_eq!(example_file, example(), "write it again: starling config init > node/starling.toml");
    assert_eq!(values(&load(&sources(Some(example_file))).unwrap()), values(&from_file("").unwrap()));
    let active: String = example_file
        .lines()
        .filter(|line| !line.starts_with("# "))
        .fold(String::new(), |text, line| text + line.strip_prefix('#').unwrap_or(line) + "\n");
    // The example names one API key file, which must exist for the configuration to load.
    let dir = tempfile::tempdir().unwrap();
    let key_file = dir.path().join("api.key");
    fs::write(&key_file, "0123456789abcdefghijklmnopqrstuvwxyz").unwrap();
    let loaded = from_file(&active.replace("/run/secrets/starling-backend.key", key_file.to_str().unwrap())).unwrap();
    let shown = loaded.show_json();
    let unset = shown.as_object().unwrap().iter().filter(|(_, key)| key["origin"] == "default");
    assert_eq!(unset.map(|(path, _)| path.as_str()).collect::<BTreeSet<_>>(), BTreeSet::from(render::RARELY_NEEDED));
    let mut expected = from_file("").unwrap();
    (expected.cluster.node, expected.cluster.ordinal) = ("starling-0".to_owned(), 0);
    expected.bridge.redis.channels = vec![Channel { name: "news".to_owned(), namespace: "/".to_owned() }];
    expected.admin.keys = vec![ApiKey { role: Role::Publish, key_file }];
    expected.server.certificates = vec![Default::default()];
    expected.namespaces[0].rooms = vec![RoomRule { pattern: "user:{user}:*".to_owned(), ..RoomRule::default() }];
    assert_eq!(values(&loaded), values(&expected));
}

#[test]
fn the_admin_ui_namespace_is_reserved() {
    let key = key_file(b"0123456789abcdefghijklmnopqrstuvwxyz");
    let keys = format!("[admin]\nui = true\nkeys = [{{key_file = {:?}}}]\n", key.path());
    assert!(from_file(&keys).unwrap().admin.ui);
    let problems = from_file(&format!("{keys}[[namespace]]\nname = \"/admin\"")).unwrap_err();
    let reported = problems.iter().any(|problem| problem.to_string().contains("takes the namespace \"/admin\""));
    assert!(reported, "{problems:?}");
}

#[test]
fn every_key_is_documented_unique_and_reachable_by_its_variable() {
    let mut paths: Vec<_> = KEYS.iter().map(|key| key.path).collect();
    paths.sort_unstable();
    paths.dedup();
    assert_eq!(paths.len(), KEYS.len());
    for key in KEYS.iter().filter(|key| !key.repeats) {
        assert!(key.doc.len() > 10 && environment().contains(&format!("\n{}=", key.variable())), "{}", key.path);
    }
    let mut sources = sources(Some("[[namespace]]\nname = \"/\""));
    let assignments = environment();
    let pairs = assignments.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
    sources.environment = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let config = load(&sources).unwrap();
    assert_eq!(config.socketio, from_file("").unwrap().socketio);
    assert_eq!(config.limits, from_file("").unwrap().limits);
}

proptest! {
    #[test]
    fn no_file_causes_a_panic(text in "(\\[|\\]|=|\"|\n|[a-z_.]{0,9}|server|listen|history|[0-9{},#']){0,40}") {
        let _ = load(&sources(Some(&text)));
    }

    #[test]
    fn no_variable_causes_a_panic(key in 0..KEYS.len(), value in "\\PC{0,24}") {
        let _ = from_environment(&KEYS[key].variable(), &value);
    }

    #[test]
    fn sizes_and_durations_survive_being_shown(size in 0u64..1 << 50, millis in 1u64..1 << 40) {
        use super::value::Setting;
        let unquote = |literal: String| Raw::Text(literal.trim_matches('"').to_owned());
        prop_assert_eq!(Size::read(&unquote(Size(size).literal())), Ok(Size(size)));
        let duration = Duration::from_millis(millis);
        prop_assert_eq!(Duration::read(&unquote(duration.literal())), Ok(duration));
    }
}
