//! Fuzzes lane messages and requests: a frame has exactly one encoding, and its address is consistent with it.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| mesh::fuzzing::messages(data));
