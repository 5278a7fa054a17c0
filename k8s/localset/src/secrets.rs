//! Generates the Secrets that the manifests refer to but do not contain, as an operator would by hand.
//!
//! Invariants: an existing Secret is never modified; a Secret's files are derived from the paths in the node's
//! configuration and environment.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use anyhow::Result;

use crate::objects::Objects;
use crate::services::front;
use crate::volumes::Store;

/// Generates the missing Secrets and returns their names.
pub(crate) fn make(objects: &Objects, store: &Store) -> Result<Vec<String>> {
    let mut made = Vec::new();
    for volume in &objects.revision.pod.volumes {
        let Some(secret) = &volume.secret else { continue };
        let folder = store.secret(&secret.secret_name);
        if folder.exists() {
            continue;
        }
        fs::create_dir_all(&folder)?;
        let files = wanted(objects, &volume.name);
        if files.iter().any(|file| file.ends_with(".crt")) {
            certificate(&folder, objects)?;
        }
        for file in files.iter().filter(|file| !folder.join(file).exists()) {
            let mut bytes = [0; 32];
            File::open("/dev/urandom")?.read_exact(&mut bytes)?;
            fs::write(folder.join(file), bytes.map(|byte| format!("{byte:02x}")).concat())?;
        }
        made.push(secret.secret_name.clone());
    }
    Ok(made)
}

/// The server name in every pod's certificate.
pub(crate) const NAME: &str = "starling";

/// Writes a new self-signed certificate as `tls.crt` and `tls.key`. It is also valid for the service's IP address.
pub(crate) fn certificate(folder: &Path, objects: &Objects) -> Result<()> {
    let service = front(objects).map(|(address, _)| address.to_string());
    let names: Vec<String> = [NAME, "localhost"].map(str::to_owned).into_iter().chain(service).collect();
    let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(names)?;
    fs::write(folder.join("tls.crt"), cert.pem())?;
    Ok(fs::write(folder.join("tls.key"), signing_key.serialize_pem())?)
}

/// Names of the files that the node reads below the mount of this volume.
fn wanted(objects: &Objects, volume: &str) -> BTreeSet<String> {
    let container = objects.revision.container();
    let mut mounts = container.volume_mounts.iter().filter(|mount| mount.name == volume);
    let Some(at) = mounts.next().map(|mount| format!("{}/", mount.mount_path)) else { return BTreeSet::new() };
    let configured = objects.config_maps.values().flat_map(|files| files.values());
    let texts = configured.chain(container.env.iter().filter_map(|variable| variable.value.as_ref()));
    let name = |after: &str| after.split(['"', '\'', '\n', ' ']).next().unwrap_or_default().to_owned();
    texts.flat_map(|text| text.split(&at).skip(1).map(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::tests::objects;

    #[test]
    fn the_files_that_the_configuration_names_are_made_once() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store { dir: dir.path().to_owned() };
        let mut objects = objects();
        let config = "key_file = \"/etc/key/cluster.key\"\ncert = \"/etc/key/tls.crt\"".to_owned();
        objects.config_maps.insert("config".to_owned(), [("starling.toml".to_owned(), config)].into());
        assert_eq!(make(&objects, &store).unwrap(), ["cluster"]);
        let key = fs::read(store.secret("cluster").join("cluster.key")).unwrap();
        assert_eq!(key.len(), 64);
        assert!(fs::read_to_string(store.secret("cluster").join("tls.crt")).unwrap().contains("BEGIN CERTIFICATE"));
        assert_eq!(make(&objects, &store).unwrap(), Vec::<String>::new());
        assert_eq!(fs::read(store.secret("cluster").join("cluster.key")).unwrap(), key);
    }
}
