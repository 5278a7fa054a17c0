//! `cargo xtask docs`, which builds the manual as a web site, and the tests of the manual.
//!
//! Invariant: the Markdown files are the only source, and stay readable without the site.

mod api;
mod blocks;
mod commands;
mod site;

use crate::counts::Count;
use crate::{run, tidy};
use anyhow::{Context, Result};
use blocks::{Block, Kind};
use clap::Args;
use std::path::Path;

/// Options of `cargo xtask docs`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run the commands of these pages, such as README.md, instead of building the site.
    #[arg(long, value_name = "PAGE", num_args = 1..)]
    test: Vec<String>,
}

/// Every failure is an error, so the result is never `Ok(false)`.
pub(crate) fn command(options: &Options) -> Result<bool> {
    if options.test.is_empty() {
        println!("Open {}", site::build()?.display());
    } else {
        println!("{} blocks passed", commands::run(&options.test)?);
    }
    Ok(true)
}

/// The `docs` step. The API reference, the site and each block of commands count as one test each.
pub(crate) fn run() -> Result<Count> {
    api::check()?;
    site::build()?;
    Ok(Count::passed(2 + commands::run(&pages()?)?))
}

/// README.md and every Markdown file below docs/, in order.
fn pages() -> Result<Vec<String>> {
    let (files, _) = tidy::walk(&run::root().join("docs"))?;
    let below = files.iter().filter(|file| file.path.ends_with(".md")).map(|file| format!("docs/{}", file.path));
    Ok(["README.md".to_owned()].into_iter().chain(below).collect())
}

/// Writes the `file=NAME` blocks of a page into `folder`, without running the page's commands.
pub(crate) fn write_files(page: &str, folder: &Path) -> Result<()> {
    for Block { kind, text, .. } in blocks::parse(page)? {
        if let Kind::File(name) = kind {
            std::fs::write(folder.join(&name), text).with_context(|| format!("cannot write {name}"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_of_the_tree_parses() {
        for page in pages().unwrap() {
            blocks::parse(&std::fs::read_to_string(run::root().join(&page)).unwrap()).expect(&page);
        }
    }
}
