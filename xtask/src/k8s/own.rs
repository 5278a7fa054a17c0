//! The one-node cluster that `xtask/k8s/cluster.sh` starts: downloads its programs and writes its images.
//!
//! Invariant: Kubernetes and containerd are unpacked into the target directory, so no daemon starts on the machine.

use super::application::Application;
use crate::{image, install, run};
use anyhow::{Context as _, Result};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The cluster's kubeconfig, as programs inside its namespaces see it.
pub(super) const KUBECONFIG: &str = "/var/lib/cluster/user.kubeconfig";
const CONDA_PACKAGES: [&str; 5] =
    ["kubernetes-server=1.34", "kubernetes-node=1.34", "kubernetes-client=1.34", "etcd", "coredns"];
const DEBIAN_PACKAGES: [&str; 3] = ["containerd", "runc", "containernetworking-plugins"];

/// The folder of a cluster, which may be running or not.
pub(super) struct OwnCluster {
    folder: PathBuf,
}

impl OwnCluster {
    pub(super) fn at(folder: PathBuf) -> OwnCluster {
        OwnCluster { folder }
    }

    /// Fails if the cluster is running or cannot run here. Otherwise installs its programs and writes the image that
    /// holds a pod's namespaces.
    pub(super) fn prepare(&self) -> Result<()> {
        run::check(&mut self.script("check", false)?).context("cannot start a cluster")?;
        install::programs(&[("nft", "nftables"), ("ip", "iproute2"), ("openssl", "openssl"), ("cc", "gcc")])?;
        download()?;
        install::helm()?;
        let images = self.folder.join("images");
        run::empty_folder(&images)?;
        let work = tempfile::tempdir()?;
        let (program, layer) = (work.path().join("pause"), work.path().join("layer.tar"));
        run::check(run::command("cc").args(["-static", "xtask/k8s/pause.c", "-o"]).arg(program))?;
        run::check(run::command("tar").args(["--mode=755", "-cf"]).arg(&layer).arg("pause").current_dir(&work))?;
        image::pack(&layer, &json!({ "Entrypoint": ["/pause"] }), &["localhost/pause:1"], &images.join("pause.tar"))
    }

    /// Writes an image of this server, which the cluster imports when it starts.
    pub(super) fn add_image(&self, server: &Path, packages: &Path, names: &[&str]) -> Result<()> {
        image::write(server, packages, names, &self.image_file(&names.join("+")))
    }

    /// Writes the image of an application.
    pub(super) fn add_application(&self, application: Application, packages: &Path) -> Result<()> {
        application.write(packages, &self.image_file(application.image()))
    }

    fn image_file(&self, name: &str) -> PathBuf {
        self.folder.join("images").join(format!("{}.tar", name.replace(':', "-")))
    }

    /// The command that runs `cluster.sh ACTION` for this cluster.
    pub(super) fn script(&self, action: &str, ipv6: bool) -> Result<Command> {
        let mut script = Command::new("bash");
        script.arg(run::root().join("xtask/k8s/cluster.sh")).arg(action);
        script.env("CLUSTER_FOLDER", &self.folder).env("CLUSTER_PROGRAMS", programs());
        script.env("CLUSTER_IP_FAMILY", if ipv6 { "6" } else { "4" });
        if action == "exec" {
            script.env("CLUSTER_HELM", install::helm()?);
        }
        Ok(script)
    }
}

fn programs() -> PathBuf {
    super::folder().join("programs")
}

/// Downloads and unpacks the programs, unless that was done for the same packages.
fn download() -> Result<()> {
    let (folder, packages) = (programs(), [&CONDA_PACKAGES[..], &DEBIAN_PACKAGES].concat().join(" "));
    let stamp = folder.join(".installed");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == packages) {
        return Ok(());
    }
    let missing = |name| format!("missing on this machine: {name}. Install it, or use a cluster with --kubeconfig");
    let find = |name| run::which(&[name]).with_context(|| missing(name));
    let (micromamba, apt) = (find("micromamba")?, find("apt-get")?);
    println!("downloading {packages} (once, about 1 GB)");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    install::conda(&micromamba, &folder.join("conda"), &CONDA_PACKAGES)?;
    let downloads = tempfile::tempdir()?;
    run::check(run::command(&apt).args(["update", "-qq"]))?;
    run::check(run::command(&apt).args(["download", "-qq"]).args(DEBIAN_PACKAGES).current_dir(&downloads))?;
    for package in fs::read_dir(&downloads)? {
        run::check(run::command("dpkg").arg("--extract").arg(package?.path()).arg(folder.join("debian")))?;
    }
    Ok(fs::write(stamp, packages)?)
}
