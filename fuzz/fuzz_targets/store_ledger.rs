//! Fuzzes the rows in sled: the catalog, and the metadata of schema 3.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| persistence::fuzzing::ledger(data));
