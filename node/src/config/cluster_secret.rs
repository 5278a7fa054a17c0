//! `STARLING_SECRET` and `STARLING_SECRET_FILE`, and the keys that are derived from them.
//!
//! Invariants:
//! - A node uses the first secret, and also accepts the second. Neighbouring steps of a rotation therefore mix.
//! - No derived key reveals the secret or another key. No message contains any of them.

use std::{fmt, path::Path};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use mesh::{ClusterKey, ClusterKeys, KeyError};
use ring::hmac;

use super::{Code, HeldKey, Problem, Role, Sources, check_key, environment::items_of, read_password_file};

/// The variables that hold the secret or lead to it. The application inherits neither.
pub(crate) const SECRET_VARIABLES: [&str; 2] = ["STARLING_SECRET", "STARLING_SECRET_FILE"];
pub(super) const MAKE_A_SECRET: &str = "make one with `openssl rand -hex 32`, and give it to every instance";

/// The secret of a cluster, and during a rotation a second one.
#[derive(Clone)]
pub(crate) struct ClusterSecret {
    used: hmac::Key,
    accepted: Option<hmac::Key>,
}

impl ClusterSecret {
    /// Reads the secret from one of [`SECRET_VARIABLES`]. `None` if neither is set.
    pub(super) fn read(sources: &Sources) -> Result<Option<ClusterSecret>, Problem> {
        let [direct, file] = SECRET_VARIABLES;
        let parsed = match (sources.variable(direct), sources.variable(file)) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => {
                return Err(Problem::new(Code::Conflict, format!("set only one of {direct} and {file}")));
            }
            (Some(text), None) => ClusterSecret::parse(text).map_err(|why| format!("{direct} {why}")),
            (None, Some(path)) => read_password_file(Path::new(path))
                .and_then(|text| ClusterSecret::parse(&text).map_err(|why| format!("{path} {why}")))
                .map_err(|why| format!("{file}: {why}")),
        };
        parsed.map(Some).map_err(|message| Problem::new(Code::Cluster, message).hint(MAKE_A_SECRET))
    }

    fn parse(text: &str) -> Result<ClusterSecret, String> {
        let key = |secret: &str| {
            if secret.contains(char::is_whitespace) {
                return Err("has a space or a line break within a secret; separate two secrets by a comma".to_owned());
            } else if !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err("has a character that is not printable ASCII".to_owned());
            }
            check_key(secret.as_bytes()).map_err(|why| format!("is too short or too simple: it {why}"))?;
            Ok(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
        };
        let mut secrets: Vec<&str> = items_of(text).collect();
        secrets.dedup();
        match secrets[..] {
            [used] => Ok(ClusterSecret { used: key(used)?, accepted: None }),
            [used, accepted] => Ok(ClusterSecret { used: key(used)?, accepted: Some(key(accepted)?) }),
            _ => Err(format!("holds {} secrets, and needs one, or two during a rotation", secrets.len())),
        }
    }

    pub(crate) fn mesh_keys(&self) -> Result<ClusterKeys, KeyError> {
        let key = |secret| ClusterKey::from_bytes(derive(secret, "mesh").as_bytes());
        Ok(ClusterKeys { current: key(&self.used)?, previous: self.accepted.as_ref().map(key).transpose()? })
    }

    /// A fingerprint of the secret in use and of any other accepted secret. It identifies the secret without revealing
    /// it.
    pub(crate) fn fingerprints(&self) -> impl Iterator<Item = String> {
        std::iter::once(&self.used).chain(&self.accepted).map(|secret| derive(secret, "folder"))
    }

    /// The API keys with this role: the one in use, and the other accepted one or else the same again.
    pub(crate) fn keys(&self, role: Role) -> [HeldKey; 2] {
        let secrets = [&self.used, self.accepted.as_ref().unwrap_or(&self.used)];
        secrets.map(|secret| HeldKey { role, text: derive(secret, role.as_str()) })
    }
}

/// The worker packages derive the worker key in the same way, so this never changes.
fn derive(secret: &hmac::Key, purpose: &str) -> String {
    URL_SAFE_NO_PAD.encode(hmac::sign(secret, format!("starling {purpose} key").as_bytes()))
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ClusterSecret(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use protocol::socket_id;

    use super::*;
    use crate::formats::sid_keys::SidKeys;

    #[test]
    fn a_secret_gives_the_keys_of_earlier_releases_and_recognizes_their_socket_ids() {
        let secret = ClusterSecret::parse("3f9a1c7e5b2d8046a1c3e5f7092b4d6e8f0a2c4e6b8d0f1a3c5e7092b4d6f8a0").unwrap();
        assert_eq!(secret.keys(Role::Worker)[0].text, "-t270Om4Tjs2pVy30I5549jGkKvsS6RT0B630Z3lDoU");
        assert_eq!(secret.keys(Role::Admin)[0].text, "Qip5lfxl0d920chN2uEEdeQPEsaJHJMY9ZgZTPCBhqk");
        // An instance of 0.7.0 with this secret issued the socket id below, which must still be recognized. Its format
        // dates from 0.5.0.
        let keys = SidKeys::new(&secret.mesh_keys().unwrap());
        assert!(keys.find(|key| socket_id::place("H8RmfdF9c7hEIo7Ycuk5", key)).is_some());
    }
}
