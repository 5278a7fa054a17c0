//! Fuzzes the blocks of schema 3 that a migration reads, as they are and with their checksums corrected.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| persistence::fuzzing::block(data));
