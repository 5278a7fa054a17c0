//! Rules for every text file: no markers of unfinished work, and no machine-specific paths or hosts.
//!
//! Invariant: generated lock files and vendored libraries are not checked.

use super::Finding;

/// Whether a file is generated or vendored.
fn foreign(path: &str) -> bool {
    path.ends_with(".lock")
        || path.ends_with("package-lock.json")
        || path.starts_with("node/assets/client/")
        || path.starts_with("node/assets/uplot/")
}

/// Markers of unfinished work. Each is split in two, so that this file does not match itself.
const UNFINISHED: [(&str, &str); 5] =
    [("TO", "DO"), ("FIX", "ME"), ("XX", "X"), ("todo", "!("), ("unimplemented", "!(")];

/// Path prefixes that are specific to one machine.
const MACHINE_PATHS: [(&str, &str); 4] = [("/wo", "rk/"), ("/ro", "ot/"), ("/ho", "me/"), ("/tm", "p/")];

/// Package registry hosts. The choice of registry belongs in the machine's configuration.
const HOSTS: [(&str, &str); 6] = [
    ("registry.npm", "js.org"),
    ("pypi", ".org"),
    ("files.python", "hosted.org"),
    ("deb.deb", "ian.org"),
    ("index.cra", "tes.io"),
    ("static.cra", "tes.io"),
];

/// Checks every line of a file.
pub(super) fn check(path: &str, text: &str) -> Vec<Finding> {
    if foreign(path) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (at, line) in text.lines().enumerate().map(|(index, line)| (index + 1, line)) {
        let mut look = |words: &[(&str, &str)], what: &str, whole_word: bool| {
            let found = words.iter().map(|(head, tail)| format!("{head}{tail}"));
            for word in found.filter(|word| if whole_word { has_word(line, word) } else { has_path(line, word) }) {
                findings.push(Finding::at(path, at, format!("`{word}`: {what}")));
            }
        };
        look(&UNFINISHED, "finish the work, or describe the limitation in words", true);
        look(&MACHINE_PATHS, "a machine-specific path; derive it or take it as an argument", false);
        look(&HOSTS, "a registry's host; leave it to the package client's own settings", false);
    }
    findings
}

/// Whether the line contains the word, not as part of a longer word.
fn has_word(line: &str, word: &str) -> bool {
    let closed = word.ends_with(char::is_alphanumeric);
    line.match_indices(word).any(|(at, _)| {
        let longer_before = line[..at].ends_with(char::is_alphanumeric);
        let longer_after = closed && line[at + word.len()..].starts_with(char::is_alphanumeric);
        !longer_before && !longer_after
    })
}

/// Whether `line` contains `start` at the beginning of a path or host name, not in the middle of one.
fn has_path(line: &str, start: &str) -> bool {
    line.match_indices(start).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '}' | ')'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(list: &[(&str, &str)]) -> Vec<String> {
        list.iter().map(|(head, tail)| format!("{head}{tail}")).collect()
    }

    #[test]
    fn each_unfinished_mark_is_found_and_longer_words_are_not() {
        for word in joined(&UNFINISHED) {
            assert_eq!(check("a.md", &format!("// {word} later\n")).len(), 1, "{word}");
        }
        let (head, tail) = UNFINISHED[0];
        let longer = format!("MAS{head}{tail} and {head}{tail}S");
        assert_eq!(check("a.md", &longer), []);
    }

    #[test]
    fn each_machine_path_is_found_and_the_middle_of_a_path_is_not() {
        for path in joined(&MACHINE_PATHS) {
            assert_eq!(check("a.md", &format!("see {path}file\n")).len(), 1, "{path}");
            assert_eq!(check("a.md", &format!("let p = \"{path}x\";\n")).len(), 1, "{path}");
            assert_eq!(check("a.md", &format!("see target{path}file\n")), [], "{path}");
        }
    }

    #[test]
    fn each_registry_host_is_found_and_lock_files_are_exempt() {
        for host in joined(&HOSTS) {
            let line = format!("\"resolved\": \"https://{host}/x\"\n");
            assert_eq!(check("a.json", &line).len(), 1, "{host}");
            assert_eq!(check("tests/package-lock.json", &line), []);
        }
    }
}
