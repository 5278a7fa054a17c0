//! Fuzzes the log file of a store segment, and the index that is built from it.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| persistence::fuzzing::segment(data));
