//! The values that clients and the application have exchanged during `starling check`, each with the place where a rule
//! of `workers.route_by` could read it.
//!
//! Invariant: a value is kept only as a hash. Names that look like ids are not kept at all, because places are printed.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    ops::Range,
};

use http::{HeaderMap, Uri, header};
use percent_encoding::percent_decode_str;
use serde_json::Value as Json;

use crate::worker::route::RouteKey;

/// The most sightings that are kept.
const SIGHTINGS_MAX: usize = 20_000;
/// The most values that are kept for one place of one connection, so that coordinates do not use up the sightings.
const PLACE_VALUES_MAX: usize = 32;
/// Larger messages are not read.
pub(crate) const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// How many levels of a message are read, and how many elements of an array.
const DEPTH_MAX: usize = 5;
const ELEMENTS_MAX: usize = 4;
const NAME_BYTES_MAX: usize = 48;
const SEGMENTS_MAX: usize = 8;
const ENGINE_PARAMETERS: [&str; 6] = ["EIO", "transport", "t", "sid", "b64", "j"];

/// The kinds of rule, in the order in which they are proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Kind {
    Event,
    Request,
    Query,
    Auth,
    Path,
    Header,
    Cookie,
    Namespace,
    Emit,
    Ack,
    Reply,
}

/// Where a value was. It is displayed as the rule that reads it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) kind: Kind,
    /// The name of the event or parameter, or the URL's path. For [`Kind::Path`], the segments before the value.
    pub(crate) name: String,
    /// The way into the message, such as `[0].game`. For [`Kind::Path`], the segments after the value.
    pub(crate) rest: String,
}

impl Place {
    pub(crate) fn is_from_client(&self) -> bool {
        self.kind < Kind::Emit
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Place { kind, name, rest } = self;
        let prefix = format!("{kind:?}").to_lowercase();
        if *kind == Kind::Path {
            write!(f, "{prefix}:{name}/:key{rest}")
        } else {
            write!(f, "{prefix}:{name}{}", rest.trim_start_matches('.'))
        }
    }
}

/// The client's side of a message. The node cannot tell which tab has sent a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Party {
    /// By its number in the order of the handshakes.
    Connection(usize),
    /// A request and its response, by the time of the request.
    Request(u64),
    /// The recipients of a broadcast, by its time.
    Broadcast(u64),
}

impl Party {
    pub(crate) fn connection(self) -> Option<usize> {
        if let Party::Connection(number) = self { Some(number) } else { None }
    }
}

/// The party and the time of a message. Times only give the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) party: Party,
    pub(crate) at: u64,
}

/// A string or an integer. Letter case and padding do not count, as in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Value {
    hash: RouteKey,
    /// Whether it is too long to occur twice by chance.
    pub(crate) is_long: bool,
}

impl Value {
    pub(crate) fn of(text: &str) -> Value {
        let text = text.trim().to_lowercase();
        Value { hash: RouteKey::of(text.as_bytes()), is_long: text.len() > 3 }
    }
}

/// The first occurrence of a value at a place, for one connection or for all other parties.
#[derive(Debug)]
pub(crate) struct Sighting {
    pub(crate) message: Message,
    pub(crate) place: Place,
    pub(crate) value: Value,
    /// Whether the value has a digit or an inner capital, unlike a word such as `lobby`.
    pub(crate) looks_random: bool,
}

/// What the node has seen during one try of the application.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    time: u64,
    /// When each connection was open.
    lifetimes: Vec<Range<u64>>,
    sightings: Vec<Sighting>,
    known: HashMap<(Option<usize>, Place), HashSet<Value>>,
}

impl Traffic {
    pub(crate) fn sightings(&self) -> &[Sighting] {
        &self.sightings
    }

    pub(crate) fn is_full(&self) -> bool {
        self.sightings.len() >= SIGHTINGS_MAX
    }

    pub(crate) fn connections(&self) -> usize {
        self.lifetimes.len()
    }

    /// Whether two connections were open at once, and so are not one tab before and after a reload.
    pub(crate) fn are_two_tabs(&self, first: usize, second: usize) -> bool {
        let lifetimes = self.lifetimes.get(first).zip(self.lifetimes.get(second));
        first != second && lifetimes.is_some_and(|(a, b)| a.start < b.end && b.start < a.end)
    }

    /// Returns a time after all earlier ones.
    pub(crate) fn tick(&mut self) -> u64 {
        self.time += 1;
        self.time
    }

    pub(crate) fn open(&mut self) -> usize {
        let at = self.tick();
        self.lifetimes.push(at..u64::MAX);
        self.lifetimes.len() - 1
    }

    pub(crate) fn close(&mut self, connection: usize) {
        let at = self.tick();
        if let Some(lifetime) = self.lifetimes.get_mut(connection) {
            lifetime.end = at;
        }
    }

    /// Adds the query, the cookies and the application's own headers of a handshake or a request.
    pub(crate) fn add_head(&mut self, message: Message, uri: &Uri, headers: &HeaderMap) {
        let mut add = |kind, name: &str, text: &str| {
            if is_name(name, "_-.") {
                self.add(message, Place { kind, name: name.to_owned(), rest: String::new() }, text);
            }
        };
        for (name, text) in url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
            if message.party.connection().is_none() || !ENGINE_PARAMETERS.contains(&&*name) {
                add(Kind::Query, &name, &text);
            }
        }
        for (name, text) in headers.iter().filter_map(|(name, text)| Some((name, text.to_str().ok()?))) {
            if name == header::COOKIE {
                for (name, text) in text.split(';').filter_map(|pair| pair.trim().split_once('=')) {
                    add(Kind::Cookie, name, text);
                }
            } else if name.as_str().starts_with("x-") {
                add(Kind::Header, name.as_str(), text);
            }
        }
    }

    /// Adds the segments of a request's path, except file names.
    pub(crate) fn add_path(&mut self, message: Message, path: &str) {
        let segments = Vec::from_iter(segments(path).take(SEGMENTS_MAX));
        for (at, segment) in segments.iter().enumerate().filter(|(_, segment)| !segment.contains('.')) {
            let place = Place { kind: Kind::Path, name: pattern(&segments[..at]), rest: pattern(&segments[at + 1..]) };
            self.add(message, place, &percent_decode_str(segment).decode_utf8_lossy());
        }
    }

    /// Adds the target of a redirect: as the response to `path`, and as the request that follows.
    pub(crate) fn add_redirect(&mut self, message: Message, path: &str, target: &Uri) {
        let query = url::form_urlencoded::parse(target.query().unwrap_or_default().as_bytes()).map(|(_, text)| text);
        for text in segments(target.path()).map(|it| percent_decode_str(it).decode_utf8_lossy()).chain(query) {
            self.add_body(message, Kind::Reply, path, &text.into());
        }
        self.add_path(message, target.path());
        self.add_head(message, target, &HeaderMap::new());
    }

    /// Adds the body of a request or a response.
    pub(crate) fn add_body(&mut self, message: Message, kind: Kind, path: &str, body: &Json) {
        let name = pattern(&Vec::from_iter(segments(path).take(SEGMENTS_MAX)));
        let name = if name.is_empty() { "/".to_owned() } else { name };
        self.add_json(message, Place { kind, name, rest: "[0]".to_owned() }, body, 1);
    }

    pub(crate) fn add_namespace(&mut self, message: Message, namespace: &str) {
        if namespace != "/" {
            self.add(message, Place { kind: Kind::Namespace, name: String::new(), rest: String::new() }, namespace);
        }
    }

    /// Adds the JSON of a packet. That of an event begins with the event's name.
    pub(crate) fn add_packet(&mut self, message: Message, kind: Kind, name: &str, json: &str) {
        if json.len() > MESSAGE_BYTES_MAX || !(kind == Kind::Auth || is_name(name, "_-.:/ ")) {
            return;
        }
        let Ok(mut json) = serde_json::from_str::<Json>(json) else { return };
        if let (Kind::Event | Kind::Emit, Json::Array(arguments)) = (kind, &mut json) {
            arguments.drain(..arguments.len().min(1));
        }
        self.add_json(message, Place { kind, name: name.to_owned(), rest: String::new() }, &json, 0);
    }

    fn add_json(&mut self, message: Message, place: Place, json: &Json, depth: usize) {
        let inner = |step: String| Place { rest: place.rest.clone() + &step, ..place.clone() };
        match json {
            _ if depth > DEPTH_MAX => {}
            Json::Array(elements) => {
                for (index, element) in elements.iter().enumerate().take(ELEMENTS_MAX) {
                    self.add_json(message, inner(format!("[{index}]")), element, depth + 1);
                }
            }
            Json::Object(fields) if !fields.contains_key("_placeholder") => {
                for (name, field) in fields.iter().filter(|(name, _)| is_name(name, "_-$")) {
                    self.add_json(message, inner(format!(".{name}")), field, depth + 1);
                }
            }
            Json::String(text) if text.starts_with(['[', '{']) => {
                if let Ok(json) = serde_json::from_str(text) {
                    self.add_json(message, place, &json, depth + 1);
                }
            }
            Json::String(text) => self.add(message, place, text),
            Json::Number(number) if !number.is_f64() => self.add(message, place, &number.to_string()),
            Json::Object(_) | Json::Number(_) | Json::Bool(_) | Json::Null => {}
        }
    }

    fn add(&mut self, message: Message, place: Place, text: &str) {
        if self.is_full() || text.trim().is_empty() {
            return;
        }
        let value = Value::of(text);
        let known = self.known.entry((message.party.connection(), place.clone())).or_default();
        if known.len() < PLACE_VALUES_MAX && known.insert(value) {
            let looks_random = text.chars().skip(1).any(|it| it.is_ascii_digit() || it.is_ascii_uppercase());
            self.sightings.push(Sighting { message, place, value, looks_random });
        }
    }
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

/// Joins the segments of a path, with `*` for each that may be an id.
fn pattern(segments: &[&str]) -> String {
    segments.iter().flat_map(|segment| ["/", if is_name(segment, "_-.") { segment } else { "*" }]).collect()
}

/// Whether a text looks like a name that a programmer has written: letters, these `signs`, and at most one digit.
fn is_name(text: &str, signs: &str) -> bool {
    let capitals = text.chars().filter(|it| it.is_uppercase()).count();
    let is_random = capitals > 4 && text.contains(char::is_lowercase) && 3 * capitals > text.len();
    text.len() <= NAME_BYTES_MAX
        && !is_random
        && text.contains(char::is_alphabetic)
        && text.chars().filter(char::is_ascii_digit).count() <= 1
        && text.chars().all(|it| it.is_alphanumeric() || signs.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: Message = Message { party: Party::Connection(0), at: 1 };

    fn places(traffic: &Traffic) -> Vec<String> {
        traffic.sightings().iter().map(|it| it.place.to_string()).collect()
    }

    #[test]
    fn a_place_is_a_rule_and_has_no_id() {
        let mut traffic = Traffic::default();
        traffic.add_packet(MESSAGE, Kind::Event, "join", r#"["join",{"HhJSzePBPspIGDTz":{"a":1}},"{\"game\":7}"]"#);
        traffic.add_packet(MESSAGE, Kind::Emit, "game:4711", r#"["game:4711","a"]"#);
        traffic.add_packet(MESSAGE, Kind::Auth, "", r#"{"user":{"team":"a"},"empty":""}"#);
        traffic.add_path(MESSAGE, "/v1/4711/a.js");
        traffic.add_head(MESSAGE, &Uri::from_static("/?EIO=4&room=a"), &HeaderMap::new());
        let expected =
            ["event:join[1].game", "auth:user.team", "path:/:key/*/a.js", "path:/v1/:key/a.js", "query:room"];
        assert_eq!(places(&traffic), expected);
    }

    #[test]
    fn the_values_of_a_place_and_all_sightings_are_bounded() {
        let mut traffic = Traffic::default();
        for number in 0..1_000 {
            traffic.add_packet(MESSAGE, Kind::Ack, "draw", &format!("[{number}]"));
        }
        assert_eq!(traffic.sightings().len(), PLACE_VALUES_MAX);
        for number in 0..SIGHTINGS_MAX {
            traffic.add_path(Message { party: Party::Connection(number), at: 1 }, "/a");
        }
        assert_eq!(traffic.sightings().len(), SIGHTINGS_MAX);
    }
}
