//! Tests against a real node process. They are one program, so that `support` is compiled and linked once.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::wildcard_enum_match_arm,
    reason = "a test may panic, and names only what it expects"
)]

mod bad_input;
mod command_line;
mod deadlines;
mod laggards;
mod lagging;
mod limits;
mod segments;
mod shortage;
mod support;
mod tls;
mod wire_rules;
mod workers;
