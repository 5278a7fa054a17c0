//! Fuzzes the framing of node-to-node streams: a stream must parse the same however it is split, and no body may exceed
//! its stream's limit.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| mesh::fuzzing::frames(data));
