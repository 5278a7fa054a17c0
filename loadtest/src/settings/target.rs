//! Turns the URLs of `--target` and `--admin` into addresses, and reads the authorities of `--ca`.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::Path;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use url::{Position, Url};

use super::error::UsageError;
use crate::client::{Compression, DEFAULT_PATH, Endpoint};

/// One endpoint for each server behind a target URL. `path` is the value of `--path`.
pub(super) fn endpoints(text: &str, path: Option<&str>, compression: Compression) -> Result<Vec<Endpoint>, UsageError> {
    let (url, tls) = parse(text)?;
    let path = match (url.path(), path) {
        ("/", None) => DEFAULT_PATH.to_owned(),
        ("/", Some(path)) | (path, None) => normalize(path)?,
        (own, Some(path)) if normalize(own)? == normalize(path)? => normalize(path)?,
        (_, Some(_)) => return Err(UsageError::Invalid("the target URL has a path that differs from --path")),
    };
    let endpoint = |address| Endpoint {
        address,
        host: url[Position::BeforeHost..Position::AfterPort].to_owned(),
        path: path.clone(),
        tls_name: tls.then(|| host_name(&url).to_owned()),
        compression,
        extras: None,
    };
    Ok(resolve(&url)?.into_iter().map(endpoint).collect())
}

/// The addresses behind an admin URL.
pub(super) fn admins(text: &str) -> Result<Vec<SocketAddr>, UsageError> {
    match parse(text)? {
        (url, false) if url.path() == "/" => resolve(&url),
        _ => Err(UsageError::Invalid("--admin takes a node's admin port, as http://HOST:PORT without a path")),
    }
}

/// The certificates of a PEM file, in DER.
pub(super) fn authorities(file: &Path) -> Result<Vec<Vec<u8>>, UsageError> {
    let failed = |reason: String| UsageError::Authorities { file: file.to_owned(), reason };
    let text = crate::util::input::read_text(file).map_err(|error| failed(error.to_string()))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates = certificates.map_err(|error| failed(error.to_string()))?;
    match RootCertStore::empty().add_parsable_certificates(certificates.iter().cloned()) {
        (0, _) => Err(failed("it holds no certificate in PEM format".to_owned())),
        _ => Ok(certificates.iter().map(|certificate| certificate.to_vec()).collect()),
    }
}

/// The URL, and whether its scheme uses TLS.
fn parse(text: &str) -> Result<(Url, bool), UsageError> {
    let url = Url::parse(text.trim()).map_err(|_| UsageError::Url(text.to_owned()))?;
    let tls = match url.scheme() {
        "http" | "ws" => false,
        "https" | "wss" => true,
        _ => return Err(UsageError::Url(text.to_owned())),
    };
    if url.query().is_some() || url.fragment().is_some() || !url.username().is_empty() || url.password().is_some() {
        return Err(UsageError::Invalid("a URL must have no query, fragment or user; pass credentials with --auth"));
    }
    Ok((url, tls))
}

/// Adds the slashes at both ends, as the official client does at the end.
fn normalize(path: &str) -> Result<String, UsageError> {
    let inner = path.trim().trim_matches('/');
    if inner.contains(|letter: char| !letter.is_ascii_graphic() || matches!(letter, '?' | '#')) {
        return Err(UsageError::Invalid("a path must be percent-encoded and have no query, such as /realtime/"));
    }
    Ok(if inner.is_empty() { "/".to_owned() } else { format!("/{inner}/") })
}

/// The host without the brackets of an IPv6 address.
fn host_name(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

#[expect(clippy::disallowed_methods, reason = "the load generator runs on machines that have a C library")]
fn resolve(url: &Url) -> Result<Vec<SocketAddr>, UsageError> {
    let found = (host_name(url), url.port_or_known_default().unwrap_or_default()).to_socket_addrs();
    let servers = found.map(|addresses| servers(addresses.collect())).unwrap_or_default();
    if servers.is_empty() { Err(UsageError::Resolve(host_name(url).to_owned())) } else { Ok(servers) }
}

/// Sorts and deduplicates the addresses of a host name, so that each server appears once (a headless service has one
/// address per pod). Only the first address family is kept: the other one lists the same servers again.
fn servers(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let family = addresses.first().map(SocketAddr::is_ipv4);
    addresses.retain(|address| Some(address.is_ipv4()) == family);
    addresses.sort();
    addresses.dedup();
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_gives_the_address_host_path_and_certificate_name() {
        for (url, path, expected) in [
            ("http://127.0.0.1:3000", None, ("127.0.0.1:3000", "127.0.0.1:3000", "/socket.io/", None)),
            ("WS://127.0.0.1/rt", None, ("127.0.0.1:80", "127.0.0.1", "/rt/", None)),
            ("https://127.0.0.1", Some("a/B"), ("127.0.0.1:443", "127.0.0.1", "/a/B/", Some("127.0.0.1"))),
            ("wss://[::1]:8443/rt/", Some("/rt"), ("[::1]:8443", "[::1]:8443", "/rt/", Some("::1"))),
            ("http://127.0.0.1:1/", Some("/"), ("127.0.0.1:1", "127.0.0.1:1", "/", None)),
        ] {
            let Endpoint { address, host, path, tls_name, .. } = &endpoints(url, path, Compression::Off).unwrap()[0];
            assert_eq!((&*address.to_string(), &**host, &**path, tls_name.as_deref()), expected, "{url}");
        }
    }

    #[test]
    fn a_host_name_resolves_to_each_server_once() {
        let parsed = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<SocketAddr>>();
        let found = parsed(&["10.0.0.2:1", "[fd00::2]:1", "10.0.0.1:1", "10.0.0.2:1"]);
        assert_eq!(servers(found), parsed(&["10.0.0.1:1", "10.0.0.2:1"]));
    }
}
