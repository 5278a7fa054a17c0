//! Checks that the folders of `node/src` form layers: production code may import only its own layer and lower ones.

use super::{File, Finding, imports};

const ROOT: &str = "node/src/";

/// The layers, lowest first. `node/src/lib.rs` describes them.
const LAYERS: [&str; 22] = [
    "platform",
    "metrics",
    "runtime",
    "logging",
    "trace",
    "formats",
    "files",
    "net",
    "config",
    "policy",
    "worker",
    "auth",
    "state",
    "shard",
    "server",
    "links",
    "api",
    "cluster",
    "room_api",
    "extensions",
    "app",
    "cli",
];

/// Files of the crate root, which may import every layer.
const ABOVE_ALL: [&str; 3] = ["lib", "main", "fuzzing"];

/// Checks one file. Its text must be production code (see `production`).
pub(super) fn check(file: &File) -> Vec<Finding> {
    let Some(module) = file.path.strip_prefix(ROOT).and_then(|path| path.strip_suffix(".rs")) else {
        return Vec::new();
    };
    let own = module.split('/').next().unwrap_or(module);
    if ABOVE_ALL.contains(&own) {
        return Vec::new();
    }
    let Some(rank) = LAYERS.iter().position(|layer| *layer == own) else {
        return vec![Finding::of(&file.path, format!("move the module into a layer: {}", LAYERS.join(", ")))];
    };
    let imports = imports::of(file);
    let mut names: Vec<_> = imports.iter().filter_map(|import| Some((*import.path.first()?, import.line))).collect();
    names.dedup_by_key(|(name, _)| *name);
    let finding = |(name, line)| {
        let why = if LAYERS.contains(&name) { "a later layer" } else { "not a layer" };
        Finding::at(&file.path, line, format!("`{own}` may not import `crate::{name}`: it is {why}"))
    };
    names.into_iter().filter(|(name, _)| !LAYERS[..=rank].contains(name)).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::production, *};

    fn findings(path: &str, text: &str) -> Vec<String> {
        let sources = production::of(&[File { path: format!("{ROOT}{path}"), text: text.to_owned() }]);
        sources.iter().flat_map(check).map(|finding| finding.to_string()).collect()
    }

    #[test]
    fn an_import_of_a_higher_layer_is_found_in_every_spelling() {
        for (path, text) in [
            ("state/node.rs", "use crate::shard::Shard;"),
            ("state/node.rs", "use crate::{config::{Auth, Jwt}, shard::{self, Shard}, runtime::clock};"),
            ("state/node.rs", "fn f() { crate::shard::start(); }"),
            ("state/node.rs", "use super::super::shard::Shard;"),
            ("state/node.rs", "use super::{health, super::{config, shard}};"),
            ("state/node.rs", "mod inner { use super::super::super::shard; }"),
            ("state/node.rs", "#[cfg(test)]\nmod tests;\nuse crate::shard;"),
            ("state.rs", "pub(crate) use super::shard::Shard;"),
        ] {
            let found = findings(path, text);
            assert!(matches!(&found[..], [one] if one.contains("`crate::shard`")), "{text}: {found:?}");
        }
    }

    #[test]
    fn a_finding_names_the_line_of_the_import() {
        assert_eq!(
            findings("runtime/clock.rs", "//! x\nuse crate::{\n    metrics,\n    config,\n};"),
            ["node/src/runtime/clock.rs:4: `runtime` may not import `crate::config`: it is a later layer"]
        );
    }

    #[test]
    fn lower_layers_nested_names_comments_and_tests_are_allowed() {
        for text in [
            "use crate::{config::{api, cli}, state::health, runtime::clock,};",
            "use super::{app, shard::Shard};",
            "mod inner { use super::super::shard; } pub(crate) fn f(&self) {}",
            "/// See [`crate::shard`].\nconst NAME: &str = \"crate::shard\";",
            "#[cfg(test)]\nmod tests { use crate::app::start; }",
        ] {
            assert_eq!(findings("state/node.rs", text), [""; 0], "{text}");
        }
    }

    #[test]
    fn the_crate_root_is_no_way_around_the_order() {
        assert_eq!(findings("state/node.rs", "use crate::handler::Socket;").len(), 1);
        assert_eq!(findings("state/node.rs", "use crate::*;").len(), 1);
        assert_eq!(findings("helpers.rs", "").len(), 1);
        assert_eq!(findings("lib.rs", "pub use crate::cli::run;").len(), 0);
    }
}
