//! The entry point of `cargo xtask sim members`: an ignored test that takes its arguments from the environment.
//!
//! A failed scenario is printed with the command that replays it, and fails the run.

use super::scenario::Kind;

/// The value of the environment variable `name`, or `default`.
pub(super) fn argument<T: std::str::FromStr>(name: &str, default: T) -> T {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

#[test]
#[ignore = "run by cargo xtask sim members"]
fn scenarios() {
    let (nodes, first, seeds) = (argument("SIM_NODES", 0_u16), argument("SIM_FIRST", 1), argument("SIM_SEEDS", 10));
    let only: String = argument("SIM_SCENARIO", String::new());
    let mut failed = 0;
    for kind in Kind::ALL.into_iter().filter(|kind| only.is_empty() || kind.name() == only) {
        let mut passed = 0;
        for seed in first..first + seeds {
            // Unless a size was given, use small clusters, where every node matters.
            let nodes = if nodes == 0 { [2, 3, 4, 5, 7, 9][usize::try_from(seed % 6).unwrap()] } else { nodes };
            match kind.run(nodes, seed) {
                Ok(_) => passed += 1,
                Err(why) => {
                    failed += 1;
                    println!("FAILED {}, {nodes} nodes, seed {seed}: {why}", kind.name());
                }
            }
        }
        println!("{:<10} {passed} of {seeds} scenarios passed", kind.name());
    }
    assert_eq!(failed, 0, "scenarios failed; each is printed above with the command that replays it");
}
