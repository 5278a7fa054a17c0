//! Fuzzes all forms of Engine.IO v3 polling bodies: the limits must hold, and decoded packets must survive a round trip
//! as a body and as a JSONP script.

#![no_main]

use bytes::Bytes;
use harness::fuzz_target;
use protocol::engine::{
    payload::Limits,
    v3::{self, jsonp},
};

const LIMITS: Limits = Limits { bytes: 2000, packets: 16 };
/// A higher size limit for the round trip: base64 adds a third, and every packet gets a length prefix.
const WRITTEN: Limits = Limits { bytes: 4000, ..LIMITS };

fuzz_target!(|data: &[u8]| {
    let Ok(packets) = v3::decode(Bytes::copy_from_slice(data), LIMITS) else { return };
    assert!(data.len() <= LIMITS.bytes && packets.len() <= LIMITS.packets);
    if packets.is_empty() {
        return;
    }
    let written = v3::encode(&packets);
    let script = jsonp::script("7", &written);
    let text = script.strip_prefix("___eio[7](").and_then(|rest| rest.strip_suffix(");"));
    assert_eq!(text.and_then(|text| serde_json::from_str::<String>(text).ok()).as_deref(), Some(&*written));
    assert_eq!(v3::decode(written.into_bytes(), WRITTEN), Ok(packets));
});
