//! Fuzzes the untrusted input that the bridge reads from Redis: replies, broadcasts, requests and plain messages.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|data: &[u8]| starling::fuzzing::redis(data));
