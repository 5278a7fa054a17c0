//! Refuses import circles between folders, at every depth of every crate.
//!
//! The modules with one parent form a graph: one imports another if any production file in it names anything in the
//! other. A folder includes the file of the same name beside it. A circle is refused if it passes through two folders,
//! also by way of single files.
//!
//! Invariants: a re-exported name counts for the file that defines it, unless a glob re-exports it; a module and its
//! ancestors may import each other.

use super::imports::{self, Import};
use super::{File, Finding};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The longest chain of re-exports that is followed. `use anyhow::anyhow` reads like an endless one.
const REEXPORTS_MAX: usize = 8;

type Module<'a> = Vec<&'a str>;
/// For each module of one parent, the modules that it imports, each with the place of the first such import.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// Checks all crates. The text of the files must be production code (see `production`).
pub(super) fn check(sources: &[File]) -> Vec<Finding> {
    let mut crates: BTreeMap<&str, Crate<'_>> = BTreeMap::new();
    for file in sources {
        if let Some((package, module)) = imports::module(&file.path) {
            crates.entry(package).or_default().add(file, module);
        }
    }
    let mut findings = Vec::new();
    for (package, code) in &crates {
        for (parent, graph) in code.graphs() {
            let folder = [&[*package, "src"], &parent[..]].concat().join("/");
            let folders = graph.keys().copied().filter(|name| code.is_folder(&[&parent[..], &[*name]].concat()));
            findings.extend(circles(&graph, folders.collect()).into_iter().map(|what| Finding::of(&folder, what)));
        }
    }
    findings
}

/// The modules of one crate and their imports.
#[derive(Default)]
struct Crate<'a> {
    modules: BTreeSet<Module<'a>>,
    /// What each name that a `use` declares stands for.
    aliases: BTreeMap<Module<'a>, Module<'a>>,
    imports: Vec<(&'a File, Module<'a>, Import<'a>)>,
}

impl<'a> Crate<'a> {
    fn add(&mut self, file: &'a File, module: Module<'a>) {
        for import in imports::of(file) {
            self.aliases.extend(import.declares.clone().map(|name| (name, import.path.clone())));
            self.imports.push((file, module.clone(), import));
        }
        self.modules.insert(module);
    }

    fn is_folder(&self, module: &[&str]) -> bool {
        self.modules.iter().any(|other| other.len() > module.len() && other.starts_with(module))
    }

    /// The module of the file that defines what `path` names.
    fn definition(&self, path: &[&'a str], reexports: usize) -> Module<'a> {
        let Some(end) = (1..=path.len()).find(|end| !self.modules.contains(&path[..*end])) else {
            return path.to_vec();
        };
        match self.aliases.get(&path[..end]) {
            Some(target) if reexports < REEXPORTS_MAX => {
                self.definition(&[target, &path[end..]].concat(), reexports + 1)
            }
            _ => path[..end - 1].to_vec(),
        }
    }

    /// The graph of each parent module.
    fn graphs(&self) -> BTreeMap<Module<'a>, Graph<'a>> {
        let mut graphs: BTreeMap<Module<'a>, Graph<'a>> = BTreeMap::new();
        for (file, from, import) in &self.imports {
            let to = self.definition(&import.path, 0);
            if let Some(depth) = from.iter().zip(&to).position(|(from, to)| from != to) {
                let imported = graphs.entry(from[..depth].to_vec()).or_default().entry(from[depth]).or_default();
                imported.entry(to[depth]).or_insert_with(|| format!("{}:{}", file.path, import.line));
            }
        }
        graphs
    }
}

/// Describes each group of `folders` that import each other, with one circle as an example.
fn circles<'a>(graph: &Graph<'a>, mut folders: Vec<&'a str>) -> Vec<String> {
    let mut circles = Vec::new();
    while !folders.is_empty() {
        let first = folders.remove(0);
        let round_trip = |other| Some([route(graph, first, other)?, route(graph, other, first)?].concat());
        let Some(example) = folders.iter().filter_map(|other| round_trip(*other)).min_by_key(Vec::len) else {
            continue;
        };
        let others: Vec<&str> = folders.extract_if(.., |other| round_trip(*other).is_some()).collect();
        circles.push(format!("the folders {first}, {} import each other: {}", others.join(", "), example.join(", ")));
    }
    circles
}

/// The imports along a shortest route from one module to another.
fn route(graph: &Graph<'_>, from: &str, to: &str) -> Option<Vec<String>> {
    let (mut seen, mut routes) = (BTreeSet::from([from]), VecDeque::from([(from, Vec::new())]));
    while let Some((module, steps)) = routes.pop_front() {
        if module == to {
            return Some(steps);
        }
        for (next, place) in graph.get(module).into_iter().flatten().filter(|(next, _)| seen.insert(next)) {
            routes.push_back((next, [steps.clone(), vec![format!("{place} imports {next}")]].concat()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{super::production, *};

    /// The findings for these files of one crate, in which `a/x.rs` imports `b`.
    fn findings(files: &[(&str, &str)]) -> Vec<String> {
        let file = |(path, text): &(&str, &str)| File { path: format!("k/src/{path}"), text: (*text).to_owned() };
        let files: Vec<File> = [("a.rs", ""), ("a/x.rs", "use crate::b::B;")].iter().chain(files).map(file).collect();
        check(&production::of(&files)).iter().map(Finding::to_string).collect()
    }

    #[test]
    fn a_circle_names_its_folders_and_an_import_for_each_step() {
        assert_eq!(
            findings(&[("b/mod.rs", ""), ("b/y.rs", "\nuse super::super::a::x::X;")]),
            ["k/src: the folders a, b import each other: k/src/a/x.rs:1 imports b, k/src/b/y.rs:2 imports a"]
        );
    }

    #[test]
    fn a_circle_is_found_through_code_a_reexport_and_a_single_file() {
        for (text, extra) in [
            ("fn f() { crate::a::start(); }", ("lib.rs", "")),
            ("use crate::Y;", ("lib.rs", "pub use a::x::X as Y;")),
            ("use crate::between::Z;", ("between.rs", "use crate::a::A;")),
        ] {
            assert_eq!(findings(&[("b.rs", text), ("b/y.rs", ""), extra]).len(), 1, "{text}");
        }
    }

    #[test]
    fn a_circle_is_found_below_the_top_level() {
        let found = findings(&[
            ("a/c.rs", "use super::d::D;"),
            ("a/c/y.rs", ""),
            ("a/d.rs", ""),
            ("a/d/z.rs", "use crate::a::c::C;"),
        ]);
        assert!(matches!(&found[..], [one] if one.starts_with("k/src/a: the folders c, d ")), "{found:?}");
    }

    #[test]
    fn ancestors_other_crates_tests_and_a_single_file_make_no_circle() {
        for text in ["use super::B; use crate::Root;", "use a::A; use anyhow::anyhow;", "#[cfg(test)]\nuse crate::a;"] {
            let root = ("lib.rs", "use a::A; pub struct Root;");
            assert_eq!(findings(&[("b.rs", "use y::Y;"), ("b/y.rs", text), root]), [""; 0], "{text}");
        }
        assert_eq!(findings(&[("b.rs", "use crate::a::A;")]), [""; 0]);
    }
}
