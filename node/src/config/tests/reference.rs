//! Generates `docs/reference/configuration-keys.md` from the key tables, and checks that the page is current.

use std::{collections::BTreeMap, fmt::Write, fs};

use super::sources;
use crate::config::{
    ApiKey, Channel, KEYS, Launch, Namespace, NodeConfig, RoomRule, Sources, commands,
    defaults::defaults,
    key::{Line, Rendered, lines},
    render::RARELY_NEEDED,
};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration-keys.md");
const UPDATE: &str = "UPDATE_DOCS";
/// Descriptions for the key reference of those `starling start` defaults that cannot be printed as one fixed value.
const DESCRIBED: [(&str, &str); 5] = [
    ("server.listen", "A free port on loopback"),
    ("server.admin_listen", "A free port on loopback"),
    ("store.kind", "`\"memory\"`, unless the application has history, or you set `store.dir` or `--config`"),
    ("store.dir", "A [private folder](replay.md#where-the-history-lies)"),
    ("log.filter", "Warnings and the supervisor's messages, unless you set `--config`"),
];
const HEAD: &str = "# Configuration keys

This page is generated from the code. [Configuration](configuration.md) describes the sources and the syntax of values.
Where a default depends on the host or on other keys, the table shows an example and describes the rule.
`\"\"` means that a key is not set. \"Under `start`\" has the default of `starling start` where that differs.
That command also [adopts the application's options](handshakes.md), and `starling config show --start` prints the values for your own settings.
";
const RARE_HEADING: &str =
    "Rarely needed\n\nThe defaults of these keys suit nearly every service, so `starling config init` omits them.";

#[test]
fn the_key_reference_is_current() {
    let page = page();
    if std::env::var_os(UPDATE).is_some() {
        fs::write(PAGE, &page).unwrap();
    }
    assert!(fs::read_to_string(PAGE).unwrap() == page, "regenerate it: {UPDATE}=1 cargo nextest run key_reference");
    assert!(KEYS.iter().all(|key| key.repeats || page.contains(&format!("| `{}` |", key.path))));
}

fn page() -> String {
    // One default row in each repeated table, so that its keys are rendered.
    let namespace = Namespace { rooms: vec![RoomRule::default()], ..Namespace::default() };
    let mut config = NodeConfig { namespaces: vec![namespace], ..defaults(&sources(None)) };
    config.admin.keys = vec![ApiKey::default()];
    config.bridge.redis.channels = vec![Channel::default()];
    config.server.certificates = vec![config.server.tls.clone()];
    let mut page = HEAD.to_owned();
    let (rare, usual): (Vec<_>, Vec<_>) =
        lines(KEYS, &config).into_iter().partition(|line| RARELY_NEEDED.contains(&line.path));
    let of_start = defaults_of_start();
    write_tables(&mut page, "", &usual, &of_start);
    write_heading(&mut page, RARE_HEADING);
    rare.iter().for_each(|line| write_line(&mut page, "", line, &of_start));
    page
}

/// The defaults of `starling start` that differ from those of `starling serve`, as table cells by key path.
fn defaults_of_start() -> BTreeMap<&'static str, String> {
    let (launch, mut sources) = (Launch::default(), Sources::of_text(None));
    let start = commands::load_start(launch, ["127.0.0.1:1", "127.0.0.1:2"], &mut sources, "").unwrap();
    let values = |config: &NodeConfig| -> BTreeMap<_, _> {
        let value = |line: Line| if let Rendered::Value(value) = line.shown { Some((line.path, value)) } else { None };
        lines(KEYS, config).into_iter().filter_map(value).collect()
    };
    let of_serve = values(&defaults(&sources));
    let differing = values(&start).into_iter().filter(|(path, value)| of_serve[path] != *value);
    let mut cells: BTreeMap<_, _> = differing.map(|(path, value)| (path, format!("`{value}`"))).collect();
    cells.extend(DESCRIBED.map(|(path, text)| (path, text.to_owned())));
    cells
}

/// Writes one table for each section and each repeated table. `parent` is the path of the enclosing repeated table.
fn write_tables(page: &mut String, parent: &str, lines: &[Line], of_start: &BTreeMap<&str, String>) {
    let mut section = "";
    for line in lines {
        let own = line.path.split('.').next().unwrap();
        let is_value = matches!(line.shown, Rendered::Value(_));
        if is_value && parent.is_empty() && std::mem::replace(&mut section, own) != own {
            write_heading(page, &format!("`[{own}]`"));
        }
        write_line(page, parent, line, of_start);
    }
}

/// Appends one key to the reference page: a table row for a plain key, or a whole table for a repeated TOML table.
fn write_line(page: &mut String, parent: &str, line: &Line, of_start: &BTreeMap<&str, String>) {
    let (path, meaning) = (format!("{parent}{}", line.path), escape(line.doc));
    match &line.shown {
        Rendered::Value(default) => {
            let (kind, start) = (type_of(&path, default), of_start.get(path.as_str()).map_or("", String::as_str));
            writeln!(page, "| `{path}` | {kind} | `{default}` | {start} | {meaning} |").unwrap();
        }
        Rendered::Rows(rows) => {
            write_heading(page, &format!("`[[{path}]]`\n\n{meaning}"));
            write_tables(page, &format!("{path}."), &rows[0], of_start);
        }
    }
}

fn write_heading(page: &mut String, heading: &str) {
    write!(page, "\n## {heading}\n\n| Key | Type | Default | Under `start` | Meaning |\n|---|---|---|---|---|\n")
        .unwrap();
}

/// The type of a key, derived from its default as a TOML literal. The path decides where the default cannot.
fn type_of(path: &str, literal: &str) -> &'static str {
    let text = literal.trim_matches('"');
    let has_unit = text.starts_with(|c: char| c.is_ascii_digit()) && text.ends_with(char::is_alphabetic);
    match literal {
        _ if path.ends_with("history.size") => "number",
        _ if path.ends_with("history.ttl") => "duration",
        _ if path == "limits.memory_bytes" => "size",
        _ if path == "auth.jwt.audience" || path == "workers.route_by" => "string or list",
        _ if path == "namespace.recovery" => "boolean or string",
        "true" | "false" => "boolean",
        _ if literal.starts_with('[') => "list",
        _ if !literal.starts_with('"') => "number",
        _ if has_unit && text.ends_with('B') => "size",
        _ if has_unit => "duration",
        _ => "string",
    }
}

/// Turns a key's description into one line of Markdown text.
fn escape(text: &str) -> String {
    let line = text.replace('\n', " ").replace('|', "\\|");
    // Every second part is a code span, in which an escape would be shown literally.
    let escape_part = |(index, part): (usize, &str)| {
        if index.is_multiple_of(2) { part.replace('*', "\\*").replace('<', "&lt;") } else { part.to_owned() }
    };
    line.split('`').enumerate().map(escape_part).collect::<Vec<_>>().join("`")
}
