//! Checks that each message that the troubleshooting pages quote is still in the source.
//!
//! A heading in backticks is a message, and `…` stands for a part that varies.
//!
//! Invariant: all parts of a message must be in one source file, outside its comments and tests.

use super::{File, Finding};
use crate::markdown;

const PAGES: &str = "docs/how-to/troubleshooting";
const SOURCES: [&str; 6] =
    ["node/src/", "mesh/src/", "protocol/src/", "persistence/src/", "worker/js/src/", "worker/python/src/"];

pub(super) fn check(files: &[File]) -> Vec<Finding> {
    let is_source = |path: &str| SOURCES.iter().any(|folder| path.starts_with(folder)) && !path.contains("tests");
    let sources: Vec<String> = files.iter().filter(|file| is_source(&file.path)).map(|file| code(&file.text)).collect();
    let mut findings = Vec::new();
    for page in files.iter().filter(|file| file.path.starts_with(PAGES)) {
        for (line, heading) in markdown::headings(&page.text) {
            let Some(message) = heading.strip_prefix('`') else { continue };
            let parts = || message.split('…').map(|part| part.trim_matches([' ', '`']));
            if !sources.iter().any(|source| parts().all(|part| source.contains(part))) {
                findings.push(Finding::at(&page.path, line, format!("no source file has the message {heading}")));
            }
        }
    }
    findings
}

/// The code of a file as one line, in which a string that continues on the next line is joined.
fn code(source: &str) -> String {
    let production = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or(source);
    let is_comment = |line: &str| ["//", "# ", "/*", "* "].iter().any(|start| line.starts_with(start));
    let lines: Vec<&str> = production.lines().map(str::trim).filter(|line| !is_comment(line)).collect();
    let continuations = ["\\\n", "\"\n\"", "\"\nf\"", "` +\n`", "\" +\n\""];
    continuations.iter().fold(lines.join("\n"), |text, continuation| text.replace(continuation, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_found(source: &str) -> bool {
        let files = [(PAGES, "## Nodes\n### `cannot listen on …: in use`\n"), ("node/src/a.rs", source)];
        check(&files.map(|(path, text)| File { path: path.into(), text: text.into() })).is_empty()
    }

    #[test]
    fn a_message_must_be_in_the_production_code() {
        assert!(is_found("bail!(\"cannot \\\n    listen on {address}: in use\");"));
        assert!(!is_found("bail!(\"cannot bind {address}: in use\");"));
        assert!(!is_found("// cannot listen on it: in use"));
        assert!(!is_found("#[cfg(test)]\nmod tests {\n\"cannot listen on x: in use\"\n}"));
    }
}
