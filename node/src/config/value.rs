//! Raw configuration values, and how each type is parsed from them and rendered.
//!
//! Invariants:
//! - `Setting::read(literal(x)) == x` for every type.
//! - An error states what is expected, not how parsing failed.
//! - Letter case and surrounding spaces are ignored in words, numbers and units.
//! - A duration without a unit is refused, because seconds and milliseconds are equally likely.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::IpNet;

use super::Origin;
use crate::net::url::{Url, without_password};

/// A value before it is parsed as its key's type.
#[derive(Clone, Debug, PartialEq)]
pub enum Raw {
    /// A TOML string.
    Text(String),
    /// A TOML integer.
    Integer(i64),
    /// A TOML boolean.
    Bool(bool),
    /// A TOML list of strings, or a repeated flag.
    List(Vec<String>),
    /// Untyped text from the environment or a flag.
    Word(String),
    /// A TOML table.
    Table(Vec<Node>),
    /// A TOML list of tables; never empty.
    Tables(Vec<Table>),
    /// A TOML type that no key accepts.
    Other(&'static str),
}

/// One entry of a TOML table: its name, origin and value.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    pub(super) name: String,
    pub(super) origin: Origin,
    pub(super) raw: Raw,
}

/// One table in an array of tables.
#[derive(Clone, Debug, PartialEq)]
pub struct Table {
    pub(super) origin: Origin,
    pub(super) nodes: Vec<Node>,
}

impl fmt::Display for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Raw::Text(text) | Raw::Word(text) => write!(f, "{}", quote(&without_password(text))),
            Raw::Integer(number) => write!(f, "the number {number}"),
            Raw::Bool(value) => write!(f, "{value}"),
            Raw::List(items) => write!(f, "{}", list(items)),
            Raw::Table(_) => write!(f, "a table"),
            Raw::Tables(_) => write!(f, "a list of tables"),
            Raw::Other(kind) => write!(f, "{kind}"),
        }
    }
}

/// A type that a configuration key can have.
pub(super) trait Setting: Sized {
    /// Parses a raw value. The error is phrased to follow the key's name, as in "needs true or false".
    fn read(raw: &Raw) -> Result<Self, String>;
    /// The value as a TOML literal. An unset optional value is an empty string.
    fn literal(&self) -> String;
}

pub(super) fn text(raw: &Raw) -> Option<&str> {
    match raw {
        Raw::Text(text) | Raw::Word(text) => Some(text),
        Raw::Integer(_) | Raw::Bool(_) | Raw::List(_) | Raw::Table(_) | Raw::Tables(_) | Raw::Other(_) => None,
    }
}

/// The text in lower case and without surrounding spaces.
pub(super) fn word(raw: &Raw) -> Option<String> {
    text(raw).map(|text| text.trim().to_ascii_lowercase())
}

/// Quotes text as a TOML string.
pub(super) fn quote(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

pub(super) fn list(items: &[String]) -> String {
    format!("[{}]", items.iter().map(|item| quote(item)).collect::<Vec<_>>().join(", "))
}

impl Setting for bool {
    fn read(raw: &Raw) -> Result<Self, String> {
        if let Raw::Bool(value) = raw {
            return Ok(*value);
        }
        // Environment variables and flags are untyped, so they accept all the customary words.
        let is_variable = matches!(raw, Raw::Word(_));
        match word(raw).as_deref() {
            Some("true") => Ok(true),
            Some("false") => Ok(false),
            Some("1" | "yes" | "on") if is_variable => Ok(true),
            Some("0" | "no" | "off") if is_variable => Ok(false),
            Some(_) | None => Err("needs true or false".to_owned()),
        }
    }
    fn literal(&self) -> String {
        self.to_string()
    }
}

fn integer<T: TryFrom<i64>>(raw: &Raw) -> Option<T> {
    let number = match raw {
        Raw::Integer(number) => Some(*number),
        Raw::Word(digits) | Raw::Text(digits) => digits.trim().parse().ok(),
        Raw::Bool(_) | Raw::List(_) | Raw::Table(_) | Raw::Tables(_) | Raw::Other(_) => None,
    };
    number.and_then(|number| T::try_from(number).ok())
}

impl Setting for u16 {
    fn read(raw: &Raw) -> Result<Self, String> {
        integer(raw).ok_or_else(|| "needs a whole number from 0 to 65535".to_owned())
    }
    fn literal(&self) -> String {
        self.to_string()
    }
}

impl Setting for usize {
    fn read(raw: &Raw) -> Result<Self, String> {
        integer(raw).ok_or_else(|| "needs a whole number".to_owned())
    }
    fn literal(&self) -> String {
        self.to_string()
    }
}

impl Setting for String {
    fn read(raw: &Raw) -> Result<Self, String> {
        text(raw).map(str::to_owned).ok_or_else(|| "needs text in quotes".to_owned())
    }
    fn literal(&self) -> String {
        quote(self)
    }
}

/// Refuses a path that was meant for a shell to expand. Taken literally, it would create a folder named `~` or `$HOME`.
///
/// # Errors
/// The reason, phrased to follow the name of the setting.
pub(crate) fn check_path(path: &Path) -> Result<(), &'static str> {
    let path = path.to_string_lossy();
    if path.starts_with(['~', '$']) || path.contains("${") || path.contains("$(") {
        Err("needs a full or relative path: `~` and variables are not expanded")
    } else if path.trim_matches(|c: char| c.is_whitespace() || c == '"' || c == '\'') != path {
        Err("needs a path without spaces or extra quotes around it")
    } else {
        Ok(())
    }
}

impl Setting for PathBuf {
    fn read(raw: &Raw) -> Result<Self, String> {
        let path = text(raw).filter(|path| !path.is_empty()).map(PathBuf::from).ok_or("needs a path in quotes")?;
        check_path(&path)?;
        Ok(path)
    }
    fn literal(&self) -> String {
        quote(&self.to_string_lossy())
    }
}

impl Setting for SocketAddr {
    fn read(raw: &Raw) -> Result<Self, String> {
        let address = word(raw).unwrap_or_default();
        let local = address.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
        let parsed = local.unwrap_or(address).parse().ok();
        parsed.ok_or_else(|| "needs an IP address and a port such as \"127.0.0.1:3000\"".to_owned())
    }
    fn literal(&self) -> String {
        quote(&self.to_string())
    }
}

impl Setting for Duration {
    fn read(raw: &Raw) -> Result<Self, String> {
        // Refuse the unit `M`: humantime reads it as months, but the operator may have meant minutes.
        if text(raw).is_some_and(|text| text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M")) {
            return Err("needs \"m\" for minutes or \"months\": \"M\" is ambiguous".to_owned());
        }
        let parsed = word(raw).and_then(|duration| humantime::parse_duration(&duration).ok());
        parsed.ok_or_else(|| "needs a duration with a unit such as \"25s\"".to_owned())
    }
    fn literal(&self) -> String {
        quote(&humantime::format_duration(*self).to_string())
    }
}

impl<T: Setting> Setting for Option<T> {
    fn read(raw: &Raw) -> Result<Self, String> {
        if text(raw) == Some("") { Ok(None) } else { T::read(raw).map(Some) }
    }
    fn literal(&self) -> String {
        self.as_ref().map_or_else(|| quote(""), Setting::literal)
    }
}

fn split(items: &str) -> impl Iterator<Item = &str> {
    items.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Strips one pair of enclosing quotes, if the text has one.
pub(super) fn unquoted(text: &str) -> &str {
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote).filter(|inside| !inside.contains(quote));
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

/// The items of a list as YAML writes it, `[a, b]`, or as Helm's `--set` does, `{a,b}`.
pub(super) fn enclosed_list(text: &str) -> Option<Vec<String>> {
    let inside = |open: char, close: char| {
        let inside = text.trim().strip_prefix(open)?.strip_suffix(close)?;
        // Leave text such as `[a] b,[c]` alone, because its outer brackets belong to the items and enclose no list.
        inside.find(close).is_none_or(|at| inside[..at].contains(open)).then_some(inside)
    };
    // Braces without a comma, as in `{user}`, are a placeholder in a pattern and not a list.
    let in_braces = || inside('{', '}').filter(|items| items.is_empty() || items.contains(','));
    Some(split(inside('[', ']').or_else(in_braces)?).map(|item| unquoted(item).to_owned()).collect())
}

impl Setting for Vec<String> {
    fn read(raw: &Raw) -> Result<Self, String> {
        match raw {
            Raw::List(items) => Ok(items.iter().map(|item| item.trim().to_owned()).collect()),
            Raw::Word(items) | Raw::Text(items) => {
                Ok(enclosed_list(items).unwrap_or_else(|| split(items).map(str::to_owned).collect()))
            }
            Raw::Integer(_) | Raw::Bool(_) | Raw::Table(_) | Raw::Tables(_) | Raw::Other(_) => {
                Err("needs a list of texts such as [\"a\", \"b\"]".to_owned())
            }
        }
    }
    fn literal(&self) -> String {
        list(self)
    }
}

/// An amount of bytes, written as a whole number or with a unit: `"64KiB"`, `"1MB"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub u64);

impl Size {
    /// The number of bytes as a `usize`, saturating at `usize::MAX`.
    pub fn bytes(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl Setting for Size {
    fn read(raw: &Raw) -> Result<Self, String> {
        let with_unit = || {
            let size = word(raw).filter(|size| size.ends_with(|last: char| last.is_ascii_alphabetic()))?;
            size.parse::<bytesize::ByteSize>().ok().map(|size| size.as_u64())
        };
        integer(raw).or_else(with_unit).map(Size).ok_or_else(|| "needs a size with a unit such as \"64KiB\"".to_owned())
    }
    fn literal(&self) -> String {
        const UNITS: [(u64, &str); 6] = [
            (1 << 30, "GiB"),
            (1 << 20, "MiB"),
            (1 << 10, "KiB"),
            (1_000_000_000, "GB"),
            (1_000_000, "MB"),
            (1_000, "kB"),
        ];
        let exact = UNITS.iter().find(|(unit, _)| self.0 > 0 && self.0.is_multiple_of(*unit));
        let (unit, name) = exact.copied().unwrap_or((1, "B"));
        quote(&format!("{}{name}", self.0 / unit))
    }
}

/// Defines an enum for a key that takes one of a fixed set of words.
macro_rules! choice {
    ($(#[$meta:meta])* $name:ident { $($variants:tt)+ }) => {
        choice! { $(#[$meta])* pub $name { $($variants)+ } }
    };
    ($(#[$meta:meta])* $vis:vis $name:ident { $($(#[$variant_meta:meta])* $variant:ident = $word:literal),+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        $vis enum $name { $($(#[$variant_meta])* $variant),+ }

        impl $name {
            /// The value as it is written in the configuration.
            $vis fn as_str(self) -> &'static str {
                match self { $($name::$variant => $word),+ }
            }
        }

        impl $crate::config::value::Setting for $name {
            fn read(raw: &$crate::config::Raw) -> Result<Self, String> {
                let word = $crate::config::value::word(raw).unwrap_or_default().replace('-', "_");
                let found = [$($name::$variant),+].into_iter().find(|it| it.as_str().eq_ignore_ascii_case(&word));
                found.ok_or_else(|| format!("needs one of {}", [$(concat!("\"", $word, "\"")),+].join(", ")))
            }
            fn literal(&self) -> String {
                $crate::config::value::quote(self.as_str())
            }
        }
    };
}
pub(super) use choice;

choice! {
    /// The storage backend for recent history.
    StoreKind {
        /// On disk, in `store.dir`.
        Sled = "sled",
        /// In memory, and lost when the process exits.
        Memory = "memory"
    }
}

choice! {
    /// How the minority side of a partition handles publishes.
    Minority {
        /// Accepts publishes. The histories are merged without loss when the partition heals.
        Serve = "serve",
        /// Refuses publishes with `no_quorum`. History can still be read.
        ReadOnly = "read_only"
    }
}

choice! {
    /// The format of log lines.
    LogFormat {
        /// Human-readable text.
        Text = "text",
        /// One JSON object per line.
        Json = "json"
    }
}

/// The transports that are offered; at least one is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transports {
    /// HTTP long-polling.
    pub polling: bool,
    /// WebSocket, directly and by upgrade.
    pub websocket: bool,
}

impl Setting for Transports {
    fn read(raw: &Raw) -> Result<Self, String> {
        let mut words = Vec::<String>::read(raw).unwrap_or_default();
        words.iter_mut().for_each(|word| word.make_ascii_lowercase());
        let known = |word: &String| word == "polling" || word == "websocket";
        if words.is_empty() || !words.iter().all(known) {
            return Err("needs a list of \"polling\" and \"websocket\", at least one".to_owned());
        }
        let has = |name: &str| words.iter().any(|word| word == name);
        Ok(Transports { polling: has("polling"), websocket: has("websocket") })
    }
    fn literal(&self) -> String {
        let words = [(self.polling, "polling"), (self.websocket, "websocket")];
        list(&words.iter().filter(|(on, _)| *on).map(|(_, word)| (*word).to_owned()).collect::<Vec<_>>())
    }
}

/// A list of IP networks in CIDR notation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks(pub Vec<IpNet>);

impl Networks {
    /// Whether any of the networks contains the address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }
}

impl Setting for Networks {
    fn read(raw: &Raw) -> Result<Self, String> {
        const EXPECTED: &str = "needs a list of networks such as [\"10.0.0.0/8\", \"192.0.2.7\"]";
        let network = |item: &String| {
            let address = || item.parse::<IpAddr>().map(IpNet::from);
            item.parse().or_else(|_| address()).map_err(|_| EXPECTED.to_owned())
        };
        let items = Vec::<String>::read(raw).map_err(|_| EXPECTED.to_owned())?;
        items.iter().map(network).collect::<Result<_, _>>().map(Networks)
    }
    fn literal(&self) -> String {
        list(&self.0.iter().map(ToString::to_string).collect::<Vec<_>>())
    }
}

impl Setting for Url {
    fn read(raw: &Raw) -> Result<Self, String> {
        text(raw).unwrap_or_default().parse()
    }
    fn literal(&self) -> String {
        quote(&self.uri().to_string())
    }
}
