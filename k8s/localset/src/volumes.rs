//! Volumes as the kubelet lays them out. A claim is a folder that outlives its pod. The files of ConfigMaps and Secrets
//! are symbolic links into a folder that is swapped atomically.
//!
//! Invariants: a reader sees either the old or the new version of all files, never a mixture; the files belong to root
//! and to the pod's group.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::objects::{Objects, Revision};
use crate::sandbox::Bind;

/// The contents of a volume's files by name, and their common permission bits.
type Files = (BTreeMap<String, Vec<u8>>, u32);

/// The host directory that holds localset's claims, secrets and pod files.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) dir: PathBuf,
}

impl Store {
    /// The folder of one persistent volume claim, named `CLAIM-POD` as in Kubernetes.
    pub(crate) fn claim(&self, claim: &str, pod: &str) -> PathBuf {
        self.dir.join("claims").join(format!("{claim}-{pod}"))
    }

    /// Removes all claims.
    pub(crate) fn delete_claims(&self) -> io::Result<()> {
        let claims = self.dir.join("claims");
        if claims.exists() { fs::remove_dir_all(claims) } else { Ok(()) }
    }

    /// The host folder that holds the files of a Secret.
    pub(crate) fn secret(&self, name: &str) -> PathBuf {
        self.dir.join("secrets").join(name)
    }

    /// Creates or updates all volumes of a pod, and returns their bind mounts.
    pub(crate) fn mount(&self, objects: &Objects, revision: &Revision, pod: &str) -> Result<Vec<Bind>> {
        let group = revision.pod.security_context.fs_group;
        let claims = &objects.set.spec.volume_claim_templates;
        let mut binds = Vec::new();
        for mount in &revision.container().volume_mounts {
            let from = if claims.iter().any(|claim| claim.metadata.name == mount.name) {
                let folder = self.claim(&mount.name, pod);
                create_for_group(&folder, group).with_context(|| format!("cannot create {}", folder.display()))?;
                folder
            } else {
                let folder = self.dir.join("pods").join(pod).join("volumes").join(&mount.name);
                let files = self.files(objects, revision, &mount.name)?;
                project(&folder, &files, group).with_context(|| format!("cannot write {}", folder.display()))?;
                folder
            };
            binds.push(Bind { from, to: PathBuf::from(&mount.mount_path), read_only: mount.read_only });
        }
        Ok(binds)
    }

    fn files(&self, objects: &Objects, revision: &Revision, name: &str) -> Result<Files> {
        let volume = revision.pod.volumes.iter().find(|volume| volume.name == name);
        let volume = volume.with_context(|| format!("there is no volume `{name}`"))?;
        if let Some(map) = &volume.config_map {
            let files = objects.config_maps.get(&map.name);
            let files = files.with_context(|| format!("there is no ConfigMap `{}`", map.name))?;
            return Ok((files.iter().map(|(name, text)| (name.clone(), text.clone().into_bytes())).collect(), 0o644));
        }
        let secret =
            volume.secret.as_ref().with_context(|| format!("localset does not know the kind of volume `{name}`"))?;
        let folder = self.secret(&secret.secret_name);
        let entries = fs::read_dir(&folder).with_context(|| format!("there is no Secret in {}", folder.display()))?;
        let file = |entry: io::Result<fs::DirEntry>| -> Result<(String, Vec<u8>)> {
            let entry = entry?;
            Ok((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?))
        };
        Ok((entries.map(file).collect::<Result<_>>()?, secret.default_mode))
    }
}

/// Creates a folder that this group can write to.
fn create_for_group(folder: &Path, group: Option<u32>) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    chown(folder, None, group)?;
    fs::set_permissions(folder, fs::Permissions::from_mode(0o2775))
}

/// Writes the files into a new version folder and swaps the link `..data`. Does nothing if the files are unchanged.
fn project(folder: &Path, (files, mode): &Files, group: Option<u32>) -> io::Result<()> {
    let (data, next) = (folder.join("..data"), folder.join("..next"));
    let before = fs::read_link(&data).ok();
    if before.is_some()
        && files.iter().all(|(name, content)| fs::read(data.join(name)).is_ok_and(|old| old == *content))
    {
        let count = fs::read_dir(&data)?.count();
        if count == files.len() {
            return Ok(());
        }
    }
    let number =
        before.as_ref().and_then(|name| name.to_str()?.strip_prefix("..")?.parse::<u64>().ok()).unwrap_or(0) + 1;
    let version = folder.join(format!("..{number}"));
    fs::create_dir_all(&version)?;
    for (name, content) in files {
        let file = version.join(name);
        fs::write(&file, content)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(*mode))?;
        chown(&file, None, group)?;
        let link = folder.join(name);
        if fs::symlink_metadata(&link).is_err() {
            symlink(Path::new("..data").join(name), link)?;
        }
    }
    let _ = fs::remove_file(&next);
    symlink(format!("..{number}"), &next)?;
    fs::rename(&next, &data)?;
    for entry in fs::read_dir(folder)? {
        let (name, link) = {
            let entry = entry?;
            (entry.file_name(), entry.path())
        };
        let name = name.to_string_lossy();
        if !name.starts_with("..") && !files.contains_key(&*name) {
            fs::remove_file(link)?;
        }
    }
    before.map_or(Ok(()), |before| fs::remove_dir_all(folder.join(before)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(texts: &[(&str, &str)]) -> Files {
        (texts.iter().map(|(name, text)| ((*name).to_owned(), text.as_bytes().to_vec())).collect(), 0o440)
    }

    #[test]
    fn files_change_all_at_once_by_one_link() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("volume");
        fs::create_dir_all(&folder).unwrap();
        let read = |name: &str| fs::read_to_string(folder.join(name));
        project(&folder, &files(&[("a", "1"), ("b", "1")]), None).unwrap();
        let first = fs::read_link(folder.join("..data")).unwrap();
        assert_eq!(read("a").unwrap(), "1");
        project(&folder, &files(&[("a", "1"), ("b", "1")]), None).unwrap();
        assert_eq!(fs::read_link(folder.join("..data")).unwrap(), first);
        project(&folder, &files(&[("a", "2"), ("c", "2")]), None).unwrap();
        assert_ne!(fs::read_link(folder.join("..data")).unwrap(), first);
        assert_eq!((read("a").unwrap(), read("c").unwrap()), ("2".to_owned(), "2".to_owned()));
        assert!(read("b").is_err() && !folder.join(first).exists());
    }
}
