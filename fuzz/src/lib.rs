//! The macro that defines a fuzz target: libFuzzer's, or without that feature one that only type-checks the target.

#[cfg(feature = "libfuzzer")]
pub use libfuzzer_sys::fuzz_target;

/// Type-checks the body of a target. The result has no entry point, so it cannot be linked.
#[cfg(not(feature = "libfuzzer"))]
#[macro_export]
macro_rules! fuzz_target {
    (|$input:ident: $kind:ty| $body:expr) => {
        const _: fn($kind) = |$input: $kind| $body;
    };
}
