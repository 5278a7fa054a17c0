//! The fields of an X.509 certificate (RFC 5280, 4.1) that a node needs. The certificate is not validated.

use yasna::{ASN1Result, BERReader, Tag, tags::TAG_UTCTIME};

/// A parsed certificate. Names and keys are DER.
pub(crate) struct Certificate {
    issuer: Vec<u8>,
    subject: Vec<u8>,
    public_key_info: Vec<u8>,
    expires: i64,
}

impl Certificate {
    /// Parses a certificate in DER.
    pub(crate) fn parse(der: &[u8]) -> ASN1Result<Certificate> {
        yasna::parse_der(der, |reader| {
            reader.read_sequence(|signed| {
                let certificate = signed.next().read_sequence(|fields| {
                    fields
                        .read_optional(|version| version.read_tagged(Tag::context(0), |version| version.read_der()))?;
                    let _serial_number = fields.next().read_der()?;
                    let _algorithm = fields.next().read_der()?;
                    let issuer = fields.next().read_der()?;
                    let expires = fields.next().read_sequence(|validity| {
                        let _begin = validity.next().read_der()?;
                        time(validity.next())
                    })?;
                    let subject = fields.next().read_der()?;
                    let public_key_info = fields.next().read_der()?;
                    while fields.read_optional(|rest| rest.read_der())?.is_some() {}
                    Ok(Certificate { issuer, subject, public_key_info, expires })
                })?;
                let _algorithm = signed.next().read_der()?;
                let _signature = signed.next().read_der()?;
                Ok(certificate)
            })
        })
    }

    /// The expiry time, in Unix seconds.
    pub(crate) fn expires(&self) -> i64 {
        self.expires
    }

    /// The certificate's SubjectPublicKeyInfo.
    pub(crate) fn public_key_info(&self) -> &[u8] {
        &self.public_key_info
    }

    /// Whether `other` names this certificate as its issuer and is not self-signed.
    pub(crate) fn is_issuer_of(&self, other: &Certificate) -> bool {
        other.issuer == self.subject && other.issuer != other.subject
    }
}

fn time(reader: BERReader<'_, '_>) -> ASN1Result<i64> {
    // UTCTime until 2049, GeneralizedTime from then on.
    let time = if reader.lookahead_tag()? == TAG_UTCTIME {
        *reader.read_utctime()?.datetime()
    } else {
        *reader.read_generalized_time()?.datetime()
    };
    Ok(time.unix_timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_is_parsed_from_both_time_formats() {
        for (year, end) in [(2040, 2_208_988_800), (2060, 2_840_140_800)] {
            let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let made = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            assert_eq!(Certificate::parse(made.der()).unwrap().expires(), end);
        }
        assert!(Certificate::parse(b"no certificate").is_err() && Certificate::parse(&[]).is_err());
    }
}
