//! Finds the paths that a Rust file names, in `use` declarations and in code, and makes them absolute.
//!
//! Invariants: the text must be production code (see `production`); a path into another crate comes out as a path below
//! the file's own module, so that it never looks like an import of a neighbour.

use super::File;

/// A path that a file names.
pub(super) struct Import<'a> {
    /// The segments from the crate root. A glob ends with `*`.
    pub(super) path: Vec<&'a str>,
    /// For a `use` declaration, the absolute path of the name that it declares.
    pub(super) declares: Option<Vec<&'a str>>,
    pub(super) line: usize,
}

/// The crate's folder and the module path of a source file, such as `("mesh", ["slot", "log"])`.
pub(super) fn module(path: &str) -> Option<(&str, Vec<&str>)> {
    let (package, rest) = path.strip_suffix(".rs")?.split_once("/src/")?;
    let mut module: Vec<&str> = rest.split('/').collect();
    if matches!(module[..], ["lib" | "main"] | [.., "mod"]) {
        module.pop();
    }
    Some((package, module))
}

/// The paths that a file names, in their order.
pub(super) fn of(file: &File) -> Vec<Import<'_>> {
    let Some((_, mut scope)) = module(&file.path) else { return Vec::new() };
    let tokens = tokens(&file.text);
    let text = |at: Option<usize>| at.and_then(|at| tokens.get(at)).map_or("", |token| token.text);
    let mut imports = Vec::new();
    // For each open brace, whether it is the body of a module.
    let mut braces = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        let (before, is_use) = (text(at.checked_sub(1)), text(at.checked_sub(1)) == "use");
        match tokens[at].text {
            "{" if !is_use => {
                let is_module = text(at.checked_sub(2)) == "mod";
                scope.extend(is_module.then_some(before));
                braces.push(is_module);
            }
            "}" if braces.pop() == Some(true) => drop(scope.pop()),
            word if (is_use && word != "<") || (is_word(word) && before != "::" && text(Some(at + 1)) == "::") => {
                at += follow(&tokens[at..], scope.clone(), is_use.then_some(&scope), &mut imports).max(1);
                continue;
            }
            _ => {}
        }
        at += 1;
    }
    imports
}

/// A word, `::`, or one other character.
#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a str,
    line: usize,
}

fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_alphanumeric() || c == '_')
}

fn tokens(code: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    for (line, text) in (1..).zip(code.lines()) {
        let mut rest = text.trim_start();
        while let Some(first) = rest.chars().next() {
            let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
            let length = if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) };
            tokens.push(Token { text: &rest[..length], line });
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// Follows the path or `use` tree that `tokens` starts with, from `path`, and returns its length in tokens.
/// `declaring` is the module that contains the `use` declaration, if it is one.
fn follow<'a>(
    tokens: &[Token<'a>],
    mut path: Vec<&'a str>,
    declaring: Option<&[&'a str]>,
    imports: &mut Vec<Import<'a>>,
) -> usize {
    let text = |at: usize| tokens.get(at).map_or("", |token| token.text);
    let mut at = 0;
    loop {
        match text(at) {
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            "self" => {}
            "{" => {
                at += 1;
                while !matches!(text(at), "}" | "") {
                    at += follow(&tokens[at..], path.clone(), declaring, imports).max(1);
                    at += usize::from(text(at) == ",");
                }
                return at + 1;
            }
            name if is_word(name) || name == "*" => path.push(name),
            _ if at == 0 => return 0,
            // Generic arguments follow.
            _ => break,
        }
        at += 1;
        if text(at) != "::" {
            break;
        }
        at += 1;
    }
    let renamed = declaring.is_some() && text(at) == "as";
    let name = if renamed { Some(text(at + 1)) } else { path.last().copied() };
    let declares = declaring.zip(name).map(|(module, name)| [module, &[name]].concat());
    imports.push(Import { path, declares, line: tokens[at - 1].line });
    if renamed { at + 2 } else { at }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_become_absolute_and_a_use_declares_its_name() {
        let text = "use super::{b::{self, C as D}, e::*};\nmod inner { fn f() { crate::g::h::<super::I>(); } }\nj::K";
        let file = File { path: "x/src/a/own.rs".to_owned(), text: text.to_owned() };
        let show = |import: Import<'_>| {
            format!("{} {} {}", import.line, import.path.join("/"), import.declares.unwrap_or_default().join("/"))
        };
        assert_eq!(
            of(&file).into_iter().map(show).collect::<Vec<_>>(),
            ["1 a/b a/own/b", "1 a/b/C a/own/D", "1 a/e/* a/own/*", "2 g/h ", "2 a/own/I ", "3 a/own/j/K "]
        );
    }
}
