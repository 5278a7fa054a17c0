//! Checks that the Rust code in the documentation is compiled and tested.
//!
//! Every `rust` block, and every line of code in a table, must appear line for line in one of the examples.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that called them")]

use std::{fs, path::Path};

/// A file of this repository.
fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// The lines of a text without indentation.
fn lines(text: &str) -> Vec<&str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).collect()
}

/// The Rust snippets in a Markdown page.
fn snippets(page: &str) -> Vec<Vec<&str>> {
    let blocks = page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()).map(lines);
    let cells = page.lines().filter_map(|line| line.rsplit_once("| `")?.1.strip_suffix("` |"));
    let code = cells.filter(|cell| cell.contains("=>"));
    blocks.chain(code.map(|cell| vec![cell])).collect()
}

#[test]
fn rust_snippets_in_the_documentation_appear_in_the_examples() {
    let examples = ["node/examples/chat.rs", "node/examples/verbs.rs"].map(read);
    let mut shown = 0;
    for page in ["docs/reference/handler.md", "docs/how-to/embed.md"] {
        let text = read(page);
        for snippet in snippets(&text) {
            let contains_snippet =
                |example: &String| lines(example).windows(snippet.len()).any(|window| window == snippet);
            assert!(examples.iter().any(contains_snippet), "{page} has a snippet that is in no example: {snippet:#?}");
            shown += 1;
        }
    }
    assert!(shown >= 2, "only {shown} snippets were found; the format of the pages may have changed");
}
