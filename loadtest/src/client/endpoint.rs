//! One server address, and what a client needs to reach Engine.IO there: host name, path, TLS and compression.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::request::{Extras, USER_AGENT};

/// The path of Engine.IO, unless the server is configured otherwise.
pub(crate) const DEFAULT_PATH: &str = "/socket.io/";

/// The compression that clients offer. The server decides whether to use it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Compression {
    /// No offer.
    #[default]
    Off,
    /// What a browser offers: permessage-deflate for WebSocket, and gzip for polling.
    On,
    /// The same, but the server must compress every WebSocket message independently.
    NoContextTakeover,
}

/// A server to connect to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    /// One address of the URL's host.
    pub(crate) address: SocketAddr,
    /// The value of the `Host` header.
    pub(crate) host: String,
    /// The path of Engine.IO.
    pub(crate) path: String,
    /// The name that the server's certificate must have; `None` without TLS.
    pub(crate) tls_name: Option<String>,
    /// The compression to offer.
    pub(crate) compression: Compression,
    /// The query, headers and cookies of a journey's user.
    #[serde(skip)]
    pub(crate) extras: Option<Extras>,
}

impl Endpoint {
    /// A server at the default path, without TLS or compression.
    pub(crate) fn plain(address: SocketAddr) -> Endpoint {
        let (host, path) = (address.to_string(), DEFAULT_PATH.to_owned());
        Endpoint { address, host, path, tls_name: None, compression: Compression::Off, extras: None }
    }

    /// The request line and the common headers of an Engine.IO request.
    pub(super) fn request_start(&self, method: &str, transport: &str, sid: Option<&str>) -> String {
        let Endpoint { host, path, .. } = self;
        let sid = sid.map(|sid| format!("&sid={sid}")).unwrap_or_default();
        let target = format!("{path}?EIO=4&transport={transport}{sid}");
        match &self.extras {
            Some(extras) => extras.request_start(method, &target, &[("Host", host), ("User-Agent", USER_AGENT)]),
            None => format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {USER_AGENT}\r\n"),
        }
    }

    /// Stores the cookies of an Engine.IO response for a journey's user. A balancer may route by them.
    pub(super) fn store_cookies(&self, headers: &[String]) {
        if let Some(extras) = &self.extras {
            extras.cookies().store(headers, &self.path);
        }
    }
}

impl Compression {
    /// Whether clients offer no compression.
    pub(crate) fn is_off(&self) -> bool {
        *self == Compression::Off
    }
}

impl FromStr for Compression {
    type Err = String;

    fn from_str(text: &str) -> Result<Compression, String> {
        match text.trim().to_ascii_lowercase().replace('_', "-").as_str() {
            "off" | "false" => Ok(Compression::Off),
            "on" | "true" => Ok(Compression::On),
            "no-context-takeover" => Ok(Compression::NoContextTakeover),
            _ => Err(format!("unknown compression `{text}`; expected `on`, `no-context-takeover` or `off`")),
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Compression::Off => "off",
            Compression::On => "on",
            Compression::NoContextTakeover => "no-context-takeover",
        })
    }
}
