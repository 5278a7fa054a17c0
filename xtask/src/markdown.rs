//! Reads the links and headings of the project's Markdown pages.
//!
//! Invariant: only the syntax that the pages use is read: inline links, `#` headings, and the sources of HTML images.

/// The lines outside code blocks, with their numbers.
fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(page.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The text of each heading, with its line.
pub(crate) fn headings(page: &str) -> impl Iterator<Item = (usize, &str)> {
    prose(page).filter_map(|(at, line)| Some((at, line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')?)))
}

/// The anchor that GitHub and mdBook give a heading.
pub(crate) fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}

/// A link to a file of the repository.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) line: usize,
    /// The path from the root.
    pub(crate) path: String,
    pub(crate) anchor: Option<String>,
}

/// The links and images of the page at `path`, except those to other sites.
pub(crate) fn links(path: &str, page: &str) -> Vec<Link> {
    let mut links = Vec::new();
    for (line, text) in prose(page) {
        let outside_code: String = text.split('`').step_by(2).collect();
        for (start, end) in [("](", ')'), (" src=\"", '"'), (" srcset=\"", '"')] {
            let targets = outside_code.split(start).skip(1).filter_map(|rest| rest.split(end).next());
            for target in targets.filter(|target| !target.contains(':')) {
                let (file, anchor) = target.split_once('#').map_or((target, None), |(file, to)| (file, Some(to)));
                links.push(Link { line, path: resolve(path, file), anchor: anchor.map(str::to_owned) });
            }
        }
    }
    links
}

/// The path from the root of a file that is named relative to `page`. A path that leaves the tree keeps a `..`.
fn resolve(page: &str, file: &str) -> String {
    if file.is_empty() {
        return page.to_owned();
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in file.split('/').filter(|part| *part != ".") {
        if part != ".." || parts.pop().is_none() {
            parts.push(part);
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_resolved_and_code_and_other_sites_are_skipped() {
        let page = "[`a`](../a.md#x) `b[0](c)` [d](https://e.example)\n```\n[f](g)\n```\n[h](#y) <img src=\"i.png\">";
        let link = |line, path: &str, to: Option<&str>| Link { line, path: path.into(), anchor: to.map(Into::into) };
        let expected = [link(1, "a.md", Some("x")), link(5, "docs/p.md", Some("y")), link(5, "docs/i.png", None)];
        assert_eq!(links("docs/p.md", page), expected);
    }

    #[test]
    fn a_comment_in_a_code_block_is_no_heading() {
        let page = "```sh\n# comment\n```\n## `starling.join(a)`, or not_so\n";
        assert_eq!(headings(page).map(|(_, text)| anchor(text)).collect::<Vec<_>>(), ["starlingjoina-or-not_so"]);
    }
}
