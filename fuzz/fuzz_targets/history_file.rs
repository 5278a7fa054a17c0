//! Fuzzes the file format of `starling history`: any text yields records or an error, and records are unambiguous.

#![no_main]

use harness::fuzz_target;

fuzz_target!(|text: &str| starling::fuzzing::history_file(text));
