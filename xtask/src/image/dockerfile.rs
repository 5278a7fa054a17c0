//! Reads the Dockerfile, the only source of the image's settings.
//!
//! Invariant: an instruction that this module cannot reproduce is an error, so the image tar never differs silently
//! from the result of `docker build`.

use crate::archive::Owner;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

/// One `COPY` of a folder's contents.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CopyStep {
    /// The folder, relative to the build context.
    pub(super) from: String,
    /// The absolute path in the image.
    pub(super) to: String,
    pub(super) owner: Owner,
}

/// The instructions of a Dockerfile that starts `FROM scratch` and runs no command.
#[derive(Debug)]
pub(super) struct Dockerfile {
    pub(super) copies: Vec<CopyStep>,
    /// The `config` object of the OCI image configuration.
    pub(super) settings: Value,
}

impl Dockerfile {
    pub(super) fn parse(text: &str) -> Result<Dockerfile> {
        let mut dockerfile = Dockerfile { copies: Vec::new(), settings: json!({}) };
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            dockerfile.apply(line).with_context(|| format!("cannot reproduce `{line}` of the Dockerfile"))?;
        }
        Ok(dockerfile)
    }

    fn apply(&mut self, line: &str) -> Result<()> {
        ensure!(!line.contains(['$', '\\']), "variables and escapes are not supported");
        let (instruction, rest) = line.split_once(' ').context("an argument is missing")?;
        let words: Vec<&str> = rest.split_whitespace().collect();
        let list = || serde_json::from_str::<Vec<String>>(rest).context("the image has no shell: use a JSON array");
        match (instruction, words.as_slice()) {
            ("FROM", ["scratch"]) => {}
            ("COPY", [from, to]) => self.copy(from, to, Owner::ROOT),
            ("COPY", [flag, from, to]) => self.copy(from, to, owner(flag).context("expected --chown=UID:GID")?),
            ("USER", [user]) => self.settings["User"] = json!(user),
            ("STOPSIGNAL", [signal]) => self.settings["StopSignal"] = json!(signal),
            ("VOLUME", [path]) if path.starts_with('/') => self.settings["Volumes"][path] = json!({}),
            ("EXPOSE", ports) => ports.iter().for_each(|port| self.settings["ExposedPorts"][port] = json!({})),
            ("ENTRYPOINT", _) => self.settings["Entrypoint"] = json!(list()?),
            ("CMD", _) => self.settings["Cmd"] = json!(list()?),
            _ => bail!("xtask/src/image/dockerfile.rs does not support this instruction"),
        }
        Ok(())
    }

    fn copy(&mut self, from: &str, to: &str, owner: Owner) {
        self.copies.push(CopyStep { from: from.to_owned(), to: to.to_owned(), owner });
    }
}

fn owner(flag: &str) -> Option<Owner> {
    let (user, group) = flag.strip_prefix("--chown=")?.split_once(':')?;
    Some(Owner(user.parse().ok()?, group.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instruction_that_needs_a_builder_is_an_error() {
        for line in ["FROM debian", "RUN true", "CMD serve", "COPY --from=build a /", "USER $ID", "ENV A=b"] {
            let error = Dockerfile::parse(&format!("FROM scratch\n{line}\n")).unwrap_err();
            assert!(error.to_string().contains(line), "{error}");
        }
    }
}
