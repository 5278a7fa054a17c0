//! The table in `docs/reference/limits.md` lists every configurable limit with the default that the code has.
//!
//! The defaults are read from `node/starling.toml`, which a unit test compares with the code.

use std::collections::BTreeMap;

const PAGE: &str = include_str!("../../docs/reference/limits.md");
const DEFAULTS: &str = include_str!("../starling.toml");

/// The commented-out values of the default configuration, by their full key.
fn defaults() -> BTreeMap<String, &'static str> {
    let (mut section, mut values) = ("", BTreeMap::new());
    for line in DEFAULTS.lines() {
        if let Some(name) = line.trim_start_matches('#').strip_prefix('[') {
            section = name.trim_matches(['[', ']']);
        } else if let Some((key, value)) = line.strip_prefix('#').and_then(|line| line.split_once(" = "))
            && !key.contains(' ')
        {
            values.insert(format!("{section}.{key}"), value.trim_matches('"'));
        }
    }
    values
}

/// Parses the table of limits in `PAGE` into each key and its default as written there.
fn rows() -> BTreeMap<&'static str, &'static str> {
    let row = |line: &'static str| {
        let (key, rest) = line.strip_prefix("| `")?.split_once('`')?;
        Some((key, rest.split('|').nth(1)?.trim()))
    };
    PAGE.lines().filter_map(row).collect()
}

#[test]
fn every_key_of_the_limits_section_has_a_row() {
    let (defaults, rows) = (defaults(), rows());
    let keys: Vec<&String> = defaults.keys().filter(|key| key.starts_with("limits.")).collect();
    assert!(keys.len() > 20, "the default configuration was not understood: {keys:?}");
    for key in keys {
        assert!(rows.contains_key(key.as_str()), "{key} has no row");
    }
}

#[test]
fn every_row_shows_the_default_of_its_key() {
    let defaults = defaults();
    for (key, shown) in rows() {
        // A default without backticks is described in words, because it depends on the machine.
        if let Some(shown) = shown.strip_prefix('`') {
            assert_eq!(defaults.get(key).copied(), shown.strip_suffix('`'), "the default of {key}");
        } else {
            assert_eq!(key, "limits.memory_bytes", "its default is not written as a value");
        }
    }
}
