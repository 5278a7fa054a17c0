//! TLS and compression between the generator and a server: the options that each side needs.
//!
//! Invariant: all servers get the same kind of certificate, a self-signed one with a P-256 key.

use super::peers::Program;
use crate::{install, run};
use anyhow::{Result, bail};
use std::path::Path;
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
    /// Adds the server's options to its command. A certificate is created in `folder`.
    pub(super) fn configure_server(self, program: Program, command: &mut Command, folder: &Path) -> Result<()> {
        let (certificate, key) = (folder.join(CERTIFICATE), folder.join(KEY));
        if self == Wire::Tls {
            create_certificate(&certificate, &key)?;
        }
        match (self, program) {
            (Wire::Plain, _) => command,
            (Wire::Compressed, Program::Starling) => command.env("STARLING_COMPRESSION__ENABLED", "true"),
            (Wire::Compressed, Program::SocketIo) => command.arg("--compression"),
            (Wire::Tls, Program::Starling) => {
                command.env("STARLING_SERVER__TLS__CERT", certificate).env("STARLING_SERVER__TLS__KEY", key)
            }
            (Wire::Tls, Program::SocketIo | Program::UWebSockets) => {
                command.arg("--cert").arg(certificate).arg("--key").arg(key)
            }
            (Wire::Compressed | Wire::Tls, _) => bail!("this peer has no option for the scenario's TLS or compression"),
        };
        Ok(())
    }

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

fn create_certificate(certificate: &Path, key: &Path) -> Result<()> {
    install::openssl()?;
    let mut openssl = run::command("openssl");
    openssl.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]);
    openssl.args(["-subj", "/CN=bench", "-addext", "subjectAltName=IP:127.0.0.1"]);
    run::check(openssl.arg("-keyout").arg(key).arg("-out").arg(certificate).stderr(Stdio::null()))
}
