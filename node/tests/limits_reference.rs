//! The table in `docs/reference/limits.md` lists every configurable limit with the default that the code has.
//!
//! The defaults are read from `docs/reference/configuration-keys.md`, which a unit test compares with the code.

use std::collections::BTreeMap;

const PAGE: &str = include_str!("../../docs/reference/limits.md");
const DEFAULTS: &str = include_str!("../../docs/reference/configuration-keys.md");

/// The default of each key.
fn defaults() -> BTreeMap<&'static str, &'static str> {
    column(DEFAULTS, 2).into_iter().map(|(key, default)| (key, default.trim_matches(['`', '"']))).collect()
}

/// Each key in the table of limits, and its default as written there.
fn rows() -> BTreeMap<&'static str, &'static str> {
    column(PAGE, 1)
}

/// One column of a page's tables, by the key that begins each row.
fn column(page: &'static str, number: usize) -> BTreeMap<&'static str, &'static str> {
    let row = |line: &'static str| {
        let (key, rest) = line.strip_prefix("| `")?.split_once('`')?;
        Some((key, rest.split('|').nth(number)?.trim()))
    };
    page.lines().filter_map(row).collect()
}

#[test]
fn every_key_of_the_limits_section_has_a_row() {
    let (defaults, rows) = (defaults(), rows());
    let keys: Vec<&str> = defaults.into_keys().filter(|key| key.starts_with("limits.")).collect();
    assert!(keys.len() > 20, "the key reference was not understood: {keys:?}");
    for key in keys {
        assert!(rows.contains_key(key), "{key} has no row");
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
