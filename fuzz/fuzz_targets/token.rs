//! Fuzzes client tokens: an unsigned token must be rejected, and a signed one must yield exactly its claims.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|text: &str| starling::fuzzing::token(text));
