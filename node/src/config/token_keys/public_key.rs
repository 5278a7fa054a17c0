//! Parses public keys in the formats that issuers distribute.
//!
//! It also recognizes those formats in order to refuse a public key as an HMAC secret, which would let anyone sign
//! tokens.

use base64::{Engine, engine::general_purpose::STANDARD_PAD_INDIFFERENT};
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer, alg_id, pem::PemObject};

use crate::{
    config::Algorithm,
    files::{
        certificate::Certificate,
        key_file::{contains, is_der},
    },
};

/// Extracts the keys from a file of public keys and certificates, in the encoding that `ring` expects for `algorithm`.
///
/// # Errors
/// A message that the caller prefixes with the file's name.
pub(super) fn read(content: &[u8], algorithm: Algorithm) -> Result<Vec<Vec<u8>>, String> {
    let infos = match without_armor(content) {
        Some(info) => vec![info],
        None => in_pem(content)?,
    };
    if infos.is_empty() {
        return Err(format!("holds no public key (-----BEGIN PUBLIC KEY-----) and no certificate{}", advice(content)));
    }
    let other = || format!("holds a public key that is not suitable for {}", algorithm.as_str());
    infos.iter().map(|info| key_in(info, algorithm).ok_or_else(other)).collect()
}

/// Names the format if the content of a secret's file is really an asymmetric key or a certificate.
pub(super) fn recognize(content: &[u8]) -> Option<&'static str> {
    const TEXT_FORMATS: [(&str, &str); 7] = [
        ("-----BEGIN ", "a PEM key"),
        ("---- BEGIN SSH2", "an SSH key"),
        ("ssh-rsa AAAA", "an SSH key"),
        ("ssh-ed25519 AAAA", "an SSH key"),
        ("ecdsa-sha2-nistp", "an SSH key"),
        ("\"kty\"", "a JSON Web Key (name its set in auth.jwt.jwks)"),
        ("<RSAKeyValue>", "an XML key"),
    ];
    let in_text = |text: &[u8]| TEXT_FORMATS.iter().find(|(mark, _)| contains(text, mark)).map(|(_, name)| *name);
    // Kubernetes secrets and CI variables often have an extra layer of base64.
    in_text(content)
        .or_else(|| in_text(&decode_base64(content)?))
        .or_else(|| without_armor(content).map(|_| "a public key"))
        .or_else(|| is_rsa_der(&decode_base64(content).unwrap_or_else(|| content.to_vec())).then_some("a DER key"))
}

/// Whether the bytes are DER of the size of an RSA key (PKCS #1). A shorter random secret could be valid DER by chance.
fn is_rsa_der(bytes: &[u8]) -> bool {
    bytes.len() > 256 && is_der(bytes)
}

/// The SubjectPublicKeyInfo of a key or certificate in DER, or in base64 without PEM's first and last line (Keycloak).
fn without_armor(content: &[u8]) -> Option<Vec<u8>> {
    let der = decode_base64(content).unwrap_or_else(|| content.to_vec());
    match Certificate::parse(&der) {
        Ok(certificate) => Some(certificate.public_key_info().to_vec()),
        Err(_) => split(&der).is_some().then_some(der),
    }
}

fn decode_base64(content: &[u8]) -> Option<Vec<u8>> {
    let text: Vec<u8> = content.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    STANDARD_PAD_INDIFFERENT.decode(text).ok()
}

/// The SubjectPublicKeyInfo of each public key and certificate in a PEM file. The certificate authorities of a chain
/// are left out, because they must not be able to sign tokens.
fn in_pem(pem: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let not_pem = |error| format!("is not PEM: {error}");
    let mut infos = Vec::new();
    for info in SubjectPublicKeyInfoDer::pem_slice_iter(pem) {
        infos.push(info.map_err(not_pem)?.to_vec());
    }
    let mut certificates = Vec::new();
    for der in CertificateDer::pem_slice_iter(pem) {
        let parsed = Certificate::parse(&der.map_err(not_pem)?);
        certificates.push(parsed.map_err(|error| format!("holds a certificate that cannot be read: {error}"))?);
    }
    let leaves = certificates.iter().filter(|one| !certificates.iter().any(|other| one.is_issuer_of(other)));
    infos.extend(leaves.map(|leaf| leaf.public_key_info().to_vec()));
    Ok(infos)
}

/// A hint on how to convert the file into a usable format, or an empty string.
fn advice(content: &[u8]) -> &'static str {
    if contains(content, "PRIVATE KEY-----") {
        ", but a private key; extract the public one with: openssl pkey -in FILE -pubout"
    } else if contains(content, "BEGIN RSA PUBLIC KEY") {
        ", but a PKCS #1 key; convert it with: openssl rsa -RSAPublicKey_in -in FILE -pubout"
    } else if contains(content, "\"kty\"") {
        ", but JSON Web Keys; name the file in auth.jwt.jwks"
    } else {
        ""
    }
}

/// The algorithm identifier and the key of a SubjectPublicKeyInfo (RFC 5280, 4.1).
fn split(info: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let parsed = yasna::parse_der(info, |info| {
        info.read_sequence(|fields| Ok((fields.next().read_tagged_der()?, fields.next().read_bitvec_bytes()?)))
    });
    parsed.ok().map(|(kind, (key, _))| (kind.value().to_vec(), key))
}

/// Extracts the key from a SubjectPublicKeyInfo, if its type matches `algorithm`.
fn key_in(info: &[u8], algorithm: Algorithm) -> Option<Vec<u8>> {
    let wanted = match algorithm {
        Algorithm::Rs256 => alg_id::RSA_ENCRYPTION,
        Algorithm::Es256 => alg_id::ECDSA_P256,
        Algorithm::EdDsa => alg_id::ED25519,
        Algorithm::Hs256 | Algorithm::Hs384 | Algorithm::Hs512 => return None,
    };
    split(info).filter(|(kind, _)| kind == wanted.as_ref()).map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};

    use super::*;

    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    #[test]
    fn every_format_yields_the_key_and_none_passes_for_a_secret() {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params("issuer").self_signed(&pair).unwrap();
        let (pem, info) = (pair.public_key_pem(), pair.subject_public_key_info());
        for content in [
            format!("Public key of the login service\n{pem}").into_bytes(),
            certificate.pem().into_bytes(),
            certificate.der().to_vec(),
            STANDARD.encode(certificate.der()).into_bytes(),
            STANDARD.encode(&info).into_bytes(),
            info,
        ] {
            assert_eq!(read(&content, Algorithm::Es256).unwrap(), [pair.public_key_raw()]);
            assert!(recognize(&content).is_some());
        }
        for other in [&STANDARD.encode(pem), r#"{"keys":[{"kty":"EC"}]}"#, "ssh-ed25519 AAAAC3Nza ann@host"] {
            assert!(recognize(other.as_bytes()).is_some(), "{other}");
        }
        let pkcs1 = yasna::construct_der(|writer| {
            writer.write_sequence(|fields| {
                fields.next().write_bigint_bytes(&[0xc5; 256], true);
                fields.next().write_u32(65_537);
            });
        });
        assert!(recognize(STANDARD.encode(pkcs1).as_bytes()).is_some());
        assert_eq!(recognize(b"q0pZ6mJ1u3m0mYb8i0o7cQ2VvX5kq4yJt1s9dW8eR3A="), None);
        assert!(read(pair.serialize_pem().as_bytes(), Algorithm::Es256).unwrap_err().contains("-pubout"));
    }

    #[test]
    fn the_authority_of_a_chain_is_no_key_for_tokens() {
        let [authority, first, second] = [(); 3].map(|()| KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
        let root = params("authority").self_signed(&authority).unwrap();
        let leaf = params("issuer").signed_by(&first, &Issuer::new(params("authority"), &authority)).unwrap();
        let keys = |pems: [String; 2]| read(pems.concat().as_bytes(), Algorithm::Es256).unwrap();
        assert_eq!(keys([leaf.pem(), root.pem()]), [first.public_key_raw()]);
        let rotated = [&first, &second].map(|pair| params("issuer").self_signed(pair).unwrap().pem());
        assert_eq!(keys(rotated), [first.public_key_raw(), second.public_key_raw()]);
    }
}
