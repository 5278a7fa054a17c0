//! Checks a pod's configuration file, environment and secrets with the real binary.
//!
//! Invariant: the manifest's whole environment is passed, so that a value that conflicts with the file is found before
//! deployment.

use super::array;
use crate::{binaries, run};
use anyhow::{Context, Result};
use serde_json::Value;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A folder that stands for all of a pod's mounted files.
pub(super) struct Files {
    folder: PathBuf,
}

impl Files {
    pub(super) fn create(folder: &Path) -> Result<Files> {
        binaries::build()?;
        make_secrets(folder)?;
        Ok(Files { folder: folder.to_owned() })
    }

    /// Checks that the binary accepts the first pod's configuration, with an IPv4 and with an IPv6 address. The
    /// binary reads the key files, so this fails on one that is in no mounted Secret.
    pub(super) fn check(&self, objects: &[Value]) -> Result<()> {
        for ip in ["10.0.0.1", "fd00::1"] {
            run::output(&mut self.config_command("check", objects, ip)?)
                .with_context(|| format!("the configuration is refused for the address {ip}"))?;
        }
        Ok(())
    }

    /// The first pod's effective configuration.
    pub(super) fn settings(&self, objects: &[Value]) -> Result<Value> {
        Ok(toml::from_str(&run::output(&mut self.config_command("show", objects, "10.0.0.1")?)?)?)
    }

    fn config_command(&self, action: &str, objects: &[Value], ip: &str) -> Result<Command> {
        let config = config(objects).context("no ConfigMap holds starling.toml")?;
        let workload = objects.iter().find(|object| object["kind"] == "StatefulSet").context("no StatefulSet")?;
        let (secrets, folder) = (secret_folders(workload), self.folder.to_string_lossy());
        let here = |text: &str| secrets.iter().fold(text.to_owned(), |text, at| text.replace(at, &folder));
        let file = self.folder.join("starling.toml");
        std::fs::write(&file, here(config))?;
        let mut command = run::command(binaries::folder().join("starling"));
        command.args(["config", action, "--config"]).arg(&file);
        command.envs(environment(workload, ip).into_iter().map(|(name, value)| (name, here(&value))));
        Ok(command)
    }
}

/// The nodes' configuration as the ConfigMap holds it.
pub(super) fn config(objects: &[Value]) -> Option<&str> {
    objects.iter().find_map(|object| object["data"]["starling.toml"].as_str())
}

/// The labels of a pod, or of a workload's pods; null for any other object.
pub(super) fn labels(object: &Value) -> &Value {
    let pod = if object["kind"] == "Pod" { object } else { &object["spec"]["template"] };
    &pod["metadata"]["labels"]
}

/// The mount paths of the Secrets of a workload's first container.
fn secret_folders(workload: &Value) -> Vec<&str> {
    let pod = &workload["spec"]["template"]["spec"];
    let is_secret =
        |name: &Value| array(&pod["volumes"]).iter().any(|it| it["name"] == *name && it["secret"].is_object());
    let mounts = array(&pod["containers"][0]["volumeMounts"]).iter().filter(|mount| is_secret(&mount["name"]));
    mounts.filter_map(|mount| mount["mountPath"].as_str()).collect()
}

/// Creates valid key and certificate files with the names that the Kubernetes guide uses in Secrets.
fn make_secrets(folder: &Path) -> Result<()> {
    run::empty_folder(folder)?;
    for name in ["cluster.key", "jwt.key", "publish.key", "admin.key", "worker.key"] {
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

/// The variables that the kubelet would set for a StatefulSet's first pod, if it had this address.
pub(super) fn environment(workload: &Value, ip: &str) -> Vec<(String, String)> {
    let template = &workload["spec"]["template"];
    let mut set: Vec<(String, String)> = Vec::new();
    for variable in array(&template["spec"]["containers"][0]["env"]) {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some("metadata.name") => format!("{}-0", super::name(workload)),
            Some("status.podIP") => ip.to_owned(),
            Some(field) => {
                let key = field.trim_start_matches("metadata.annotations['").trim_end_matches("']");
                template["metadata"]["annotations"][key].as_str().unwrap_or_default().to_owned()
            }
            None => variable["value"].as_str().unwrap_or_default().to_owned(),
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
            {"name": "NOTE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.annotations['a']"}}},
        ]});
        let template = json!({"metadata": {"annotations": {"a": "b"}}, "spec": {"containers": [container]}});
        let workload = json!({"spec": {"template": template}});
        let expected = [("IP", "10.0.0.1"), ("AT", "10.0.0.1:3002"), ("LATER", "$(NOT_YET)"), ("NOTE", "b")];
        assert_eq!(
            environment(&workload, "10.0.0.1"),
            expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
    }
}
