//! Fuzzes polling bodies: the limits must hold, and decoded packets must survive a round trip.

#![no_main]

use bytestring::ByteString;
use harness::fuzz_target;
use protocol::engine::payload::{self, Limits};

const LIMITS: Limits = Limits { bytes: 2000, packets: 16 };

fuzz_target!(|text: &str| {
    let Ok(packets) = payload::decode(&ByteString::from(text), LIMITS) else { return };
    assert!(text.len() <= LIMITS.bytes && packets.len() <= LIMITS.packets);
    assert_eq!(packets.len(), text.split('\x1E').count());
    let written = payload::encode(&packets);
    // Encoding adds the padding that base64 input may lack.
    let limits = Limits { bytes: LIMITS.bytes + 2 * LIMITS.packets, ..LIMITS };
    assert_eq!(payload::decode(&written, limits), Ok(packets));
});
