//! Fuzzes the decoder of the frames that a worker sends on its link.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| starling::fuzzing::worker_frames(data));
