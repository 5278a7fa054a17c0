//! Fuzzes the rows that the store keeps in sled: the catalog, and the metadata of the old storage format (schema 3).

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| persistence::fuzzing::ledger(data));
