//! Checks that the API reference of each package names all its exports, and has an example for each call.
//!
//! Invariant: the exports come from the same code that `cargo xtask compat` uses.

use crate::{compat, markdown, run};
use anyhow::{Context, Result, ensure};
use pulldown_cmark::{Event, Tag};

/// The start of a package's lines in the list of exports, and its page.
const PAGES: [(&str, &str); 3] = [
    ("npm starling-worker", "docs/reference/api-node.md"),
    ("python starling_worker", "docs/reference/api-python.md"),
    ("npm starling-client", "docs/reference/api-client.md"),
];

pub(super) fn check() -> Result<()> {
    let exports = compat::exports(&run::root())?;
    let mut faults = String::new();
    for (package, path) in PAGES {
        let page = std::fs::read_to_string(run::root().join(path)).with_context(|| format!("cannot read {path}"))?;
        let lines: Vec<&str> = exports.lines().filter_map(|line| line.strip_prefix(package)).collect();
        ensure!(!lines.is_empty(), "found no export of {package}");
        faults.extend(missing_names(&lines, &page).iter().map(|name| format!("\n{path} does not name {name}")));
        faults.extend(calls_without_example(&page).iter().map(|call| format!("\n{path} has no example for {call}")));
    }
    ensure!(faults.is_empty(), "the API reference is incomplete:{faults}");
    Ok(())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// The exports, members and parameters that no code span or code block of the page has. A line is
/// `[/ENTRY] EXPORT: MEMBER…`, or `[/ENTRY]: CONDITION…` for an entry point.
fn missing_names(lines: &[&str], page: &str) -> Vec<String> {
    let code =
        markdown::events(page).filter(|(_, it, _)| matches!(it, Event::Code(_) | Event::Start(Tag::CodeBlock(_))));
    let code: Vec<&str> = code.flat_map(|(_, _, source)| words(source)).collect();
    let mut missing = Vec::new();
    for (subject, members) in lines.iter().filter_map(|line| line.split_once(':')) {
        let members = if subject.contains(' ') { members.replace("(value)", "") } else { String::new() };
        let absent = words(subject).chain(words(&members)).filter(|name| !code.contains(name));
        missing.extend(absent.map(|name| format!("`{name}` ({})", subject.trim())));
    }
    missing
}

/// The headings in backticks whose section has no code block.
fn calls_without_example(page: &str) -> Vec<&str> {
    let (mut bare, mut call) = (Vec::new(), None);
    for (_, event, source) in markdown::events(page) {
        if let Event::Start(Tag::Heading { .. }) = event {
            bare.extend(call);
            call = Some(source.trim_start_matches('#').trim()).filter(|heading| heading.starts_with('`'));
        } else if let Event::Start(Tag::CodeBlock(_)) = event {
            call = None;
        }
    }
    bare.extend(call);
    bare
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# `Room`\n```js\nroom.leave();\n```\n## `room.on`\nThe gaps of `a/react`.\n";

    #[test]
    fn a_name_counts_only_in_code() {
        let lines = ["/react: default types", " Room: (value) gaps leave on", "/react useRoom: (value)"];
        assert_eq!(missing_names(&lines, PAGE), ["`gaps` (Room)", "`useRoom` (/react useRoom)"]);
    }

    #[test]
    fn each_call_needs_a_block_of_its_own() {
        assert_eq!(calls_without_example(PAGE), ["`room.on`"]);
    }
}
