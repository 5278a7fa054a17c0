//! Checks that the folders of `node/src` form layers: production code may import only its own layer and lower ones.

use super::{File, Finding};

const ROOT: &str = "node/src/";

/// The layers, lowest first. `node/src/lib.rs` describes them.
const LAYERS: [&str; 14] = [
    "platform",
    "metrics",
    "util",
    "config",
    "policy",
    "worker",
    "state",
    "shard",
    "server",
    "api",
    "cluster",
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
    let tokens = tokens(&file.text);
    let forbidden = root_names(&tokens, module.split('/').count()).into_iter();
    let finding = |Token { text, line }| {
        let why = if LAYERS.contains(&text) { "a later layer" } else { "not a layer" };
        Finding::at(&file.path, line, format!("`{own}` may not import `crate::{text}`: it is {why}"))
    };
    forbidden.filter(|name| !LAYERS[..=rank].contains(&name.text)).map(finding).collect()
}

/// A word, `::`, or one other character.
#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a str,
    line: usize,
}

fn tokens(code: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    for (line, text) in (1..).zip(code.lines()) {
        let mut rest = text.trim_start();
        while let Some(first) = rest.chars().next() {
            let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
            let length = if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) };
            tokens.push(Token { text: &rest[..length], line });
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// The top-level items of the crate that the paths in `tokens` refer to. The file's module is `depth` levels below the
/// crate root.
fn root_names<'a>(tokens: &[Token<'a>], depth: usize) -> Vec<Token<'a>> {
    let text = |at: Option<usize>| at.and_then(|at| tokens.get(at)).map(|token| token.text);
    let mut names = Vec::new();
    // For each open brace, whether it is the body of a module.
    let mut braces = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        match token.text {
            "{" => braces.push(text(at.checked_sub(2)) == Some("mod")),
            "}" => drop(braces.pop()),
            "crate" | "super" | "self" if text(at.checked_sub(1)) != Some("::") => {
                follow(&tokens[at..], depth + braces.iter().filter(|is_module| **is_module).count(), &mut names);
            }
            _ => {}
        }
    }
    names
}

/// Follows the path or `use` tree that `path` starts with, from a module `depth` levels below the root.
fn follow<'a>(path: &[Token<'a>], depth: usize, names: &mut Vec<Token<'a>>) {
    let [first, rest @ ..] = path else { return };
    let depth = match first.text {
        "crate" => 0,
        "super" => depth.saturating_sub(1),
        "self" => depth,
        "{" => return branches(rest).into_iter().for_each(|branch| follow(branch, depth, names)),
        _ => return names.extend((depth == 0).then_some(*first)),
    };
    if let [Token { text: "::", .. }, rest @ ..] = rest {
        follow(rest, depth, names);
    }
}

/// Splits a braced `use` group at its top-level commas. `group` starts after the opening brace.
fn branches<'t, 'a>(group: &'t [Token<'a>]) -> Vec<&'t [Token<'a>]> {
    let (mut branches, mut start, mut nested) = (Vec::new(), 0, 0);
    for (at, token) in group.iter().enumerate() {
        match token.text {
            "{" => nested += 1,
            "}" if nested > 0 => nested -= 1,
            "," | "}" if nested == 0 => {
                branches.push(&group[start..at]);
                if token.text == "}" {
                    break;
                }
                start = at + 1;
            }
            _ => {}
        }
    }
    branches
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
            ("state/auth.rs", "use crate::shard::Shard;"),
            ("state/auth.rs", "use crate::{config::{Auth, Jwt}, shard::{self, Shard}, util::clock};"),
            ("state/auth.rs", "fn f() { crate::shard::start(); }"),
            ("state/auth.rs", "use super::super::shard::Shard;"),
            ("state/auth.rs", "use super::{health, super::{config, shard}};"),
            ("state/auth.rs", "mod inner { use super::super::super::shard; }"),
            ("state/auth.rs", "#[cfg(test)]\nmod tests;\nuse crate::shard;"),
            ("state.rs", "pub(crate) use super::shard::Shard;"),
        ] {
            let found = findings(path, text);
            assert!(matches!(&found[..], [one] if one.contains("`crate::shard`")), "{text}: {found:?}");
        }
    }

    #[test]
    fn a_finding_names_the_line_of_the_import() {
        assert_eq!(
            findings("util/clock.rs", "//! x\nuse crate::{\n    metrics,\n    config,\n};"),
            ["node/src/util/clock.rs:4: `util` may not import `crate::config`: it is a later layer"]
        );
    }

    #[test]
    fn lower_layers_nested_names_comments_and_tests_are_allowed() {
        for text in [
            "use crate::{config::{api, cli}, state::health, util::clock,};",
            "use super::{app, shard::Shard};",
            "mod inner { use super::super::shard; } pub(crate) fn f(&self) {}",
            "/// See [`crate::shard`].\nconst NAME: &str = \"crate::shard\";",
            "#[cfg(test)]\nmod tests { use crate::app::start; }",
        ] {
            assert_eq!(findings("state/auth.rs", text), [""; 0], "{text}");
        }
    }

    #[test]
    fn the_crate_root_is_no_way_around_the_order() {
        assert_eq!(findings("state/auth.rs", "use crate::handler::Socket;").len(), 1);
        assert_eq!(findings("state/auth.rs", "use crate::*;").len(), 1);
        assert_eq!(findings("helpers.rs", "").len(), 1);
        assert_eq!(findings("lib.rs", "pub use crate::cli::run;").len(), 0);
    }
}
