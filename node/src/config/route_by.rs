//! `workers.route_by`: the rules that find the routing keys, which select a worker.

mod patterns;
#[cfg(test)]
mod tests;

use std::fmt;

use protocol::socketio::Step;

pub(crate) use self::patterns::{EventPattern, PathPattern};
use super::value::{Raw, Setting, enclosed_list, list, text};

/// The most rules in the list.
pub(crate) const RULES_MAX: usize = 32;
/// The form of each kind of rule.
const FORMS: [&str; 11] = [
    "query:NAME",
    "cookie:NAME",
    "header:NAME",
    "path:/games/:key",
    "request:/PATH[0].FIELD",
    "auth:NAME",
    "event:NAME[0].FIELD",
    "emit:NAME[0].FIELD",
    "ack:NAME[0].FIELD",
    "reply:/PATH[0].FIELD",
    "namespace",
];
const NO_LIST: &str =
    r#"needs a rule such as "query:NAME" or "event:NAME[0].FIELD", a list of rules, or the empty list []"#;
/// Why an instance without `workers.route_by` does not linger, and what to set.
pub(crate) const NEEDED_TO_LINGER: &str = "lingering needs workers.route_by, because new clients would not share rooms or memory with those of the old process";
pub(crate) const HOW_TO_LINGER: &str = "start with the rules that name a room, as in --route-by query:game, or with \
    STARLING_WORKERS__ROUTE_BY=[] if sockets share no state in a process";

/// The rules of `workers.route_by`. An empty list states that sockets share no state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouteRules(Vec<RouteBy>);

impl RouteRules {
    pub(super) fn all(&self) -> &[RouteBy] {
        &self.0
    }
}

impl Setting for RouteRules {
    fn read(raw: &Raw) -> Result<Self, String> {
        let mut items = Vec::<String>::read(raw).map_err(|_| NO_LIST.to_owned())?;
        // An empty list permits lingering, so stray text such as "," must not count as one.
        if items.is_empty() && text(raw).is_some_and(|text| enclosed_list(text).is_none()) {
            return Err(NO_LIST.to_owned());
        }
        if items == ["[]"] {
            items.clear();
        }
        let rules: Vec<_> = items.iter().map(|item| item.parse()).collect::<Result<_, _>>()?;
        if rules.len() > RULES_MAX {
            Err(format!("takes at most {RULES_MAX} rules"))
        } else if rules.len() > 1 && rules.contains(&RouteBy::Namespace) {
            Err(r#"takes "namespace" only as its single rule"#.to_owned())
        } else {
            Ok(RouteRules(rules))
        }
    }

    fn literal(&self) -> String {
        list(&Vec::from_iter(self.0.iter().map(ToString::to_string)))
    }
}

/// Where a routing key comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RouteBy {
    Query(String),
    Cookie(String),
    Header(http::HeaderName),
    Path(PathPattern),
    /// A value in the body of an HTTP request.
    Request(PathPattern, Vec<Step>),
    /// The namespace of a connection's first CONNECT.
    Namespace,
    /// A field of a socket's `auth`.
    Auth(Vec<Step>),
    /// An argument of a client's event. The path starts in the packet's array, whose first element is the name.
    Event(EventPattern, Vec<Step>),
    /// The same for an event of the application.
    Emit(EventPattern, Vec<Step>),
    /// An argument of the application's ack for a client's event.
    Ack(EventPattern, Vec<Step>),
    /// A value in the body of an HTTP response.
    Reply(PathPattern, Vec<Step>),
}

impl RouteBy {
    /// Whether the key is in a handshake's request.
    pub(crate) fn reads_handshakes(&self) -> bool {
        matches!(self, RouteBy::Query(_) | RouteBy::Cookie(_) | RouteBy::Header(_))
    }

    /// Whether the key is in a Socket.IO packet or in an HTTP body.
    pub(crate) fn reads_messages(&self) -> bool {
        !self.reads_handshakes() && !matches!(self, RouteBy::Path(_) | RouteBy::Namespace)
    }

    fn of_kind(kind: &str, subject: &str) -> Option<RouteBy> {
        let after_name = |(name, index, fields): (&str, usize, Vec<Step>)| {
            Some((EventPattern::new(name), [vec![Step::Index(index.checked_add(1)?)], fields].concat()))
        };
        Some(match kind {
            _ if subject.is_empty() => return (kind == "namespace").then_some(RouteBy::Namespace),
            "query" => RouteBy::Query(subject.to_owned()),
            "cookie" => RouteBy::Cookie(subject.to_owned()),
            "header" => RouteBy::Header(subject.parse().ok()?),
            "path" => RouteBy::Path(PathPattern::with_key(subject)?),
            "auth" => RouteBy::Auth(steps(&format!(".{subject}"))?),
            "event" => after_name(argument(subject)?).map(|(name, path)| RouteBy::Event(name, path))?,
            "emit" => after_name(argument(subject)?).map(|(name, path)| RouteBy::Emit(name, path))?,
            "ack" => {
                let (name, index, fields) = argument(subject)?;
                RouteBy::Ack(EventPattern::new(name), [vec![Step::Index(index)], fields].concat())
            }
            "request" => in_body(subject).map(|(path, fields)| RouteBy::Request(path, fields))?,
            "reply" => in_body(subject).map(|(path, fields)| RouteBy::Reply(path, fields))?,
            _ => return None,
        })
    }
}

impl std::str::FromStr for RouteBy {
    type Err = String;

    fn from_str(text: &str) -> Result<RouteBy, String> {
        let (kind, subject) = text.split_once(':').unwrap_or((text, ""));
        let kind = kind.trim().to_ascii_lowercase();
        RouteBy::of_kind(&kind, subject.trim()).ok_or_else(|| {
            let is_similar = |form: &&str| strsim::damerau_levenshtein(form.split(':').next().unwrap_or(form), &kind) <= 1;
            match FORMS.into_iter().find(is_similar) {
                Some(form) if form.contains('[') => format!(
                    "needs {form:?} in place of {text:?}. The number counts the arguments from 0, and .FIELD is optional"
                ),
                Some(form) => format!("needs {form:?} in place of {text:?}"),
                None => format!("needs {} in place of {text:?}", FORMS.map(|form| format!("{form:?}")).join(" or ")),
            }
        })
    }
}

/// Splits `NAME[0].a.b` into the name, the argument's index, and the steps within that argument.
fn argument(text: &str) -> Option<(&str, usize, Vec<Step>)> {
    let index_at = |(at, _): (usize, &str)| {
        let (index, rest) = text[at + 1..].split_once(']')?;
        Some((text[..at].trim_end(), index.trim().parse().ok()?, rest))
    };
    let (name, index, rest) = text.match_indices('[').find_map(index_at).filter(|(name, ..)| !name.is_empty())?;
    Some((name, index, steps(rest)?))
}

/// Splits `/PATH[0].a.b`, where the body is the only argument.
fn in_body(text: &str) -> Option<(PathPattern, Vec<Step>)> {
    let (path, _, fields) = argument(text).filter(|(_, index, _)| *index == 0)?;
    Some((PathPattern::new(path)?, fields))
}

/// Parses a sequence of `.field` and `[index]`.
fn steps(mut text: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    while !text.is_empty() {
        let (step, rest) = if let Some(field) = text.strip_prefix('.') {
            let (name, rest) = field.split_at(field.find(['.', '[', ']']).unwrap_or(field.len()));
            (Step::Field(Some(name.trim()).filter(|name| !name.is_empty())?.to_owned()), rest)
        } else {
            let (index, rest) = text.strip_prefix('[')?.split_once(']')?;
            (Step::Index(index.trim().parse().ok()?), rest)
        };
        steps.push(step);
        text = rest;
    }
    Some(steps)
}

/// Writes steps as [`steps`] reads them.
pub(crate) fn steps_text(steps: &[Step]) -> String {
    let text = |step: &Step| match step {
        Step::Index(index) => format!("[{index}]"),
        Step::Field(name) => format!(".{name}"),
    };
    steps.iter().map(text).collect()
}

impl fmt::Display for RouteBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let after_name = |path: &[Step]| match path {
            [Step::Index(index), fields @ ..] => format!("[{}]{}", index.saturating_sub(1), steps_text(fields)),
            other => steps_text(other),
        };
        match self {
            RouteBy::Query(name) => write!(f, "query:{name}"),
            RouteBy::Cookie(name) => write!(f, "cookie:{name}"),
            RouteBy::Header(name) => write!(f, "header:{name}"),
            RouteBy::Path(path) => write!(f, "path:{path}"),
            RouteBy::Request(path, fields) => write!(f, "request:{path}[0]{}", steps_text(fields)),
            RouteBy::Namespace => f.write_str("namespace"),
            RouteBy::Auth(path) => write!(f, "auth:{}", steps_text(path).trim_start_matches('.')),
            RouteBy::Event(name, path) => write!(f, "event:{name}{}", after_name(path)),
            RouteBy::Emit(name, path) => write!(f, "emit:{name}{}", after_name(path)),
            RouteBy::Ack(name, path) => write!(f, "ack:{name}{}", steps_text(path)),
            RouteBy::Reply(path, fields) => write!(f, "reply:{path}[0]{}", steps_text(fields)),
        }
    }
}
