//! Derives a pod's environment, command and user from its template and image, as the kubelet and the container runtime
//! do.
//!
//! Invariants: these are pure functions; `$(NAME)` expands to a variable that was set earlier, and is left unchanged if
//! there is none.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;

use crate::api::Container;
use crate::objects::Revision;
use crate::sandbox::User;

/// The Kubernetes namespace of all objects.
pub(crate) const NAMESPACE: &str = "default";

/// An image that was built, and where its files are.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Image {
    pub(crate) root: PathBuf,
    pub(crate) config: ImageConfig,
    /// The size of the server binary.
    pub(crate) bytes: u64,
    /// Whether the server binary is statically linked.
    pub(crate) is_static: bool,
}

/// The `config` object of the OCI image specification.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ImageConfig {
    user: String,
    env: Vec<String>,
    entrypoint: Vec<String>,
    cmd: Vec<String>,
}

/// The pod's name and address, for the downward API.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: Ipv4Addr,
}

/// The container's environment variables. A later definition overrides an earlier one of the same name.
pub(crate) fn environment(
    container: &Container,
    image: &ImageConfig,
    identity: Identity<'_>,
) -> Result<Vec<(String, String)>> {
    let of_image = image.env.iter().filter_map(|variable| variable.split_once('='));
    let mut set: BTreeMap<String, String> = of_image.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    set.insert("HOSTNAME".to_owned(), identity.name.to_owned());
    for variable in &container.env {
        let value = match (&variable.value, &variable.value_from) {
            (Some(value), None) => expand(value, &set),
            (None, Some(from)) => match from.field_ref.field_path.as_str() {
                "metadata.name" => identity.name.to_owned(),
                "metadata.namespace" => NAMESPACE.to_owned(),
                "status.podIP" => identity.address.to_string(),
                other => bail!("localset does not know the field `{other}` of a pod"),
            },
            _ => String::new(),
        };
        set.insert(variable.name.clone(), value);
    }
    Ok(set.into_iter().collect())
}

/// The program and its arguments. The manifest's `command` replaces the image's entry point and arguments; its `args`
/// replace only the arguments.
pub(crate) fn command(container: &Container, image: &ImageConfig, set: &[(String, String)]) -> Vec<String> {
    let set = set.iter().cloned().collect();
    let program = container.command.as_ref().unwrap_or(&image.entrypoint);
    let default = if container.command.is_some() { &[][..] } else { &image.cmd };
    let arguments = container.args.as_deref().unwrap_or(default);
    program.iter().chain(arguments).map(|word| expand(word, &set)).collect()
}

/// The user of the process: the manifest's, or else the image's.
pub(crate) fn user(revision: &Revision, image: &ImageConfig) -> Result<User> {
    let security = &revision.pod.security_context;
    let (uid, gid) = image.user.split_once(':').unwrap_or((&image.user, "0"));
    let number = |text: &str| if text.is_empty() { Some(0) } else { text.parse().ok() };
    let of_image = || number(uid).with_context(|| format!("the image's user `{uid}` is not numeric"));
    let uid = security.run_as_user.map_or_else(of_image, Ok)?;
    if uid == 0 && security.run_as_non_root {
        bail!("the container would run as root, which `runAsNonRoot` forbids");
    }
    let gid = security.run_as_group.or_else(|| number(gid)).unwrap_or(0);
    Ok(User { uid, gid, groups: security.fs_group.into_iter().collect() })
}

fn expand(text: &str, set: &BTreeMap<String, String>) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some(after) = rest.strip_prefix("$$") {
            out.push('$');
            rest = after;
            continue;
        }
        let name = rest.strip_prefix("$(").and_then(|after| after.split_once(')'));
        match name.and_then(|(name, after)| Some((set.get(name)?, after))) {
            Some((value, after)) => {
                out.push_str(value);
                rest = after;
            }
            None => {
                out.push('$');
                rest = &rest[1..];
            }
        }
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::tests::objects;

    fn image() -> ImageConfig {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect();
        ImageConfig {
            user: "10001:10001".to_owned(),
            env: words("PATH=/ LEVEL=info"),
            entrypoint: words("/starling"),
            cmd: words("help me"),
        }
    }

    #[test]
    fn the_environment_and_command_come_from_image_and_manifest() {
        let objects = objects();
        let identity = Identity { name: "starling-1", address: Ipv4Addr::new(10, 0, 0, 7) };
        let set = environment(objects.revision.container(), &image(), identity).unwrap();
        let expected = [
            ("AT", "10.0.0.7:3002 $(NOT_YET) $(POD_IP)"),
            ("HOSTNAME", "starling-1"),
            ("LEVEL", "info"),
            ("PATH", "/"),
            ("POD_IP", "10.0.0.7"),
        ];
        assert_eq!(set, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(command(objects.revision.container(), &image(), &set), ["/starling", "serve", "10.0.0.7"]);
    }

    #[test]
    fn the_user_comes_from_the_image_unless_the_manifest_sets_one() {
        let objects = objects();
        assert_eq!(user(&objects.revision, &image()).unwrap(), User { uid: 10001, gid: 10001, groups: vec![] });
        assert!(user(&objects.revision, &ImageConfig { user: "nobody".to_owned(), ..image() }).is_err());
    }
}
