//! Trust roots for outgoing TLS: the authorities in `ca_file` if it is set, otherwise the system's. Mozilla's built-in
//! list is the fallback for systems that have none.

use std::{path::Path, sync::Arc};

use mesh::verifier::{CertificateRule, Verifier};
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, Error, OtherError, RootCertStore, WantsVerifier,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier as _, verify_server_name},
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};

use crate::files::{key_file, tls_pair::provider};

/// The TLS configuration for outgoing connections.
///
/// # Errors
/// `ca_file` cannot be read or holds no certificate.
pub(crate) fn tls(ca_file: Option<&Path>) -> Result<ClientConfig, String> {
    let Some(file) = ca_file else {
        let roots = or_built_in(rustls_native_certs::load_native_certs().certs);
        return Ok(builder()?.with_root_certificates(roots).with_no_client_auth());
    };
    let verifier = Arc::new(Verifier(CaFile::read(file)?, provider().signature_verification_algorithms));
    Ok(builder()?.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

/// A configuration that trusts no server, for a connector that is used without TLS.
pub(super) fn untrusting() -> Result<ClientConfig, String> {
    Ok(builder()?.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()));
    builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())
}

fn or_built_in(system: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system);
    if roots.is_empty() {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    roots
}

/// Verifies servers against a `ca_file`, and also accepts a server whose own certificate is in that file.
///
/// `openssl req -x509` marks a self-signed certificate as an authority, and webpki rejects those as server
/// certificates.
#[derive(Debug)]
struct CaFile {
    certificates: Vec<CertificateDer<'static>>,
    standard: Arc<WebPkiServerVerifier>,
}

impl CaFile {
    fn read(file: &Path) -> Result<CaFile, String> {
        let unreadable =
            |error: &dyn std::error::Error| format!("cannot read certificates from {}: {error}", file.display());
        let pem = key_file::read_pem(file)?;
        let certificates: Vec<_> =
            CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>().map_err(|error| unreadable(&error))?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::new(provider()));
        let standard =
            standard.build().map_err(|_| format!("{} holds no certificate in PEM format", file.display()))?;
        Ok(CaFile { certificates, standard })
    }
}

impl CertificateRule for CaFile {
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let Err(error) = self.standard.verify_server_cert(leaf, chain, name, &[], now) else { return Ok(()) };
        // webpki checks the validity period first, so `CaUsedAsEndEntity` implies that the certificate is within it.
        let is_authority = matches!(&error, Error::InvalidCertificate(CertificateError::Other(OtherError(why)))
            if matches!(why.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)));
        if !is_authority || !self.certificates.iter().any(|own| own.as_ref() == leaf.as_ref()) {
            return Err(error);
        }
        match verify_server_name(&ParsedCertificate::try_from(leaf)?, name) {
            // Accept a certificate without alternative names for any host, since the operator put this exact
            // certificate in `ca_file`.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }))
                if presented.is_empty() =>
            {
                Ok(())
            }
            verdict => verdict,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair};

    use super::*;

    /// A certificate like those from `openssl req -x509`, valid from 1975 to 4096.
    fn self_signed(names: &[&str]) -> Certificate {
        let mut params = CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap()
    }

    fn accepts(trusted: &Certificate, shown: &Certificate, host: &str, year: u64) -> bool {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!("\u{feff}{}", trusted.pem())).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
        let host = ServerName::try_from(host).unwrap();
        CaFile::read(file.path()).unwrap().check(shown.der(), &[], &host, now).is_ok()
    }

    #[test]
    fn a_self_signed_certificate_is_trusted_only_as_itself_for_its_names_and_period() {
        let (own, other, nameless) = (self_signed(&["redis"]), self_signed(&["redis"]), self_signed(&[]));
        assert!(accepts(&own, &own, "redis", 2030));
        assert!(accepts(&nameless, &nameless, "10.0.0.5", 2030));
        assert!(!accepts(&own, &other, "redis", 2030));
        assert!(!accepts(&own, &own, "elsewhere", 2030));
        assert!(!accepts(&own, &own, "10.0.0.5", 2030));
        assert!(!accepts(&own, &own, "redis", 1971) && !accepts(&own, &own, "redis", 5000));
    }

    #[test]
    fn the_built_in_authorities_are_used_only_if_the_system_has_none() {
        assert!(or_built_in(Vec::new()).len() > 50);
        assert_eq!(or_built_in(vec![self_signed(&["ca"]).der().clone()]).len(), 1);
    }
}
