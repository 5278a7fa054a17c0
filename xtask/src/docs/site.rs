//! Builds the manual as a web site with mdBook, with search and diagrams.
//!
//! The index page becomes the table of contents. The site holds every file that a link leads to, at its path in the
//! repository, so no link is rewritten.
//!
//! Invariant: the site loads nothing from another host.

use crate::tidy::links::INDEX;
use crate::{install, markdown, run};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};

/// Builds the site, and returns its first page.
pub(super) fn build() -> Result<PathBuf> {
    let (settings, book) = (run::root().join("xtask/site"), run::target().join("book"));
    install::npm_of(&settings)?;
    run::empty_folder(&book)?;
    for name in ["book.toml", "diagrams.js", "manual.css"] {
        copy(&settings.join(name), &book.join(name))?;
    }
    copy(&settings.join("node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js"), &book.join("src/mermaid.js"))?;

    let mut summary = summary(&read(INDEX)?);
    let mut others = String::new();
    for path in linked_files()? {
        copy(&run::root().join(&path), &book.join("src").join(&path))?;
        if path.ends_with(".md") && !summary.contains(&format!("]({path})")) {
            let page = read(&path)?;
            let title = markdown::headings(&page).next().map_or(path.as_str(), |(_, title)| title);
            others.push_str(&format!("- [{title}]({path})\n"));
        }
    }
    if !others.is_empty() {
        summary.push_str(&format!("\n# Other pages\n\n{others}"));
    }
    fs::write(book.join("src/SUMMARY.md"), summary)?;

    let site = run::target().join("site");
    run::check(run::command(install::mdbook()?).arg("build").arg(&book).arg("--dest-dir").arg(&site))?;
    Ok(site.join("index.html"))
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(run::root().join(path)).with_context(|| format!("cannot read {path}"))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    fs::copy(from, to).map(drop).with_context(|| format!("cannot copy {}", from.display()))
}

/// The README and every file that its links lead to, directly or through other pages.
fn linked_files() -> Result<Vec<String>> {
    let (mut found, mut unread) = (Vec::new(), vec!["README.md".to_owned()]);
    while let Some(path) = unread.pop() {
        if found.contains(&path) {
            continue;
        }
        if path.ends_with(".md") {
            unread.extend(markdown::links(&path, &read(&path)?).into_iter().map(|link| link.path));
        }
        found.push(path);
    }
    found.sort();
    Ok(found)
}

/// mdBook's table of contents: a part for each section of the index, and a chapter for each item that starts with a link.
fn summary(index: &str) -> String {
    let mut summary = format!("# Summary\n\n[Starling](README.md)\n[All pages]({INDEX})\n");
    for line in index.lines() {
        if let Some(part) = line.strip_prefix("## ") {
            summary.push_str(&format!("\n# {part}\n\n"));
        }
        let title = line.strip_prefix("- [").and_then(|item| item.split(']').next());
        if let (Some(title), Some(link)) = (title, markdown::links(INDEX, line).first()) {
            summary.push_str(&format!("- [{title}]({})\n", link.path));
        }
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_becomes_parts_and_chapters() {
        let index = "# Manual\nSee [x](x.md).\n## Start\n- [A](how-to/a.md): unlike [b](b.md)\n- [C](../C.md)\n";
        assert!(summary(index).ends_with("README.md)\n\n# Start\n\n- [A](docs/how-to/a.md)\n- [C](C.md)\n"));
    }
}
