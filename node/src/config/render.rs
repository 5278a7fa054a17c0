//! Renders configuration as text: the effective configuration, the example file and the environment variables.
//!
//! Invariants: all three derive from the key tables, in table order. The output of `show` is a valid file with the same
//! meaning. No secret can appear, because keys hold only the paths of secret files.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::defaults::defaults;
use super::key::{Line, Rendered, lines};
use super::{ApiKey, Channel, HostInfo, KEYS, Key, Namespace, NodeConfig, Origin, Role, RoomRule, Sources, TlsFiles};

/// The keys whose defaults suit nearly everyone. The example file omits them, and the key reference lists them last.
pub(super) const RARELY_NEEDED: [&str; 20] = [
    "server.demo",
    "socketio.upgrade_timeout",
    "socketio.builtin_prefix",
    "cluster.presence_ghost",
    "backend.concurrency",
    "limits.fragments",
    "limits.packets_per_poll",
    "limits.json_depth",
    "limits.attachments",
    "limits.connect_bytes",
    "limits.assembly_timeout",
    "limits.tls_timeout",
    "limits.header_timeout",
    "limits.headers",
    "limits.body_timeout",
    "limits.name_bytes",
    "limits.namespaces",
    "drain.handover",
    "workers.resume_timeout",
    "workers.links",
];

impl NodeConfig {
    /// The effective configuration as TOML. With `origin`, each line has a comment with the value's source.
    ///
    /// Under `starling start`, defaults are commented out, so that the output can be used as a file: a key that a file
    /// sets, even to its default, overrides the application's own option and is validated as the operator's choice.
    /// `log.filter` stays, because its default changes once there is a file.
    pub(crate) fn show(&self, origin: bool) -> String {
        let mut pieces = toml_lines(lines(KEYS, self));
        for piece in pieces.iter_mut().filter(|piece| piece.kind == Kind::Value && self.has_application()) {
            if !self.is_set_by_operator(&piece.path) && piece.path != "log.filter" {
                piece.text.insert_str(0, "# ");
            }
        }
        let width = pieces.iter().map(|piece| piece.text.chars().count()).max().unwrap_or(0);
        layout(&pieces, |piece| match piece.kind {
            Kind::Value if self.is_chosen_at_start(&piece.path) => format!("# each start chooses {}\n", piece.path),
            Kind::Value | Kind::Row if origin => {
                format!("{:width$}  # {}\n", piece.text, origin_of(&self.origins, &piece.path))
            }
            Kind::Value | Kind::Row | Kind::Section => format!("{}\n", piece.text),
        })
    }

    /// The effective configuration as a JSON object from path to `{value, origin}`. Sizes and durations are strings.
    pub(crate) fn show_json(&self) -> Value {
        let pieces = toml_lines(lines(KEYS, self)).into_iter().filter(|piece| piece.kind == Kind::Value);
        let entry = |piece: TomlLine| {
            let origin = origin_of(&self.origins, &piece.path);
            let value = (!self.is_chosen_at_start(&piece.path)).then(|| json_of(&piece.literal));
            (piece.path, json!({ "value": value, "origin": origin }))
        };
        Value::Object(pieces.map(entry).collect())
    }
}

/// The example file: the usual keys with descriptions and defaults. All but the required lines are commented out.
pub(crate) fn example() -> String {
    let header = "# Starling configuration: the keys with their defaults. Remove the leading # of a line to change it.\n\
        # A few rarely needed keys are omitted; `starling config show` prints all.\n\
        # Environment variables (STARLING_SECTION__KEY) override this file, and flags override both.\n\
        # Durations and sizes are strings with a unit: \"25s\", \"64KiB\". An unknown key is an error.\n\n";
    let rule = RoomRule { pattern: "user:{user}:*".to_owned(), ..RoomRule::default() };
    let namespace = Namespace { name: "/".to_owned(), rooms: vec![rule], ..Namespace::default() };
    let key = ApiKey { role: Role::Publish, key_file: "/run/secrets/starling-backend.key".into() };
    let mut config = typical();
    config.namespaces = vec![namespace];
    config.admin.keys = vec![key];
    config.bridge.redis.channels = vec![Channel { name: "news".to_owned(), ..Channel::default() }];
    config.server.certificates = vec![TlsFiles::default()];
    let usual = lines(KEYS, &config).into_iter().filter(|line| !RARELY_NEEDED.contains(&line.path)).collect();
    let body = layout(&toml_lines(usual), |piece| {
        let doc: String = piece.doc.lines().map(|line| format!("# {line}\n")).collect();
        let is_needed = piece.kind == Kind::Section || ["namespace[0]", "namespace[0].name"].contains(&&*piece.path);
        format!("{doc}{}{}\n", if is_needed { "" } else { "#" }, piece.text)
    });
    format!("{header}{body}")
}

/// Every configuration environment variable, with its description and default.
pub(crate) fn environment() -> String {
    let row = |(key, literal): (&Key, String)| {
        let doc: String = key.doc.lines().map(|line| format!("# {line}\n")).collect();
        format!("{doc}{}={}\n", key.variable(), word(&literal))
    };
    variables().map(row).collect::<Vec<_>>().join("\n")
}

/// Every configuration environment variable, as a JSON list of `{variable, key, default, meaning}`.
pub(crate) fn environment_json() -> Value {
    let row = |(key, literal): (&Key, String)| {
        let default = json_of(&literal);
        json!({ "variable": key.variable(), "key": key.path, "default": default, "meaning": key.doc })
    };
    variables().map(row).collect()
}

/// The keys that a variable can set, each with its default as a TOML literal.
fn variables() -> impl Iterator<Item = (&'static Key, String)> {
    let config = typical();
    KEYS.iter().filter_map(move |key| match (key.show)(&config) {
        Rendered::Value(literal) => Some((key, literal)),
        Rendered::Rows(_) => None,
    })
}

/// The defaults for an example host, so that the output does not depend on this machine.
fn typical() -> NodeConfig {
    let facts = HostInfo { host_name: "starling-0".to_owned(), cores: 2 };
    defaults(&Sources { file: None, environment: Vec::new(), flags: Vec::new(), facts })
}

/// Converts a TOML literal to environment syntax: no quotes, and lists separated by commas.
fn word(literal: &str) -> String {
    literal.trim_matches(['[', ']']).replace('"', "").replace(", ", ",")
}

fn json_of(literal: &str) -> Value {
    let parsed = toml::from_str::<Map<String, Value>>(&format!("it = {literal}"));
    parsed.ok().and_then(|mut table| table.remove("it")).unwrap_or(Value::Null)
}

fn origin_of(origins: &BTreeMap<String, Origin>, path: &str) -> String {
    origins.get(path).map_or_else(|| "default".to_owned(), ToString::to_string)
}

/// One line of a rendered TOML file.
struct TomlLine {
    kind: Kind,
    /// The key path with row indexes, as in `NodeConfig::origins`.
    path: String,
    doc: &'static str,
    literal: String,
    text: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A section header: `[section]`.
    Section,
    /// The header of one row of a repeated table: `[[table]]`.
    Row,
    /// An assignment: `key = value`.
    Value,
}

fn toml_lines(lines: Vec<Line>) -> Vec<TomlLine> {
    let mut out = Vec::new();
    let mut current = "";
    for line in lines {
        let (section, name) = line.path.split_once('.').unwrap_or(("", line.path));
        if section != current && matches!(line.shown, Rendered::Value(_)) {
            current = section;
            let text = format!("[{section}]");
            out.push(TomlLine { kind: Kind::Section, path: section.to_owned(), doc: "", literal: String::new(), text });
        }
        push(&mut out, line.path.to_owned(), name, line.path, &line);
    }
    out
}

/// Appends the output lines for the key at `path`. `table` is the header to use if the key is a repeated table.
fn push(out: &mut Vec<TomlLine>, path: String, name: &str, table: &str, line: &Line) {
    match &line.shown {
        Rendered::Value(literal) => {
            let text = format!("{name} = {literal}");
            out.push(TomlLine { kind: Kind::Value, path, doc: line.doc, literal: literal.clone(), text });
        }
        Rendered::Rows(rows) => {
            for (number, row) in rows.iter().enumerate() {
                let (path, text) = (format!("{path}[{number}]"), format!("[[{table}]]"));
                let doc = if number == 0 { line.doc } else { "" };
                out.push(TomlLine { kind: Kind::Row, path: path.clone(), doc, literal: String::new(), text });
                for line in row {
                    push(out, format!("{path}.{}", line.path), line.path, &format!("{table}.{}", line.path), line);
                }
            }
        }
    }
}

/// Joins the lines, with an empty line before every table except the first.
fn layout(toml_lines: &[TomlLine], print: impl Fn(&TomlLine) -> String) -> String {
    let mut out = String::new();
    for piece in toml_lines {
        if !out.is_empty() && piece.kind != Kind::Value {
            out.push('\n');
        }
        out += &print(piece);
    }
    out
}
