//! Fuzzes the control messages between nodes (hello, roster and gossip): accepted input must re-encode to a stable
//! form.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| mesh::fuzzing::control(data));
