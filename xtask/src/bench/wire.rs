//! TLS and compression between the generator and a server: the generator's options, and the server's certificate.
//!
//! Invariant: all servers get the same kind of certificate, a self-signed one with a P-256 key.

use crate::{install, run};
use anyhow::Result;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const CERTIFICATE: &str = "cert.pem";
const KEY: &str = "key.pem";

/// How messages travel between the clients and the server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wire {
    /// Unencrypted and uncompressed.
    Plain,
    /// With permessage-deflate.
    Compressed,
    /// With TLS.
    Tls,
}

impl Wire {
    /// Adds the generator's options for the servers at `addresses`, whose certificate is in `folder`.
    pub(super) fn configure_generator(self, command: &mut Command, addresses: &[String], folder: &Path) {
        let scheme = if self == Wire::Tls { "https" } else { "http" };
        for address in addresses {
            command.args(["--target", &format!("{scheme}://{address}")]);
        }
        match self {
            Wire::Plain => command,
            Wire::Compressed => command.args(["--compression", "on"]),
            Wire::Tls => command.arg("--ca").arg(folder.join(CERTIFICATE)),
        };
    }
}

/// Creates a certificate and its key in `folder`, and returns their paths.
pub(super) fn create_certificate(folder: &Path) -> Result<(PathBuf, PathBuf)> {
    let (certificate, key) = (folder.join(CERTIFICATE), folder.join(KEY));
    install::openssl()?;
    let mut openssl = run::command("openssl");
    openssl.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]);
    openssl.args(["-subj", "/CN=bench", "-addext", "subjectAltName=IP:127.0.0.1"]);
    run::check(openssl.arg("-keyout").arg(&key).arg("-out").arg(&certificate).stderr(Stdio::null()))?;
    Ok((certificate, key))
}
