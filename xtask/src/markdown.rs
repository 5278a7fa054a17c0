//! Reads the links and headings of the project's Markdown pages, with the parser that mdBook uses.

use pulldown_cmark::{Event, Options, Parser, Tag};

/// The Markdown parser's events for a page, each with its line number and its source text.
pub(crate) fn events(page: &str) -> impl Iterator<Item = (usize, Event<'_>, &str)> {
    let line_ends: Vec<usize> = page.match_indices('\n').map(|(at, _)| at).collect();
    let events = Parser::new_ext(page, Options::ENABLE_TABLES).into_offset_iter();
    events.map(move |(event, range)| (1 + line_ends.partition_point(|end| *end < range.start), event, &page[range]))
}

/// The source text of each heading, with its line.
pub(crate) fn headings(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let headings = events(page).filter(|(_, event, _)| matches!(event, Event::Start(Tag::Heading { .. })));
    headings.map(|(line, _, source)| (line, source.trim_start_matches('#').trim()))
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
    for (line, event, _) in events(page) {
        let mut targets = Vec::new();
        if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = &event {
            targets.push(&**dest_url);
        } else if let Event::Html(html) | Event::InlineHtml(html) = &event {
            let values = [" src=\"", " srcset=\""].into_iter().flat_map(|start| html.split(start).skip(1));
            targets.extend(values.filter_map(|rest| rest.split('"').next()));
        }
        for target in targets.into_iter().filter(|target| !target.contains(':')) {
            let (file, anchor) = target.split_once('#').map_or((target, None), |(file, to)| (file, Some(to)));
            links.push(Link { line, path: resolve(path, file), anchor: anchor.map(str::to_owned) });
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
