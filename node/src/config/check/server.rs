//! Rules for the certificates and the URLs of `[server]`.

use std::time::Duration;

use super::{Checker, HOUR};
use crate::{
    config::{Code, TlsFiles},
    files::tls_pair::CertificatePair,
};

pub(super) fn check(checker: &mut Checker<'_>) {
    certificates(checker);
    let (config, server) = (checker.config, &checker.config.server);
    for (path, url) in [("server.upstream", &config.server.upstream), ("server.admin_url", &config.server.admin_url)] {
        if url.as_ref().is_some_and(|url| !url.is_origin()) {
            let message = format!("\"{path}\" cannot have a path or a query");
            checker.refuse(Code::Value, path, message, "give only the scheme, the host and the port");
        }
    }
    checker.within("server.upstream_wait", &config.server.upstream_wait, &Duration::ZERO, &HOUR);
    let Some(upstream) = &config.server.upstream else { return };
    for (path, listener) in [("server.listen", server.listen), ("server.admin_listen", server.admin_listen)] {
        if upstream.leads_to(listener) {
            let message = format!("\"server.upstream\" is this node's own \"{path}\"");
            checker.refuse(Code::Conflict, "server.upstream", message, "give the application a port of its own");
        }
    }
    if server.demo {
        let message = "\"server.demo\" = true would hide the pages of \"server.upstream\"";
        checker.refuse(Code::Conflict, "server.demo", message, "remove one of them");
    }
}

fn certificates(checker: &mut Checker<'_>) {
    let (config, default) = (checker.config, &checker.config.server.tls);
    pair(checker, "server.tls", default);
    pair(checker, "server.admin_tls", &config.server.admin_tls);
    if default.cert.is_none() && config.server.certificates.iter().any(|files| files.cert.is_some()) {
        let message = "\"server.certificates\" needs \"server.tls\", for clients that request none of their names";
        checker.refuse(Code::Tls, "server.certificates", message, "move one certificate there");
    }
    for (number, files) in config.server.certificates.iter().enumerate() {
        let path = format!("server.certificates[{number}]");
        if pair(checker, &path, files).is_some_and(|pair| pair.names.is_empty()) {
            let message = format!("\"{path}\": the certificate has no DNS name by which a client could select it");
            checker.refuse(Code::Tls, &path, message, "issue it with a subjectAltName");
        }
    }
}

/// Checks the files of the table at `path`, and returns their content if it is usable.
fn pair(checker: &mut Checker<'_>, path: &str, files: &TlsFiles) -> Option<CertificatePair> {
    if *files == TlsFiles::default() {
        return None;
    }
    let Some((cert, key)) = files.paths() else {
        let (given, missing) = if files.key.is_some() { ("key", "cert") } else { ("cert", "key") };
        let message = format!("\"{path}.{given}\" needs \"{path}.{missing}\"");
        checker.refuse(Code::Tls, &checker.nearest(path, given), message, "set both, or none to serve without TLS");
        return None;
    };
    let pair = CertificatePair::read(cert, key).inspect_err(|reason| {
        let hint = "give a PEM chain and the key it was made with";
        checker.refuse(Code::Tls, &format!("{path}.cert"), format!("\"{path}\": {reason}"), hint);
    });
    checker.warn_if_world_readable(&format!("{path}.key"), key);
    pair.ok()
}
