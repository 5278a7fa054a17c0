//! Generates the third-party notices for the binaries. Most licences of their dependencies require their text to be
//! included.
//!
//! Invariants: every linked crate is listed with the location of its source, as the MPL requires; licence texts are
//! read from the crates, and identical texts appear once. `deny.toml` defines which licences are allowed.

use crate::run;
use anyhow::{Context, Result};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const HEAD: &str = "\
Starling is licensed under the MIT licence or the Apache licence 2.0, at your option. It includes the following software.

The standard library of Rust: MIT OR Apache-2.0, https://github.com/rust-lang/rust
In static programs, musl: MIT, https://musl.libc.org
In static programs, the runtime library of Zig: MIT, https://ziglang.org
In static programs, libunwind: Apache-2.0 WITH LLVM-exception, https://llvm.org
";
/// Our own code and the code embedded in our programs, each with its licence file.
const OWN: [(&str, &str); 6] = [
    ("Starling", "LICENSE-MIT"),
    ("Starling", "LICENSE-APACHE"),
    ("socket.io-client", "node/assets/client/README.md"),
    ("uPlot", "node/assets/uplot/README.md"),
    ("musl", "packaging/licences/musl.txt"),
    ("Zig", "packaging/licences/zig.txt"),
];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
    /// `None` for members of the workspace.
    source: Option<String>,
    manifest_path: PathBuf,
}

/// The notices for the programs of these packages, built for this machine.
pub(crate) fn of(packages: &[&str]) -> Result<String> {
    for_target(packages, "host-tuple")
}

/// The same for another Rust target, whose programs may link other crates.
pub(crate) fn for_target(packages: &[&str], target: &str) -> Result<String> {
    let mut notices = HEAD.to_owned();
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, file) in OWN {
        texts.entry(read(&run::root().join(file))?).or_default().insert(name.to_owned());
    }
    for Package { name, version, license, manifest_path, .. } in linked(packages, target)? {
        let license = license.with_context(|| format!("{name} names no licence"))?;
        notices += &format!("{name} {version}: {license}, https://crates.io/crates/{name}/{version}\n");
        // Subfolders hold the licences of code that a crate bundles, such as C sources.
        for file in licence_files(manifest_path.parent().unwrap_or(&manifest_path), 1)? {
            texts.entry(read(&file)?).or_default().insert(name.clone());
        }
    }
    for (text, names) in texts {
        notices += &format!("\n{:=<80}\n{}\n\n{text}\n", "", Vec::from_iter(names).join(", "));
    }
    Ok(notices)
}

/// The third-party crates that are linked into the binaries. Build and test dependencies are excluded.
fn linked(packages: &[&str], target: &str) -> Result<Vec<Package>> {
    let mut tree = run::cargo(&["tree", "--locked", "--edges", "normal,no-proc-macro", "--prefix", "none"]);
    tree.args(["--target", target]);
    let tree = run::output(tree.args(packages.iter().flat_map(|package| ["-p", package])))?;
    let linked: BTreeSet<&str> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let metadata =
        run::output(&mut run::cargo(&["metadata", "--locked", "--format-version=1", "--filter-platform", target]))?;
    let Metadata { mut packages } =
        serde_json::from_str(&metadata).context("cannot parse the output of `cargo metadata`")?;
    packages.retain(|it| it.source.is_some() && linked.contains(format!("{} v{}", it.name, it.version).as_str()));
    Ok(packages)
}

fn licence_files(folder: &Path, depth: u8) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in run::list(folder)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        if path.is_file() && ["LICEN", "COPYING", "NOTICE"].iter().any(|start| name.starts_with(start)) {
            files.push(path);
        } else if path.is_dir() && depth > 0 {
            files.extend(licence_files(&path, depth - 1)?);
        }
    }
    Ok(files)
}

fn read(file: &Path) -> Result<String> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(String::from_utf8_lossy(&bytes).replace('\r', "").trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_crates_are_listed_with_their_licence_and_test_dependencies_are_not() {
        let notices = of(&["node"]).unwrap();
        let is_named = |name: &str| notices.lines().any(|line| line.starts_with(&format!("{name} ")));
        assert!(is_named("sled") && is_named("foca") && !is_named("proptest"));
        for words in ["Mozilla Public License", "Jason Evans", "Guillermo Rauch", "Leon Sorokin", "Rich Felker"] {
            assert!(notices.contains(words), "{words}");
        }
    }
}
