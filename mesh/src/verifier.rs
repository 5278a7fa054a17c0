//! A TLS verifier with its own rule for the server's certificate, and the standard checks of the handshake's signature.

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer as Der, ServerName, UnixTime},
};

/// Decides whether a server's certificate is trusted.
pub trait CertificateRule: std::fmt::Debug + Send + Sync {
    /// Fails unless `leaf`, with the intermediate certificates of `chain`, is valid for `name`.
    fn check(&self, leaf: &Der<'_>, chain: &[Der<'_>], name: &ServerName<'_>, now: UnixTime) -> Result<(), Error>;

    /// The certificate authorities that the TLS client advertises to the server as trusted.
    fn hints(&self) -> Option<&[DistinguishedName]> {
        None
    }
}

/// A TLS server verifier that checks the certificate with a [`CertificateRule`], and the handshake's signature with the
/// given algorithms.
#[derive(Debug)]
pub struct Verifier<T>(pub T, pub WebPkiSupportedAlgorithms);

type Verdict = Result<HandshakeSignatureValid, Error>;

impl<T: CertificateRule> ServerCertVerifier for Verifier<T> {
    fn verify_server_cert(
        &self,
        leaf: &Der<'_>,
        chain: &[Der<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.check(leaf, chain, name, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], leaf: &Der<'_>, signed: &DigitallySignedStruct) -> Verdict {
        verify_tls12_signature(message, leaf, signed, &self.1)
    }

    fn verify_tls13_signature(&self, message: &[u8], leaf: &Der<'_>, signed: &DigitallySignedStruct) -> Verdict {
        verify_tls13_signature(message, leaf, signed, &self.1)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.1.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        self.0.hints()
    }
}
