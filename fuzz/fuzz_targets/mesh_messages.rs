//! Fuzzes the messages and requests that nodes exchange: a room message must have exactly one encoding, and its address
//! must be consistent with it.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| mesh::fuzzing::messages(data));
