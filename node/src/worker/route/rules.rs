//! Finds the routing keys in requests, packets and responses, by the rules of `workers.route_by`.

use std::borrow::Cow;

use http::{HeaderMap, Uri, header};
use percent_encoding::percent_decode_str;
use protocol::socketio::{Step, select};
use smallvec::SmallVec;

use super::RouteKey;
use crate::config::{NodeConfig, route_by::RouteBy};

/// A key that a rule has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Match<'a> {
    /// The rule's index in the list.
    pub(crate) rule: u8,
    pub(crate) key: RouteKey,
    pub(crate) text: Cow<'a, str>,
}

impl Match<'_> {
    pub(crate) fn into_owned(self) -> Match<'static> {
        Match { rule: self.rule, key: self.key, text: self.text.into_owned().into() }
    }
}

/// In the order of the rules.
pub(crate) type Matches<'a> = SmallVec<Match<'a>, 2>;

/// A set of `ack` rules, as one bit for each index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AckRules(u32);

/// A view of a node's rules.
#[derive(Clone, Copy)]
pub(crate) struct Rules<'r>(&'r [RouteBy]);

impl<'r> Rules<'r> {
    pub(crate) fn of(config: &'r NodeConfig) -> Rules<'r> {
        Rules(config.workers.route_rules())
    }

    /// The keys of a Socket.IO handshake, whose path is never one.
    pub(crate) fn in_handshake<'a>(self, uri: &'a Uri, headers: &'a HeaderMap) -> Matches<'a> {
        self.find(|_, rule| rule.reads_handshakes().then(|| in_head(rule, uri, headers))?)
    }

    /// Whether a rule reads the body of a request for this path.
    pub(crate) fn reads_request(self, path: &str) -> bool {
        self.0.iter().any(|rule| matches!(rule, RouteBy::Request(pattern, _) if pattern.matches(path)))
    }

    /// The keys of a request for the application.
    pub(crate) fn in_request<'a>(self, uri: &'a Uri, headers: &'a HeaderMap, body: &'a str) -> Matches<'a> {
        self.find(|_, rule| {
            let RouteBy::Request(pattern, fields) = rule else { return in_head(rule, uri, headers) };
            pattern.matches(uri.path()).then(|| in_body(body, fields))?
        })
    }

    pub(crate) fn in_auth(self, auth: &str) -> Matches<'_> {
        self.find(|_, rule| if let RouteBy::Auth(path) = rule { select(auth, path) } else { None })
    }

    /// The keys of a client's event. `json` is the array that begins with its name.
    pub(crate) fn in_event<'a>(self, name: &str, json: &'a str) -> Matches<'a> {
        self.find(|_, rule| {
            let RouteBy::Event(pattern, path) = rule else { return None };
            pattern.matches(name).then(|| select(json, path))?
        })
    }

    /// The keys of an event of the application. `json` is the array that begins with its name.
    pub(crate) fn in_emit(self, json: &str) -> Matches<'_> {
        let mut name = None;
        self.find(|_, rule| {
            let RouteBy::Emit(pattern, path) = rule else { return None };
            let name = name.get_or_insert_with(|| select(json, &[Step::Index(0)])).as_deref()?;
            pattern.matches(name).then(|| select(json, path))?
        })
    }

    /// The rules that read the ack for a client's event, if there are any.
    pub(crate) fn for_ack(self, name: &str) -> Option<AckRules> {
        let reads = |(_, rule): &(usize, &RouteBy)| matches!(rule, RouteBy::Ack(pattern, _) if pattern.matches(name));
        let bits = self.0.iter().enumerate().filter(reads).fold(0, |bits, (index, _)| bits | 1 << index);
        (bits != 0).then_some(AckRules(bits))
    }

    pub(crate) fn in_ack(self, AckRules(bits): AckRules, json: &str) -> Matches<'_> {
        self.find(|index, rule| {
            let RouteBy::Ack(_, path) = rule else { return None };
            (bits & 1 << index != 0).then(|| select(json, path))?
        })
    }

    /// Whether a rule reads the response to a request for this path.
    pub(crate) fn reads_reply(self, path: &str) -> bool {
        self.0.iter().any(|rule| matches!(rule, RouteBy::Reply(pattern, _) if pattern.matches(path)))
    }

    /// The keys in the body of the response to a request for this path.
    pub(crate) fn in_reply<'a>(self, path: &str, body: &'a str) -> Matches<'a> {
        self.find(|_, rule| {
            let RouteBy::Reply(pattern, fields) = rule else { return None };
            pattern.matches(path).then(|| in_body(body, fields))?
        })
    }

    /// The keys in the target of a redirect, if a rule reads the response to `path`. They count for that rule.
    pub(crate) fn in_redirect(self, path: &str, target: &Uri) -> Matches<'static> {
        let reads = |rule: &RouteBy| matches!(rule, RouteBy::Reply(pattern, _) if pattern.matches(path));
        let Some((rule, _)) = (0..).zip(self.0).find(|(_, rule)| reads(rule)) else { return Matches::new() };
        self.in_request(target, &HeaderMap::new(), "").into_iter().map(|it| Match { rule, ..it.into_owned() }).collect()
    }

    fn find<'a>(self, mut read: impl FnMut(u8, &RouteBy) -> Option<Cow<'a, str>>) -> Matches<'a> {
        let mut matches = Matches::new();
        for (rule, by) in (0..).zip(self.0) {
            if let Some(text) = read(rule, by) {
                matches.push(Match { rule, key: self.key_of(&text), text });
            }
        }
        matches
    }

    /// People type the keys that travel in messages, and applications often ignore their letter case and padding. Two
    /// spellings that the application tells apart merely share a worker.
    fn key_of(self, text: &str) -> RouteKey {
        let is_lower = |byte: u8| byte.is_ascii_graphic() && !byte.is_ascii_uppercase();
        if text.bytes().all(is_lower) || !self.0.iter().any(RouteBy::reads_messages) {
            RouteKey::of(text.as_bytes())
        } else {
            RouteKey::of(text.trim().to_lowercase().as_bytes())
        }
    }
}

fn in_head<'a>(rule: &RouteBy, uri: &'a Uri, headers: &'a HeaderMap) -> Option<Cow<'a, str>> {
    match rule {
        RouteBy::Query(name) => as_written_or_lower(name, |name| parameter(uri.query()?, name)),
        RouteBy::Cookie(name) => as_written_or_lower(name, |name| cookie(headers, name)),
        RouteBy::Header(name) => Some(String::from_utf8_lossy(headers.get(name)?.as_bytes())),
        RouteBy::Path(pattern) => Some(percent_decode_str(pattern.key(uri.path())?).decode_utf8_lossy()),
        RouteBy::Request(..)
        | RouteBy::Namespace
        | RouteBy::Auth(_)
        | RouteBy::Event(..)
        | RouteBy::Emit(..)
        | RouteBy::Ack(..)
        | RouteBy::Reply(..) => None,
    }
}

/// Reads a body that is JSON, a form, or the key itself.
fn in_body<'a>(body: &'a str, fields: &[Step]) -> Option<Cow<'a, str>> {
    let body = body.trim();
    match fields {
        _ if body.is_empty() || body.starts_with(['{', '[', '"']) => select(body, fields),
        [] => Some(body.into()),
        [Step::Field(name)] => parameter(body, name),
        _ => None,
    }
}

fn as_written_or_lower<T>(name: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
    find(name).or_else(|| find(&name.to_ascii_lowercase()))
}

fn parameter<'a>(form: &'a str, name: &str) -> Option<Cow<'a, str>> {
    url::form_urlencoded::parse(form.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value)
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<Cow<'a, str>> {
    let mut pairs = headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs
        .find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
        .map(String::from_utf8_lossy)
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn parsed(rules: &[&str]) -> Vec<RouteBy> {
        rules.iter().map(|rule| rule.parse().unwrap()).collect()
    }

    fn texts(matches: &Matches<'_>) -> Vec<String> {
        matches.iter().map(|it| format!("{} {}", it.rule, it.text)).collect()
    }

    #[test]
    fn the_exact_name_is_preferred_to_its_lower_case() {
        let rules = parsed(&["query:roomId", "cookie:roomId"]);
        for (sent, expected) in
            [("roomid=a&roomId=b", &["0 b", "1 b"][..]), ("roomid=a", &["0 a", "1 a"]), ("ROOMID=a", &[])]
        {
            let request = Request::get(format!("/?{sent}")).header("cookie", sent.replace('&', "; ")).body(()).unwrap();
            assert_eq!(texts(&Rules(&rules).in_handshake(request.uri(), request.headers())), expected);
        }
    }

    #[test]
    fn a_path_is_a_key_only_in_a_request_for_the_application() {
        let rules = parsed(&["path:/:key"]);
        let uri = Uri::from_static("/caf%C3%A9/");
        assert_eq!(texts(&Rules(&rules).in_request(&uri, &HeaderMap::new(), "")), ["0 café"]);
        assert!(Rules(&rules).in_handshake(&uri, &HeaderMap::new()).is_empty());
    }

    #[test]
    fn the_body_of_a_request_is_json_or_a_form() {
        let rules = parsed(&["request:/join[0].pin"]);
        for (path, body, expected) in [
            ("/join", r#" {"pin": 7}"#, &["0 7"][..]),
            ("/join", "name=Ada&pin=a%20b", &["0 a b"]),
            ("/join", "", &[]),
            ("/leave", "pin=7", &[]),
        ] {
            assert_eq!(texts(&Rules(&rules).in_request(&Uri::from_static(path), &HeaderMap::new(), body)), expected);
        }
    }

    #[test]
    fn each_kind_of_message_has_its_own_rules() {
        let rules = parsed(&["event:join[0]", "event:*[1].id", "emit:game:*[0]", "ack:make[1]", "reply:/make[0]"]);
        let rules = Rules(&rules);
        assert_eq!(texts(&rules.in_event("join", r#"["join","a",{"id":7}]"#)), ["0 a", "1 7"]);
        assert_eq!(texts(&rules.in_emit(r#"["game:made","b",{"id":7}]"#)), ["2 b"]);
        assert_eq!(texts(&rules.in_ack(rules.for_ack("make").unwrap(), r#"[null,"c"]"#)), ["3 c"]);
        assert_eq!(rules.for_ack("join"), None);
        for body in ["7-up\n", r#""7-up""#] {
            assert_eq!(texts(&rules.in_reply("/make", body)), ["4 7-up"]);
        }
    }

    #[test]
    fn letter_case_and_padding_count_only_without_rules_for_messages() {
        let are_equal = |rules: &[&str]| Rules(&parsed(rules)).key_of(" ÄB1") == Rules(&parsed(rules)).key_of("äb1");
        assert!(are_equal(&["query:game", "event:join[0]"]));
        assert!(!are_equal(&["query:game"]));
    }
}
