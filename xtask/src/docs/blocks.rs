//! Finds the blocks of a Markdown page that the tests run, write to a file or wait for.
//!
//! Invariant: a block without one of the marks that CONTRIBUTING.md lists is ignored.

use crate::markdown;
use anyhow::{Result, bail, ensure};
use pulldown_cmark::{CodeBlockKind, Event, Tag};

/// A marked block of a page.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Block {
    /// The line of the page where the block begins.
    pub(super) line: usize,
    pub(super) kind: Kind,
    pub(super) text: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Commands that must succeed: `sh test`, or the comment `<!-- test: COMMAND -->`.
    Commands,
    /// Commands that keep running in the named terminal: `sh terminal=NAME`.
    Terminal(String),
    /// Lines that the named terminal must print: `text output=NAME`.
    Output(String),
    /// The content of a file: `file=NAME`.
    File(String),
    /// An addition to the end of a file: `append=NAME`.
    Append(String),
}

/// The marked blocks of a page, in order.
pub(super) fn parse(page: &str) -> Result<Vec<Block>> {
    let mut blocks = Vec::new();
    let mut events = markdown::events(page);
    while let Some((line, event, source)) = events.next() {
        if let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) = event {
            ensure!(source.trim_end().ends_with("```"), "the block opened on line {line} is never closed");
            let content = events.by_ref().take_while(|(_, event, _)| matches!(event, Event::Text(_)));
            let text = content.map(|(_, _, source)| source).collect();
            if let Some(mark) = info.split_whitespace().nth(1) {
                blocks.push(Block { line, kind: kind(mark)?, text });
            }
        } else if let Event::Html(html) = event
            && let Some(command) = html.trim().strip_prefix("<!-- test: ").and_then(|rest| rest.strip_suffix(" -->"))
        {
            blocks.push(Block { line, kind: Kind::Commands, text: format!("{command}\n") });
        }
    }
    Ok(blocks)
}

/// A misspelt mark is an error, because the tests would otherwise skip its block.
fn kind(mark: &str) -> Result<Kind> {
    if mark == "test" {
        return Ok(Kind::Commands);
    }
    let (key, name) = mark.split_once('=').unwrap_or((mark, ""));
    let kind = match key {
        "terminal" => Kind::Terminal,
        "output" => Kind::Output,
        "file" => Kind::File,
        "append" => Kind::Append,
        _ => bail!("`{mark}` is not a mark of a block"),
    };
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    ensure!(is_plain && name.starts_with(char::is_alphanumeric), "`{mark}` must have a plain name");
    Ok(kind(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_marked_blocks_are_taken_and_in_order() {
        let page = "```sh\nrm x\n```\n  ```js file=a.mjs\n  let x;\n  ```\n```sh test\na\n\nb\n```\n<!-- test: c -->\n";
        let block = |line, kind, text: &str| Block { line, kind, text: text.into() };
        let file = block(4, Kind::File("a.mjs".into()), "let x;\n");
        assert_eq!(
            parse(page).unwrap(),
            [file, block(7, Kind::Commands, "a\n\nb\n"), block(12, Kind::Commands, "c\n")]
        );
    }

    #[test]
    fn a_block_that_is_never_closed_is_an_error() {
        assert!(parse("```sh test\necho one\n").is_err());
    }

    #[test]
    fn an_unknown_mark_or_a_name_outside_the_folder_is_an_error() {
        for mark in ["tests", "file", "file=../x", "append=..", "terminal=a;b"] {
            assert!(parse(&format!("```sh {mark}\n```\n")).is_err(), "{mark}");
        }
    }
}
