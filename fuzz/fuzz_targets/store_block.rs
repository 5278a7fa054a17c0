//! Fuzzes the blocks of the old storage format (schema 3), which a migration reads. Each input is tried unchanged and
//! with corrected checksums.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| persistence::fuzzing::block(data));
