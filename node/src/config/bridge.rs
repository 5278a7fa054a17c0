//! `[bridge.redis]`: exchanges messages with existing Socket.IO servers and other programs through Redis.
//!
//! Invariants: without `url` there is no bridge, whatever else is set. The URL never holds a password; a file does.

use std::fmt;
use std::path::PathBuf;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use url::{Host, Url};

use super::{
    NodeConfig,
    value::{Raw, Setting, choice, list, quote, text},
};

/// `[bridge]`: message exchange with external systems.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Bridge {
    /// The `[bridge.redis]` section.
    pub redis: Redis,
}

/// The `[bridge.redis]` section: the Redis server, and which messages are exchanged through it.
#[derive(Clone, Debug, PartialEq)]
pub struct Redis {
    /// The Redis server. The bridge runs only if this is set.
    pub url: Option<RedisUrl>,
    /// File with the password.
    pub password_file: Option<PathBuf>,
    /// PEM file with the certificate authorities to trust for a `rediss` URL; `None` uses the system's.
    pub ca_file: Option<PathBuf>,
    /// The channel prefix of the Socket.IO servers: their adapter's `key` option.
    pub prefix: String,
    /// The direction in which messages are bridged.
    pub mode: BridgeMode,
    /// Namespaces that are bridged; empty means all.
    pub namespaces: Vec<String>,
    /// The channels of python-socketio's `RedisManager` that are bridged in worker mode.
    pub(crate) python_channels: Vec<String>,
    /// The commands that Redis publishers may run, in addition to publishing.
    pub commands: Commands,
    /// Channels of plain JSON messages.
    pub channels: Vec<Channel>,
}

impl NodeConfig {
    /// Whether the Redis bridge handles only plain JSON channels, and ignores the Socket.IO adapter channels. That is
    /// so if plain channels are configured and no adapter setting is, because the adapter channels on that Redis may
    /// belong to another service.
    pub(crate) fn has_plain_feed(&self) -> bool {
        let is_set = |key: &&str| self.origins.contains_key(&format!("bridge.redis.{key}"));
        let keys = ["prefix", "mode", "namespaces", "python_channels", "commands"];
        !self.bridge.redis.channels.is_empty() && !keys.iter().any(is_set)
    }
}

/// `[[bridge.redis.channels]]`: a channel of messages `{"channel", "event", "data"}`.
#[derive(Clone, Debug, PartialEq)]
pub struct Channel {
    /// The channel's name in Redis.
    pub name: String,
    /// The namespace of the rooms that the messages name.
    pub namespace: String,
}

impl Default for Channel {
    fn default() -> Self {
        Channel { name: String::new(), namespace: "/".to_owned() }
    }
}

impl Default for Redis {
    fn default() -> Self {
        Redis {
            url: None,
            password_file: None,
            ca_file: None,
            prefix: "socket.io".to_owned(),
            mode: BridgeMode::In,
            namespaces: Vec::new(),
            python_channels: vec!["socketio".to_owned(), "flask-socketio".to_owned()],
            commands: Commands::default(),
            channels: Vec::new(),
        }
    }
}

choice! {
    /// The direction in which a bridge passes messages.
    BridgeMode {
        /// From Redis to clients.
        In = "in",
        /// From clients to Redis.
        Out = "out",
        /// Both directions, so that existing Socket.IO servers and this cluster act as one system.
        Both = "both"
    }
}

impl BridgeMode {
    /// Whether messages are imported from Redis.
    pub fn takes(self) -> bool {
        self != BridgeMode::Out
    }

    /// Whether messages are published to Redis.
    pub fn tells(self) -> bool {
        self != BridgeMode::In
    }
}

/// `redis://[user@]host[:port]`, or `rediss://` with TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisUrl {
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// The Redis user; `None` for the default user.
    pub user: Option<String>,
    /// Host name or IP address.
    pub host: String,
    /// The port; 6379 by default.
    pub port: u16,
}

/// The characters of a user name that are escaped in a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

impl RedisUrl {
    /// Parses a Redis URL. Parts that the bridge would ignore are refused, except a database number, because all Redis
    /// databases share their channels.
    ///
    /// The error is a clause that states the broken rule, for use in a longer message.
    fn parse(text: &str) -> Result<RedisUrl, String> {
        let url = Url::parse(text).map_err(|error| format!("its password in a file of its own ({error})"))?;
        let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let has_host = url.host().is_some_and(|host| !matches!(host, Host::Domain(name) if !is_plain(name)));
        let faults = [
            (!matches!(url.scheme(), "redis" | "rediss"), "with the scheme redis or rediss"),
            (url.password().is_some(), "its password in a file of its own"),
            (!has_host || text.contains(char::is_whitespace), "with exactly one host and no spaces"),
            (url.port() == Some(0), "with a port above 0"),
            (url.query().is_some() || url.fragment().is_some(), "without options after ? or #"),
            (
                !url.path().bytes().skip(1).all(|byte| byte.is_ascii_digit()),
                "with only a database number after the port",
            ),
        ];
        if let Some((_, why)) = faults.into_iter().find(|(is_fault, _)| *is_fault) {
            return Err(why.to_owned());
        }
        let user = percent_decode_str(url.username()).decode_utf8().map_err(|_| "with a user name in UTF-8")?;
        Ok(RedisUrl {
            tls: url.scheme() == "rediss",
            user: Some(user.into_owned()).filter(|user| !user.is_empty()),
            host: url.host_str().unwrap_or_default().to_owned(),
            port: url.port().unwrap_or(6379),
        })
    }
}

impl fmt::Display for RedisUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RedisUrl { tls, user, host, port } = self;
        let at = user.as_ref().map(|user| format!("{}@", utf8_percent_encode(user, ESCAPED))).unwrap_or_default();
        write!(f, "{}://{at}{host}:{port}", if *tls { "rediss" } else { "redis" })
    }
}

impl Setting for RedisUrl {
    fn read(raw: &Raw) -> Result<Self, String> {
        const EXPECTED: &str = "needs an address such as \"redis://10.0.0.5:6379\"";
        RedisUrl::parse(text(raw).unwrap_or_default().trim()).map_err(|rule| format!("{EXPECTED}, {rule}"))
    }

    fn literal(&self) -> String {
        quote(&self.to_string())
    }
}

/// The commands of the Socket.IO Redis adapter that the bridge executes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Commands {
    /// Whether `socketsJoin` is executed.
    pub join: bool,
    /// Whether `socketsLeave` is executed.
    pub leave: bool,
    /// Whether `disconnectSockets` is executed.
    pub disconnect: bool,
}

impl Setting for Commands {
    fn read(raw: &Raw) -> Result<Self, String> {
        let words = Vec::<String>::read(raw).ok();
        let known = |word: &String| ["join", "leave", "disconnect"].contains(&word.as_str());
        let words = words.filter(|words| words.iter().all(known));
        let words = words.ok_or_else(|| "needs a list of \"join\", \"leave\" and \"disconnect\"".to_owned())?;
        let has = |name: &str| words.iter().any(|word| word == name);
        Ok(Commands { join: has("join"), leave: has("leave"), disconnect: has("disconnect") })
    }

    fn literal(&self) -> String {
        let words = [(self.join, "join"), (self.leave, "leave"), (self.disconnect, "disconnect")];
        list(&words.iter().filter(|(on, _)| *on).map(|(_, word)| (*word).to_owned()).collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redis_url_is_read_as_written() {
        for (text, shown) in [
            ("redis://cache_1", "redis://cache_1:6379"),
            ("REDISS://app@[::1]:6380/2", "rediss://app@[::1]:6380"),
            ("redis://a%40b@10.0.0.5/", "redis://a%40b@10.0.0.5:6379"),
        ] {
            assert_eq!(RedisUrl::parse(text).unwrap().to_string(), shown);
        }
        assert_eq!(RedisUrl::parse("redis://a%40b@h").unwrap().user.as_deref(), Some("a@b"));
    }

    #[test]
    fn a_redis_url_that_could_be_misread_is_refused() {
        let rests = [
            "",
            "h:70000",
            "h:1x",
            "h:0",
            "a,b",
            "a:1,b:2",
            ":pw@h",
            "u:12/3@h",
            "u:1#x@h",
            "u:1?x@h",
            "h?ssl=true",
            "h/db",
            "h:63\t79",
        ];
        for text in rests.map(|rest| format!("redis://{rest}")).iter().map(String::as_str).chain(["h:6379", "http://h"])
        {
            assert!(RedisUrl::parse(text).is_err(), "{text}");
        }
    }
}
