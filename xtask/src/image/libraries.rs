//! The shared libraries that a binary needs, with their licences and the packages that they come from.
//!
//! Invariant: libraries are copied unmodified and stay separate files, so a user can replace them, as the LGPL
//! requires.

use crate::{archive, run};
use anyhow::{Context, Result, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Stdio;

/// Where Debian keeps the licence texts to which the copyright files of its packages refer.
const COMMON_LICENCES: &str = "/usr/share/common-licenses";

/// The shared libraries of one binary, including the loader. A static binary has none.
pub(crate) struct Libraries {
    /// The paths by Debian package.
    packaged: BTreeMap<Package, Vec<String>>,
    /// The paths that belong to no Debian package.
    unknown: Vec<String>,
}

/// An installed Debian package.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Package {
    name: String,
    version: String,
    /// The source package as `apt-get source` takes it: `NAME=VERSION`.
    source: String,
}

impl Libraries {
    pub(crate) fn of(binary: &Path) -> Result<Libraries> {
        // Cargo adds its own folders to the search path, and the loader in the image would not search those.
        let list = run::output(run::command("ldd").arg(binary).env_remove("LD_LIBRARY_PATH").env_remove("LD_PRELOAD"))?;
        let mut libraries = Libraries { packaged: BTreeMap::new(), unknown: Vec::new() };
        for path in paths(&list).with_context(|| format!("{} cannot start", binary.display()))? {
            match Package::owning(path)? {
                Some(package) => libraries.packaged.entry(package).or_default().push(path.to_owned()),
                None => libraries.unknown.push(path.to_owned()),
            }
        }
        Ok(libraries)
    }

    /// Whether the binary is static.
    pub(crate) fn is_empty(&self) -> bool {
        self.packaged.is_empty() && self.unknown.is_empty()
    }

    /// Fails unless the notice names the source of every library, without which the image must not be published.
    pub(crate) fn check_publishable(&self) -> Result<()> {
        if !self.unknown.is_empty() {
            bail!("no Debian package owns {}, so the image cannot name their source", self.unknown.join(", "));
        }
        if self.packaged.is_empty() {
            bail!("the binary is linked statically, so a user could not replace its C library");
        }
        Ok(())
    }

    /// Copies the libraries and their licences into the root folder of an image.
    pub(crate) fn copy_to(&self, root: &Path) -> Result<()> {
        let copy = |path: &str| archive::copy(Path::new(path), root, path);
        self.packaged.values().flatten().chain(&self.unknown).try_for_each(|path| copy(path))?;
        for Package { name, .. } in self.packaged.keys() {
            let copyright = format!("/usr/share/doc/{name}/copyright");
            copy(&copyright)?;
            for licence in common_licences(&std::fs::read_to_string(&copyright)?) {
                copy(&format!("{COMMON_LICENCES}/{licence}"))?;
            }
        }
        Ok(())
    }

    /// The text that names each library's package, licence and source.
    pub(crate) fn notice(&self) -> String {
        if self.is_empty() {
            return "The image contains no shared library.\n".to_owned();
        }
        let mut text = format!("The image contains these unmodified shared libraries of {}.\n", distribution());
        text += "You may replace them: mount or copy a compatible file to the same path.\n";
        for (Package { name, version, source }, paths) in &self.packaged {
            text += &format!("\n{name} {version}\n  files: {}\n", paths.join(" "));
            text += &format!("  licence: /usr/share/doc/{name}/copyright and {COMMON_LICENCES} in the image\n");
            text += &format!("  source: apt-get source --download-only {source}\n");
        }
        for path in &self.unknown {
            text += &format!("\n{path}\n  licence and source: unknown. Add them before you publish this image.\n");
        }
        text + "\nSuperseded source packages are kept at https://snapshot.debian.org (Ubuntu: https://launchpad.net).\n"
    }
}

impl Package {
    /// The package that installed this file, or `None` if there is none or the machine does not use dpkg.
    fn owning(path: &str) -> Result<Option<Package>> {
        // `/lib` is a link to `/usr/lib`, and dpkg knows a file by only one of its two names.
        let real = std::fs::canonicalize(path)?.to_string_lossy().into_owned();
        let found = [real.as_str(), real.trim_start_matches("/usr")].into_iter().find_map(|name| {
            let reply = run::command("dpkg-query").args(["--search", name]).stderr(Stdio::null()).output().ok()?;
            let reply = String::from_utf8(reply.stdout).ok()?;
            let line = reply.lines().find(|line| !line.contains("diversion "))?;
            Some(line.split_once(": ")?.0.to_owned())
        });
        let Some(found) = found else { return Ok(None) };
        let format = "--showformat=${Package} ${Version} ${source:Package}=${source:Version}";
        let fields = run::output(run::command("dpkg-query").args(["--show", format, &found]))?;
        let [name, version, source] = fields.split(' ').collect::<Vec<_>>()[..] else {
            bail!("cannot parse `{fields}`, which dpkg-query printed for {found}");
        };
        Ok(Some(Package { name: name.to_owned(), version: version.to_owned(), source: source.to_owned() }))
    }
}

/// The files in the output of `ldd`.
fn paths(list: &str) -> Result<BTreeSet<&str>> {
    if let Some(line) = list.lines().find(|line| line.contains("not found")) {
        bail!("{}", line.trim());
    }
    Ok(list.split_whitespace().filter(|word| word.starts_with('/')).collect())
}

/// The names of the files in [`COMMON_LICENCES`] to which a copyright file refers.
fn common_licences(copyright: &str) -> BTreeSet<&str> {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
    let references = copyright.split(COMMON_LICENCES).skip(1).filter_map(|rest| rest.strip_prefix('/'));
    let names = references.filter_map(|rest| rest.split(|letter| !is_in_name(letter)).next());
    names.map(|name| name.trim_end_matches('.')).filter(|name| !name.is_empty()).collect()
}

fn distribution() -> String {
    let release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let name = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.map_or("the machine that built it", |name| name.trim_matches('"')).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_library_is_an_error_and_a_static_binary_has_no_libraries() {
        let list = "\tlinux-vdso.so.1 (0x1)\n\tlibc.so.6 => /lib/libc.so.6 (0x2)\n\t/lib64/ld.so.2 (0x3)\n";
        assert_eq!(paths(list).unwrap(), BTreeSet::from(["/lib/libc.so.6", "/lib64/ld.so.2"]));
        assert!(paths("\tstatically linked\n").unwrap().is_empty());
        assert_eq!(paths("\tlibz.so.1 => not found\n").unwrap_err().to_string(), "libz.so.1 => not found");
    }

    #[test]
    fn references_to_licence_texts_are_found_between_punctuation() {
        let text = "in `/usr/share/common-licenses/LGPL-2.1'. See /usr/share/common-licenses/GPL-3.\n\
                    More are in /usr/share/common-licenses/ too.";
        assert_eq!(common_licences(text), BTreeSet::from(["GPL-3", "LGPL-2.1"]));
    }

    #[test]
    fn a_static_binary_or_a_library_of_unknown_source_is_not_publishable() {
        let error = |unknown| Libraries { packaged: BTreeMap::new(), unknown }.check_publishable().unwrap_err();
        assert!(error(vec![]).to_string().contains("statically"));
        assert!(error(vec!["/opt/libc.so.6".into()]).to_string().contains("/opt/libc.so.6"));
    }
}
