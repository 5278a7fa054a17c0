//! Reduces Rust sources to their production code: no comments, no contents of literals, nothing under `#[cfg(test)]`.
//!
//! Every line keeps its number, so that a finding can point at the original file.

use super::File;
use proc_macro2::{Span, TokenStream, TokenTree, token_stream::IntoIter};
use std::iter::Peekable;

const TEST_ONLY: [&str; 2] = ["#[cfg(test)]", "#[cfg(all(test,"];

/// The production code of the Rust files. Files that only tests compile are left out.
pub(super) fn of(files: &[File]) -> Vec<File> {
    let mut test_modules = Vec::new();
    let mut sources = Vec::new();
    for file in files.iter().filter(|file| file.path.ends_with(".rs") && !file.path.contains("/tests/")) {
        let blank = file.text.bytes().map(|byte| if byte == b'\n' { byte } else { b' ' }).collect();
        let mut reduced = Reduced { file, code: blank, test_modules: &mut test_modules };
        // Treat a file that does not parse as empty, because the `fmt` step reports it.
        reduced.copy(file.text.parse().unwrap_or_default());
        sources.push(File { path: file.path.clone(), text: String::from_utf8_lossy(&reduced.code).into_owned() });
    }
    sources.retain(|file| !test_modules.iter().any(|module| within(&file.path, module)));
    sources
}

/// Whether the file is the module `module` (a path without `.rs`) or below it.
pub(super) fn within(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
}

/// The path, without `.rs`, of a module that `parent` declares.
fn child(parent: &str, name: &str) -> String {
    let folder = ["/lib.rs", "/main.rs", "/mod.rs", ".rs"].iter().find_map(|end| parent.strip_suffix(end));
    format!("{}/{name}", folder.unwrap_or(parent))
}

/// A copy of a source file that starts blank, and receives only the code that is neither a test nor a comment.
struct Reduced<'a> {
    file: &'a File,
    code: Vec<u8>,
    test_modules: &'a mut Vec<String>,
}

impl Reduced<'_> {
    fn copy(&mut self, tokens: TokenStream) {
        let mut tokens = tokens.into_iter().peekable();
        while let Some(token) = tokens.next() {
            let rest = &self.file.text[token.span().byte_range().start..];
            match token {
                // Skip doc comments, which the tokenizer yields as attributes.
                _ if rest.starts_with("//") || rest.starts_with("/*") => {}
                _ if TEST_ONLY.iter().any(|attribute| rest.starts_with(attribute)) => self.skip_item(&mut tokens),
                TokenTree::Group(group) => {
                    self.keep(group.span_open());
                    self.copy(group.stream());
                    self.keep(group.span_close());
                }
                TokenTree::Literal(literal) => {
                    let bytes = self.code[literal.span().byte_range()].iter_mut();
                    bytes.filter(|byte| **byte != b'\n').for_each(|byte| *byte = b'_');
                }
                TokenTree::Ident(_) | TokenTree::Punct(_) => self.keep(token.span()),
            }
        }
    }

    fn keep(&mut self, span: Span) {
        self.code[span.byte_range()].copy_from_slice(&self.file.text.as_bytes()[span.byte_range()]);
    }

    /// Skips an item, field, variant, match arm or statement.
    fn skip_item(&mut self, tokens: &mut Peekable<IntoIter>) {
        const KEYWORDS: [&str; 9] = ["fn", "impl", "struct", "enum", "trait", "type", "const", "static", "let"];
        let mut words: Vec<String> = Vec::new();
        while let Some(word) = tokens.next().map(|token| token.to_string()) {
            if word.starts_with('{') {
                return drop(tokens.next_if(|next| [";", ","].contains(&&*next.to_string())));
            }
            // After a keyword such as `fn`, a comma only separates generic parameters.
            if word == ";" || (word == "," && !words.iter().any(|word| KEYWORDS.contains(&word.as_str()))) {
                break;
            }
            words.push(word);
        }
        if let [.., keyword, name] = &words[..]
            && keyword == "mod"
        {
            self.test_modules.push(child(&self.file.path, name));
        }
    }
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
        assert_eq!(code("a // #[cfg(test)]\n/// é\nb /* c /* d */ e */ f"), "a b f");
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
