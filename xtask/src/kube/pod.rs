//! Checks a pod's configuration file, environment and secrets with the real binary.
//!
//! Invariant: the manifest's whole environment is passed, so that a value that conflicts with the file is found before
//! deployment.

use super::lint;
use crate::server::{self, Server};
use crate::{run, steps};
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

/// Checks that the binary accepts the first pod's configuration. `folder` receives the files for the check.
pub(super) fn starts(objects: &[Value], folder: &Path) -> Result<()> {
    let config = lint::config(objects).context("no ConfigMap holds starling.toml")?;
    let container = lint::containers(objects).next().context("there is no container")?;
    make_secrets(folder)?;
    // In a pod each Secret has its own folder; here one folder holds all of them.
    let secrets = lint::secret_folders(objects);
    let here =
        |text: &str| secrets.iter().fold(text.to_owned(), |text, at| text.replace(at, &folder.to_string_lossy()));
    let file = folder.join("starling.toml");
    std::fs::write(&file, here(config))?;
    let mut check = run::command(steps::binaries().join("starling"));
    check.args(["config", "check", "--config"]).arg(&file);
    for (name, value) in environment(container) {
        check.env(name, here(&value));
    }
    steps::with_binaries(&mut check)?;
    run::check(&mut check).context("the configuration is refused")
}

/// Returns those of `paths` for which a node's admin port does not return 404.
pub(super) fn served_paths(paths: BTreeSet<&str>) -> Result<Vec<String>> {
    let (port, admin) = (server::free_port()?, server::free_port()?);
    let data = run::target().join("k8s/asked");
    let mut node = run::command(steps::binaries().join("starling"));
    node.env("STARLING_STORE__KIND", "memory").env("STARLING_LOG__FILTER", "warn").arg("--data-dir").arg(data);
    node.args(["--listen", &format!("127.0.0.1:{port}"), "--admin-listen", &format!("127.0.0.1:{admin}")]);
    let _node = Server::start(steps::with_binaries(&mut node)?, port)?;
    let mut served = Vec::new();
    for path in paths {
        if server::get(admin, path)?.split(' ').nth(1) != Some("404") {
            served.push(path.to_owned());
        }
    }
    Ok(served)
}

/// Creates valid key and certificate files with the names that the Kubernetes guide uses in Secrets.
fn make_secrets(folder: &Path) -> Result<()> {
    if folder.exists() {
        std::fs::remove_dir_all(folder)?;
    }
    std::fs::create_dir_all(folder)?;
    for name in ["cluster.key", "jwt.key", "publish.key", "admin.key"] {
        let file = folder.join(name);
        std::fs::write(&file, format!("only-for-checking-the-configuration:{name}"))?;
        // Not world-readable, like the Secret's `defaultMode` in a pod.
        std::fs::set_permissions(&file, Permissions::from_mode(0o440))?;
    }
    let make = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=starling -out tls.crt";
    let mut openssl = run::command("openssl");
    openssl.args(make.split(' ')).args(["-keyout", "tls.key"]).current_dir(folder);
    run::check(openssl.stderr(Stdio::null())).context("cannot create a certificate")
}

/// The container's variables as the kubelet would set them for the first pod.
fn environment(container: &Value) -> Vec<(String, String)> {
    let mut set: Vec<(String, String)> = Vec::new();
    for variable in container["env"].as_array().into_iter().flatten() {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some("metadata.name") => "starling-0".to_owned(),
            Some("status.podIP") => "10.0.0.1".to_owned(),
            _ => variable["value"].as_str().unwrap_or_default().to_owned(),
        };
        // `$(NAME)` refers to a variable that was defined earlier.
        let value = set.iter().fold(value, |value, (name, known)| value.replace(&format!("$({name})"), known));
        set.push((variable["name"].as_str().unwrap_or_default().to_owned(), value));
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn variables_are_what_the_kubelet_would_set() {
        let container = json!({"env": [
            {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
            {"name": "AT", "value": "$(IP):3002"},
            {"name": "LATER", "value": "$(NOT_YET)"},
        ]});
        let expected = [("IP", "10.0.0.1"), ("AT", "10.0.0.1:3002"), ("LATER", "$(NOT_YET)")];
        assert_eq!(environment(&container), expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}
