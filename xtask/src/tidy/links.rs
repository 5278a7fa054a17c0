//! Checks that the links of the Markdown pages lead to a file and a heading, and that the index lists every page.
//!
//! Invariant: pictures are not checked here, because they are not among the text files. The site's build reads them.

use super::{File, Finding};
use crate::markdown::{self, Link};
use std::collections::BTreeSet;

/// The page that lists all pages, and so becomes the site's table of contents.
pub(crate) const INDEX: &str = "docs/README.md";

pub(super) fn check(files: &[File]) -> Vec<Finding> {
    let find = |path: &str| files.iter().find(|file| file.path == path);
    let listed = find(INDEX).map(|index| markdown::links(INDEX, &index.text)).unwrap_or_default();
    let mut findings = Vec::new();
    let pages = || files.iter().filter(|file| file.path.ends_with(".md"));
    let anchors: BTreeSet<(&str, String)> = pages()
        .flat_map(|page| markdown::headings(&page.text).map(|(_, text)| (&*page.path, markdown::anchor(text))))
        .collect();
    for page in pages() {
        if page.path.starts_with("docs/") && page.path != INDEX && !listed.iter().any(|link| link.path == page.path) {
            findings.push(Finding::of(&page.path, format!("list this page in {INDEX}")));
        }
        for Link { line, path, anchor } in markdown::links(&page.path, &page.text) {
            let what = match (find(&path), anchor) {
                (None, _) if !path.ends_with(".png") => format!("the link leads to no file: {path}"),
                (Some(_), Some(to)) if !anchors.contains(&(&path, to.clone())) => {
                    format!("{path} has no heading for #{to}")
                }
                _ => continue,
            };
            findings.push(Finding::at(&page.path, line, what));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(index: &str) -> Vec<String> {
        let files = [(INDEX, index), ("docs/a.md", "# The title\n")];
        let files = files.map(|(path, text)| File { path: path.into(), text: text.into() });
        check(&files).into_iter().map(|finding| finding.place).collect()
    }

    #[test]
    fn a_missing_file_a_missing_heading_and_an_unlisted_page_are_found() {
        assert_eq!(places("[a](a.md#the-title)"), [""; 0]);
        assert_eq!(places("[a](a.md#other)\n[b](b.md)"), ["docs/README.md:1", "docs/README.md:2"]);
        assert_eq!(places(""), ["docs/a.md"]);
    }
}
