//! Fuzzes the journal of schema 3 that a migration reads, as it is and with its checksums corrected.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| persistence::fuzzing::journal(data));
