#!/bin/sh
# Runs the compiler as `cargo fuzz` configures it, and refuses warnings: see `compiles` in xtask/src/fuzz.rs.
exec "$@" --cfg fuzzing -D warnings
