//! Text and JSON with `{variables}`.
//!
//! A value is inserted into the parsed structure and never parsed again, so it cannot change the JSON or URL around it.

use std::collections::BTreeSet;

use base64::Engine as _;
use serde_json::{Value, json};

/// Parts of the keys whose values are treated as credentials.
const SECRET_KEYS: [&str; 9] =
    ["pass", "token", "secret", "authorization", "key", "credential", "cookie", "session", "jwt"];
const BUILT_IN: [(&str, Variable); 7] = [
    ("user", Variable::User),
    ("group", Variable::Group),
    ("seat", Variable::Seat),
    ("round", Variable::Round),
    ("probe", Variable::Probe),
    ("uuid", Variable::Uuid),
    ("null", Variable::Null),
];

/// Returns a user's value of a variable, given its kind and name.
pub(crate) type Lookup<'a> = &'a dyn Fn(Variable, &str) -> Option<Value>;

/// Where the value of a variable comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variable {
    User,
    Group,
    Seat,
    Round,
    Probe,
    Uuid,
    Null,
    Column(usize),
    Saved,
}

/// A string with variables.
#[derive(Clone, Debug)]
pub(crate) struct Text(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Literal(String),
    Variable { variable: Variable, name: String, cast: Option<Cast> },
}

/// The conversion in `{seat:text}` or `{id:number}`.
#[derive(Clone, Copy, Debug)]
enum Cast {
    Text,
    Number,
}

/// A JSON value whose strings and keys may have variables.
#[derive(Clone, Debug)]
pub(crate) enum Json {
    Constant(Value),
    Text(Text),
    List(Vec<Json>),
    Object(Vec<(Text, Json)>),
    /// A binary argument: the UTF-8 of the text, or the bytes that it encodes.
    Binary {
        text: Text,
        is_base64: bool,
    },
}

/// The variables that exist at one place in a journey. It parses the templates there.
#[derive(Debug, Default)]
pub(super) struct Scope {
    columns: Vec<String>,
    saved: BTreeSet<String>,
    has_probe: bool,
    unknown: Option<String>,
}

impl Scope {
    pub(super) fn new(columns: &[String]) -> Scope {
        Scope { columns: columns.to_vec(), ..Scope::default() }
    }

    /// Adds a saved variable, and returns its normal name.
    pub(super) fn define(&mut self, written: &str) -> Result<String, String> {
        let name = normal_name(written);
        if is_reserved(&name) || !is_name(written) {
            return Err(format!("a saved value cannot have the name `{written}`"));
        }
        self.saved.insert(name.clone());
        Ok(name)
    }

    /// Whether a template had `{probe}` since the previous call.
    pub(super) fn take_probe(&mut self) -> bool {
        std::mem::take(&mut self.has_probe)
    }

    /// The unknown variable that caused an error, as it is written.
    pub(super) fn unknown(&self) -> Option<&str> {
        self.unknown.as_deref()
    }

    /// Parses a string. Braces around anything but a name are text, and `{{name}}` is the text `{name}`.
    pub(super) fn text(&mut self, mut rest: &str) -> Result<Text, String> {
        let mut parts = Vec::new();
        while let Some((before, inner, after)) = split_variable(rest) {
            if let (Some(before), Some(after)) = (before.strip_suffix('{'), after.strip_prefix('}')) {
                parts.push(Part::Literal(format!("{before}{{{inner}}}")));
                rest = after;
            } else {
                parts.extend([Part::Literal(before.to_owned()), self.variable(inner)?]);
                rest = after;
            }
        }
        parts.push(Part::Literal(rest.to_owned()));
        parts.retain(|part| !matches!(part, Part::Literal(text) if text.is_empty()));
        Ok(Text(parts))
    }

    pub(super) fn json(&mut self, value: &toml::Value) -> Result<Json, String> {
        self.value(value, Scope::json)
    }

    /// Parses the arguments of an event or an ack, in which a table with the key `$bytes` or `$base64` is binary.
    pub(super) fn arguments(&mut self, value: &toml::Value) -> Result<Json, String> {
        let Some((key, content)) = ["$bytes", "$base64"].into_iter().find_map(|key| Some((key, value.get(key)?)))
        else {
            return self.value(value, Scope::arguments);
        };
        let written = content.as_str().filter(|_| value.as_table().is_some_and(|table| table.len() == 1));
        let written = written.ok_or_else(|| format!("`{key}` needs a string, and no other key beside it"))?;
        let is_base64 = key == "$base64";
        if is_base64 && split_variable(written).is_none() {
            decode_base64(written)?;
        }
        Ok(Json::Binary { text: self.text(written)?, is_base64 })
    }

    /// Parses one level of a value, and its contents with `inner`.
    fn value(
        &mut self,
        value: &toml::Value,
        inner: fn(&mut Scope, &toml::Value) -> Result<Json, String>,
    ) -> Result<Json, String> {
        Ok(match value {
            toml::Value::String(text) => Json::Text(self.text(text)?),
            toml::Value::Integer(number) => Json::Constant((*number).into()),
            toml::Value::Float(number) => Json::Constant((*number).into()),
            toml::Value::Boolean(flag) => Json::Constant((*flag).into()),
            toml::Value::Datetime(time) => Json::Constant(time.to_string().into()),
            toml::Value::Array(items) => Json::List(items.iter().map(|it| inner(self, it)).collect::<Result<_, _>>()?),
            toml::Value::Table(table) => {
                let entries = table.iter().map(|(key, value)| Ok((self.text(key)?, inner(self, value)?)));
                Json::Object(entries.collect::<Result<_, String>>()?)
            }
        })
    }

    fn variable(&mut self, written: &str) -> Result<Part, String> {
        let (name, cast) = split_cast(written);
        let name = normal_name(name);
        let saved = self.saved.contains(&name).then_some(Variable::Saved);
        let column = self.columns.iter().position(|column| *column == name).map(Variable::Column);
        let built_in = BUILT_IN.iter().find(|(known, _)| *known == name).map(|(_, variable)| *variable);
        if column.is_some() && is_reserved(&name) {
            return Err(format!("`{{{name}}}` is both built in and a column of the users' file; rename the column"));
        }
        let Some(variable) = saved.or(column).or(built_in) else {
            self.unknown = Some(format!("{{{written}}}"));
            let own = self.columns.iter().chain(&self.saved).map(String::as_str);
            let known: Vec<&str> = own.chain(BUILT_IN.map(|(name, _)| name)).filter(|it| !it.is_empty()).collect();
            return Err(format!("unknown variable `{{{written}}}`; this step can use {}", known.join(", ")));
        };
        self.has_probe |= variable == Variable::Probe;
        Ok(Part::Variable { variable, name, cast })
    }
}

impl Text {
    /// The text with a user's values.
    pub(crate) fn render(&self, lookup: Lookup<'_>) -> Result<String, String> {
        self.render_escaped(lookup, str::to_owned)
    }

    /// The same, with each value passed through `escape`.
    pub(crate) fn render_escaped(&self, lookup: Lookup<'_>, escape: fn(&str) -> String) -> Result<String, String> {
        let render = |part: &Part| match part {
            Part::Literal(text) => Ok(text.clone()),
            Part::Variable { .. } => Ok(escape(&plain(&part.value(lookup)?))),
        };
        self.0.iter().map(render).collect()
    }
}

impl Part {
    fn value(&self, lookup: Lookup<'_>) -> Result<Value, String> {
        let (variable, name, cast) = match self {
            Part::Literal(text) => return Ok(text.as_str().into()),
            Part::Variable { variable, name, cast } => (*variable, name, cast),
        };
        let value = lookup(variable, name).ok_or_else(|| {
            format!("`{{{name}}}` has no value; a value from another seat needs `share = true` and then a `meet`")
        })?;
        match cast {
            None => Ok(value),
            Some(Cast::Text) => Ok(plain(&value).into()),
            Some(Cast::Number) => {
                plain(&value).trim().parse().map(Value::Number).map_err(|_| format!("`{{{name}}}` is not a number"))
            }
        }
    }
}

impl Json {
    /// The JSON with a user's values. A string that is only one variable takes that value's type.
    pub(crate) fn render(&self, lookup: Lookup<'_>) -> Result<Value, String> {
        self.render_packet(lookup, &mut Vec::new())
    }

    /// The same for the list of a packet. Each binary argument goes to `attachments`, and leaves a placeholder.
    pub(crate) fn render_packet(&self, lookup: Lookup<'_>, attachments: &mut Vec<Vec<u8>>) -> Result<Value, String> {
        match self {
            Json::Binary { text, is_base64 } => {
                let text = text.render(lookup)?;
                attachments.push(if *is_base64 { decode_base64(&text)? } else { text.into_bytes() });
                Ok(json!({ "_placeholder": true, "num": attachments.len() - 1 }))
            }
            Json::Constant(value) => Ok(value.clone()),
            Json::Text(Text(parts)) if parts.len() == 1 => parts[0].value(lookup),
            Json::Text(text) => text.render(lookup).map(Value::String),
            Json::List(items) => items.iter().map(|item| item.render_packet(lookup, attachments)).collect(),
            Json::Object(entries) => entries
                .iter()
                .map(|(key, value)| Ok((key.render(lookup)?, value.render_packet(lookup, attachments)?)))
                .collect(),
        }
    }
}

fn decode_base64(text: &str) -> Result<Vec<u8>, String> {
    base64::prelude::BASE64_STANDARD.decode(text).map_err(|_| "the value of `$base64` is not Base64".to_owned())
}

/// Whether the value of this key is likely to be a credential.
pub(crate) fn is_secret_key(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    key == "auth" || SECRET_KEYS.iter().any(|part| key.contains(part))
}

/// The form in which names are compared, so that `{first_name}` finds the column `First Name`.
pub(super) fn normal_name(name: &str) -> String {
    let words: Vec<&str> = name.split(|letter: char| !letter.is_alphanumeric()).filter(|it| !it.is_empty()).collect();
    words.join("_").to_lowercase()
}

/// The normal names of all variables in `text`.
pub(super) fn names(text: &str) -> BTreeSet<String> {
    let variables = std::iter::successors(split_variable(text), |(_, _, after)| split_variable(after));
    variables.map(|(_, inner, _)| normal_name(split_cast(inner).0)).collect()
}

/// The accounting of probes depends on these variables, so no other can take their names.
fn is_reserved(name: &str) -> bool {
    matches!(name, "group" | "seat" | "probe")
}

/// Splits `text` at the braces of its first variable.
fn split_variable(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices('{').find_map(|(start, _)| {
        let (inner, after) = text[start + 1..].split_once('}')?;
        is_name(split_cast(inner).0).then_some((&text[..start], inner, after))
    })
}

fn split_cast(written: &str) -> (&str, Option<Cast>) {
    match written.split_once(':') {
        Some((name, "text")) => (name, Some(Cast::Text)),
        Some((name, "number")) => (name, Some(Cast::Number)),
        _ => (written, None),
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_alphabetic() || letter == '_')
        && text.chars().all(|letter| letter.is_alphanumeric() || "_-.: ".contains(letter))
}

/// A string without its quotes, or another value as JSON.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
