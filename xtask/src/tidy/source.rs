//! Rules for Rust sources: a file starts with a module doc, its length is limited, and some crates may be used in only
//! one module.
//!
//! All rules but `opening` take production code (see `production`).

use super::{File, Finding, production::within};

/// Lines of production code that a file may have. Comments and blank lines do not count.
const LINES_MAX: usize = 350;

/// Crates that only one module may use, so that they are easy to replace. A path `x` covers `x.rs` and everything below
/// `x/`.
const CONFINED: [(&str, &str); 2] = [("hashring", "mesh/src/ring"), ("bincode", "mesh/src/wire")];

/// Checks that a file starts with a module doc comment.
pub(super) fn opening(file: &File) -> Option<Finding> {
    let what = "open the file with `//!`: one sentence what it is, then its invariants";
    (!file.text.starts_with("//!")).then(|| Finding::at(&file.path, 1, what))
}

/// Checks that a file has at most `LINES_MAX` lines of code.
pub(super) fn length(file: &File) -> Option<Finding> {
    let lines = file.text.lines().filter(|line| !line.trim().is_empty()).count();
    let what = format!("{lines} lines of production code, at most {LINES_MAX}: split the state");
    (lines > LINES_MAX).then(|| Finding::of(&file.path, what))
}

/// Checks that hashring and bincode are used only in their modules, and sled in only one file.
pub(super) fn confined(files: &[File]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, place) in CONFINED {
        for file in naming(files, name).filter(|file| !within(&file.path, place)) {
            findings.push(Finding::of(&file.path, format!("`{name}` may be named only in {place}")));
        }
    }
    let sled: Vec<&File> = naming(files, "sled").collect();
    if sled.len() > 1 {
        let all: Vec<&str> = sled.iter().map(|file| file.path.as_str()).collect();
        findings.push(Finding::of(all[0], format!("`sled` may be named in one file only, not in {}", all.join(", "))));
    }
    findings
}

/// The files whose production code, excluding comments, uses the crate.
fn naming<'a>(files: &'a [File], name: &'a str) -> impl Iterator<Item = &'a File> {
    let path = format!("{name}::");
    files.iter().filter(move |file| file.text.match_indices(&path).any(|(at, _)| starts_a_path(&file.text, at)))
}

/// Whether the name at this byte stands alone: not the tail of a longer identifier.
fn starts_a_path(code: &str, at: usize) -> bool {
    let before = code[..at].chars().next_back();
    !before.is_some_and(|c| c.is_alphanumeric() || c == '_')
}

#[cfg(test)]
mod tests {
    use super::{super::production, *};

    fn file(path: &str, text: &str) -> File {
        production::of(&[File { path: path.to_owned(), text: text.to_owned() }]).remove(0)
    }

    #[test]
    fn a_file_without_an_opening_sentence_is_found() {
        let opening = |text: &str| opening(&File { path: "a/src/x.rs".to_owned(), text: text.to_owned() });
        assert!(opening("use std::fmt;\n").is_some());
        assert_eq!(opening("//! Says what it is.\nuse std::fmt;\n"), None);
    }

    #[test]
    fn the_length_limit_counts_production_code_only() {
        let length = |text: String| length(&file("a/src/x.rs", &text));
        let full = "// A comment.\nx();\n\n".repeat(LINES_MAX);
        assert_eq!(length(format!("{full}#[cfg(test)]\nmod tests {{\n{full}}}\n")), None);
        assert!(length(format!("{full}x();\n")).is_some());
        assert!(length(format!("#[cfg(test)]\nmod tests;\n{full}x();\n")).is_some());
    }

    #[test]
    fn a_confined_crate_named_elsewhere_is_found() {
        let bad = [file("mesh/src/slot.rs", "//! x\nlet r = hashring::HashRing::new();\n")];
        assert_eq!(confined(&bad).len(), 1);
        let good = [
            file("mesh/src/ring.rs", "//! x\nuse hashring::HashRing;\n"),
            file("mesh/src/wire/control.rs", "//! x\nuse bincode::Decode;\n"),
            file("mesh/src/slot.rs", "//! x\n// hashring:: is named in words\nlet y = my_hashring::f();\n"),
        ];
        assert_eq!(confined(&good), []);
    }

    #[test]
    fn sled_in_a_second_file_is_found() {
        let first = file("persistence/src/store.rs", "//! x\nuse sled::Db;\n");
        let second = file("persistence/src/lib.rs", "//! x\nfn f(t: &sled::Tree) {}\n");
        let in_test = file("persistence/src/key.rs", "//! x\n#[cfg(test)]\nmod tests { use sled::Db; }\n");
        assert_eq!(confined(&[first, in_test]), []);
        let first = file("persistence/src/store.rs", "//! x\nuse sled::Db;\n");
        assert_eq!(confined(&[first, second]).len(), 1);
    }
}
