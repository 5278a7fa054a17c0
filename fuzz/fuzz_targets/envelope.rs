//! Fuzzes the envelope of a published message: live members and history readers must get the published bytes.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| starling::fuzzing::envelope(data));
