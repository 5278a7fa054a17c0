//! TLS session tickets, with which a returning client skips the certificate and its signature.
//!
//! A ticket is a random salt, followed by its time of issue and the TLS session, both encrypted. The encryption key is
//! derived from the salt and a secret.
//!
//! Invariants:
//! - An expired, altered or foreign ticket only leads to a full handshake.
//! - A ticket grants nothing: the node requests no client certificates, and accepts no early data.
//! - A secret that the node has generated exists only in memory, and issues tickets for one ticket lifetime.

use std::fmt;

use parking_lot::Mutex;
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey},
    digest, hmac,
};
use rustls::server::ProducesTickets;
use rustls_pki_types::CertificateDer;
use serde::Deserialize;

use crate::runtime::{clock, random};

/// The default lifetime of a TLS session ticket. It matches that of OpenSSL, and so of a stock server.
const LIFETIME_SECONDS: u32 = 2 * 3_600;
/// The longest ticket lifetime that TLS 1.3 allows (RFC 8446, 4.6.1).
const LIFETIME_SECONDS_MAX: u32 = 7 * 24 * 3_600;
const SALT_BYTES: usize = 16;

/// The TLS session ticket settings of the application's HTTPS server. The type has no `Debug`, because it holds a
/// secret.
#[derive(Default, Deserialize)]
pub(crate) struct TicketSettings {
    /// The secret that protects tickets, derived from the ticket keys of the application's server.
    secret: Option<String>,
    seconds: Option<u32>,
}

/// Encrypts and decrypts the TLS session tickets of one port.
pub(crate) struct Tickets {
    lifetime_seconds: u32,
    secrets: Secrets,
}

enum Secrets {
    /// A secret from the application, which rotates it and may share it among its instances.
    Given(hmac::Key),
    Drawn(Mutex<Rotation>),
}

/// The ticket secrets that the node has generated for the current and the previous period. A period lasts one ticket
/// lifetime.
#[derive(Default)]
struct Rotation {
    period: u64,
    current: Option<[u8; 32]>,
    previous: Option<[u8; 32]>,
}

impl Rotation {
    fn advance(&mut self, period: u64) {
        if period != self.period {
            self.previous = self.current.take().filter(|_| period == self.period + 1);
            self.period = period;
        }
        self.current = self.current.or_else(random_bytes);
    }
}

impl Default for Tickets {
    fn default() -> Tickets {
        Tickets { lifetime_seconds: LIFETIME_SECONDS, secrets: Secrets::Drawn(Mutex::default()) }
    }
}

impl Tickets {
    /// TLS session tickets for the application's HTTPS server. With a secret in `settings`, they are valid on every
    /// node with the same secret, certificate chain and release.
    pub(crate) fn of_application(settings: &TicketSettings, chain: &[CertificateDer<'_>]) -> Tickets {
        let given = |secret: &String| {
            let mut parts = digest::Context::new(&digest::SHA256);
            // Mix in the version, because another release may encode a session differently.
            parts.update(env!("CARGO_PKG_VERSION").as_bytes());
            chain.iter().for_each(|certificate| parts.update(certificate));
            parts.update(secret.as_bytes());
            Secrets::Given(hmac::Key::new(hmac::HMAC_SHA256, parts.finish().as_ref()))
        };
        Tickets {
            lifetime_seconds: settings.seconds.unwrap_or(LIFETIME_SECONDS).clamp(1, LIFETIME_SECONDS_MAX),
            secrets: settings.secret.as_ref().map_or_else(|| Secrets::Drawn(Mutex::default()), given),
        }
    }

    fn lifetime_ms(&self) -> u64 {
        u64::from(self.lifetime_seconds) * 1_000
    }

    /// The secret that issues tickets, and the one before it.
    fn secrets(&self, now_ms: u64) -> [Option<hmac::Key>; 2] {
        match &self.secrets {
            Secrets::Given(secret) => [Some(secret.clone()), None],
            Secrets::Drawn(rotation) => {
                let mut rotation = rotation.lock();
                // Never go back a period: another thread may already have rotated the secrets with a later clock
                // reading.
                let period = (now_ms / self.lifetime_ms()).max(rotation.period);
                rotation.advance(period);
                [rotation.current, rotation.previous].map(|bytes| Some(hmac::Key::new(hmac::HMAC_SHA256, &bytes?)))
            }
        }
    }

    fn issue(&self, session: &[u8], now_ms: u64) -> Option<Vec<u8>> {
        let ([secret, _], salt) = (self.secrets(now_ms), random_bytes::<SALT_BYTES>()?);
        let (key, nonce) = key_of_ticket(&secret?, &salt)?;
        let mut sealed = [&now_ms.to_be_bytes(), session].concat();
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut sealed).ok()?;
        Some([salt.as_slice(), &sealed].concat())
    }

    fn open(&self, ticket: &[u8], now_ms: u64) -> Option<Vec<u8>> {
        let (salt, sealed) = ticket.split_first_chunk()?;
        self.secrets(now_ms).iter().flatten().find_map(|secret| {
            let ((key, nonce), mut buffer) = (key_of_ticket(secret, salt)?, sealed.to_vec());
            let (issued_ms, session) = key.open_in_place(nonce, Aad::empty(), &mut buffer).ok()?.split_first_chunk()?;
            // Use the absolute difference, because the clock of the instance that issued the ticket may be ahead.
            (now_ms.abs_diff(u64::from_be_bytes(*issued_ms)) < self.lifetime_ms()).then(|| session.to_vec())
        })
    }
}

/// Derives a ticket's encryption key from `secret` and the ticket's `salt`. Each ticket has its own key, so the nonce
/// can be fixed.
fn key_of_ticket(secret: &hmac::Key, salt: &[u8; SALT_BYTES]) -> Option<(LessSafeKey, Nonce)> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, hmac::sign(secret, salt).as_ref()).ok()?;
    Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12])))
}

fn random_bytes<const N: usize>() -> Option<[u8; N]> {
    let mut bytes = [0; N];
    random::fill(&mut bytes).ok().map(|()| bytes)
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.lifetime_seconds
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        self.issue(session, clock::wall_ms())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.open(ticket, clock::wall_ms())
    }
}

impl fmt::Debug for Tickets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Tickets").field("lifetime_seconds", &self.lifetime_seconds).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const SESSION: &[u8] = b"session";

    fn of_application(secret: Option<&str>, certificate: &[u8]) -> Tickets {
        let settings = TicketSettings { secret: secret.map(str::to_owned), seconds: Some(60) };
        Tickets::of_application(&settings, &[certificate.into()])
    }

    #[test]
    fn a_ticket_lasts_two_hours_across_a_rotation() {
        let tickets = Tickets::default();
        let ticket = tickets.issue(SESSION, 3 * HOUR).unwrap();
        assert_eq!(tickets.open(&ticket, 5 * HOUR - 1).as_deref(), Some(SESSION));
        assert_eq!(tickets.open(&ticket, 5 * HOUR), None);
    }

    #[test]
    fn a_generated_secret_is_erased_after_two_periods_with_or_without_handshakes() {
        for visits in [&[4, 6][..], &[6]] {
            let tickets = Tickets::default();
            let ticket = tickets.issue(SESSION, 3 * HOUR).unwrap();
            visits.iter().for_each(|hour| assert!(tickets.issue(SESSION, hour * HOUR).is_some()));
            assert_eq!(tickets.open(&ticket, 3 * HOUR), None);
        }
    }

    #[test]
    fn a_ticket_of_the_application_needs_its_secret_and_its_certificate() {
        let ticket = of_application(Some("a"), b"first").issue(SESSION, HOUR).unwrap();
        let opens = |secret, certificate: &[u8], at| of_application(secret, certificate).open(&ticket, at).is_some();
        assert!(opens(Some("a"), b"first", HOUR + 59_999));
        assert!(opens(Some("a"), b"first", HOUR - 1_000));
        assert!(!opens(Some("a"), b"first", HOUR + 60_000));
        assert!(!opens(Some("b"), b"first", HOUR));
        assert!(!opens(Some("a"), b"renewed", HOUR));
        assert!(!opens(None, b"first", HOUR));
    }

    #[test]
    fn an_altered_or_shortened_ticket_is_refused() {
        let tickets = of_application(None, b"first");
        let ticket = tickets.issue(SESSION, HOUR).unwrap();
        assert!(tickets.open(&ticket, HOUR).is_some());
        assert_ne!(tickets.issue(SESSION, HOUR).unwrap()[SALT_BYTES..], ticket[SALT_BYTES..]);
        for index in 0..ticket.len() {
            let mut altered = ticket.clone();
            altered[index] ^= 1;
            assert_eq!((tickets.open(&altered, HOUR), tickets.open(&ticket[..index], HOUR)), (None, None));
        }
    }
}
