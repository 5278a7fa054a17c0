//! Reduces Rust sources to their production code: no comments, no contents of literals, nothing under `#[cfg(test)]`.
//!
//! Every line keeps its number, so that a finding can point at the original file.

use super::File;

const TEST_ONLY: [&str; 2] = ["#[cfg(test)]", "#[cfg(all(test,"];

/// The production code of the Rust files. Files that only tests compile are left out.
pub(super) fn of(files: &[File]) -> Vec<File> {
    let mut test_modules = Vec::new();
    let mut sources = Vec::new();
    for file in files.iter().filter(|file| file.path.ends_with(".rs") && !file.path.contains("/tests/")) {
        let mut code = without_text(&file.text);
        while let Some(start) = TEST_ONLY.iter().filter_map(|attribute| code.find(attribute)).min() {
            let item = start..start + item_length(&code[start..]);
            test_modules.extend(declared_module(&code[item.clone()]).map(|name| child(&file.path, name)));
            let lines = "\n".repeat(code[item.clone()].matches('\n').count());
            code.replace_range(item, &lines);
        }
        sources.push(File { path: file.path.clone(), text: code });
    }
    sources.retain(|file| !test_modules.iter().any(|module| within(&file.path, module)));
    sources
}

/// Whether the file is the module `module` (a path without `.rs`) or below it.
pub(super) fn within(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
}

/// The name in `mod name;`.
fn declared_module(item: &str) -> Option<&str> {
    let mut words = item.strip_suffix(';')?.split_whitespace().rev();
    words.next().filter(|_| words.next() == Some("mod"))
}

/// The path, without `.rs`, of a module that `parent` declares.
fn child(parent: &str, name: &str) -> String {
    let folder = ["/lib.rs", "/main.rs", "/mod.rs", ".rs"].iter().find_map(|end| parent.strip_suffix(end));
    format!("{}/{name}", folder.unwrap_or(parent))
}

/// Removes comments, and replaces the contents of string and character literals with `_`.
fn without_text(source: &str) -> String {
    let (mut code, mut rest) = (String::with_capacity(source.len()), source);
    while let Some(first) = rest.chars().next() {
        let (length, filler) = match (comment_length(rest), literal_length(rest)) {
            (Some(length), _) => (length, ' '),
            (None, Some(length)) => (length, '_'),
            (None, None) => (first.len_utf8(), first),
        };
        code.extend(rest[..length].chars().map(|c| if c == '\n' { c } else { filler }));
        rest = &rest[length..];
    }
    code
}

/// The length of the comment that `text` starts with. Block comments nest.
fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    let mut rest = text.strip_prefix("/*")?;
    while !rest.starts_with("*/") {
        rest = &rest
            [comment_length(rest).filter(|_| rest.starts_with("/*")).or(rest.chars().next().map(char::len_utf8))?..];
    }
    Some(text.len() - rest.len() + 2)
}

/// The length of the string or character literal that `text` starts with. A lifetime is not one.
fn literal_length(text: &str) -> Option<usize> {
    if let Some(raw) = text.strip_prefix('r') {
        let hashes = &raw[..raw.len() - raw.trim_start_matches('#').len()];
        let inside = raw[hashes.len()..].strip_prefix('"')?;
        return Some(inside.find(&format!("\"{hashes}"))? + 3 + 2 * hashes.len());
    }
    let mut chars = text.char_indices();
    let (_, quote) = chars.next().filter(|(_, c)| matches!(c, '"' | '\''))?;
    if quote == '\'' && !text[1..].starts_with('\\') && text.chars().nth(2) != Some('\'') {
        return None;
    }
    loop {
        match chars.next()? {
            (_, '\\') => drop(chars.next()),
            (at, c) if c == quote => return Some(at + 1),
            _ => {}
        }
    }
}

/// The length of the item, field, variant, match arm or statement that `code` starts with, including its attributes.
fn item_length(code: &str) -> usize {
    const KEYWORDS: [&str; 9] = ["fn", "impl", "struct", "enum", "trait", "type", "const", "static", "let"];
    let mut depth = 0_usize;
    for (at, c) in code.char_indices() {
        match c {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth == 0 => return at,
            '}' if depth == 1 => return at + 1 + usize::from(code[at + 1..].starts_with([';', ','])),
            ')' | ']' | '}' => depth -= 1,
            ';' if depth == 0 => return at + 1,
            // A comma outside brackets ends a field, variant or match arm. After a keyword such as `fn`, it only
            // separates generic parameters.
            ',' if depth == 0 && !code[..at].split([' ', '\n', '<']).any(|word| KEYWORDS.contains(&word)) => {
                return at + 1;
            }
            _ => {}
        }
    }
    code.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> File {
        File { path: path.to_owned(), text: text.to_owned() }
    }

    fn code(text: &str) -> String {
        of(&[file("a/src/x.rs", text)])[0].text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_test_only_item_hides_only_itself() {
        for item in [
            "mod tests;",
            "mod tests { fn f() { g(\"}\", '}'); } }",
            "use a::{b, c};",
            "#[derive(Clone, Copy)]\nstruct S<A, B>(A, B);",
            "pub(crate) fn f<A, B>(a: [u8; 2]) -> Result<A, B> { g() }",
            "impl<A, B> S<A, B> { fn f() {} }",
        ] {
            assert_eq!(code(&format!("before();\n#[cfg(test)]\n{item}\nafter();")), "before(); after();", "{item}");
        }
        assert_eq!(code("enum E { A, #[cfg(test)] B(u8, u8), C, #[cfg(test)] D }"), "enum E { A, C, }");
        assert_eq!(code("#[cfg(all(test, unix))] mod tests; after();"), "after();");
        assert_eq!(code("#[cfg(not(test))] f();"), "#[cfg(not(test))] f();");
    }

    #[test]
    fn comments_and_literals_are_not_code() {
        assert_eq!(code("a // #[cfg(test)]\nb /* c /* d */ e */ f"), "a b f");
        assert_eq!(code(r##"f("//\"", r#"a"b"#, '"', '\'', g::<'a>())"##), "f(______, ________, ___, ____, g::<'a>())");
    }

    #[test]
    fn lines_keep_their_numbers() {
        let sources = of(&[file("a/src/x.rs", "/* a\n*/\n#[cfg(test)]\nfn f() {\n}\n\"b\nc\";\nlast")]);
        assert_eq!(sources[0].text.lines().position(|line| line == "last"), Some(7));
    }

    #[test]
    fn files_that_only_tests_compile_are_left_out() {
        let files = [
            file("a/src/lib.rs", "#[cfg(test)]\nmod bench;\nmod benchmark;"),
            file("a/src/bench.rs", "mod data;"),
            file("a/src/bench/data.rs", ""),
            file("a/src/benchmark.rs", "#[cfg(test)]\npub(crate) mod fixtures;"),
            file("a/src/benchmark/fixtures.rs", ""),
            file("a/tests/smoke.rs", ""),
        ];
        let paths: Vec<String> = of(&files).into_iter().map(|file| file.path).collect();
        assert_eq!(paths, ["a/src/lib.rs", "a/src/benchmark.rs"]);
    }
}
