//! The commands of each group of the release checks.

use crate::lanes::{Lane, Stage};

/// The names of the groups into which the release checks are divided. CI runs each group on its own machine.
pub(crate) const GROUPS: [&str; 8] = ["compat", "long", "machines", "stock", "upgrade", "apps", "model", "plant"];

/// The order of the groups on one machine. `machines` and `upgrade` have time limits and mostly wait, so they run
/// beside each other, but beside no group that keeps both cores busy.
pub(super) const STAGES: [Stage; 3] = [
    &[Lane::Normal(&["long"])],
    &[Lane::Normal(&["machines"]), Lane::Normal(&["upgrade"])],
    &[Lane::Normal(&["stock", "apps", "model"])],
];

/// The groups of checks that mostly compile. They run beside `STAGES` at the lowest priority.
pub(super) const BACKGROUND: Stage = &[Lane::Background(&["compat", "plant"])];

/// Whether the longest checks run in full.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    /// A shorter run: upgrade tests with less load, and fewer generated programs. The checks with injected bugs and the
    /// model checker of the replication protocol run only if their files have changed.
    Selection,
    All,
}

impl Extent {
    /// The commands of xtask that a group runs.
    pub(crate) fn commands(self, group: &str) -> Vec<String> {
        let fixed = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
        let changed = if matches!(self, Extent::All) { "" } else { " --changed" };
        match group {
            "long" => fixed(&["test --long --keep-going"]),
            "machines" => fixed(&["chaos workers --machines"]),
            "stock" => fixed(&[
                "trial stock",
                if matches!(self, Extent::All) { "trial programs" } else { "trial programs --programs 300" },
                "trial sequences",
            ]),
            "apps" => fixed(&["trial apps --modes start,line"]),
            "upgrade" => [self.worker_upgrades(), fixed(&["chaos --debug upgrade", "trial leave-redis"])].concat(),
            "plant" => ["plant", "sim slot --bugs", "sim members --bugs"].map(|line| format!("{line}{changed}")).into(),
            "model" => vec![format!("model{changed}")],
            command => fixed(&[command]),
        }
    }

    fn worker_upgrades(self) -> Vec<String> {
        // Lower the load in the shorter run, because the previous release is a debug build, and other checks share the
        // machine.
        let load = if matches!(self, Extent::All) { "" } else { " --clients 150 --tick 250 --in-flight 3000" };
        ["js", "python"].map(|language| format!("chaos workers --upgrade --language {language}{load}")).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run;

    #[test]
    fn each_group_has_one_place_in_the_stages() {
        let mut placed: Vec<_> =
            STAGES.concat().iter().chain(BACKGROUND).flat_map(|lane| lane.steps()).copied().collect();
        placed.sort_by_key(|name| GROUPS.iter().position(|group| group == name));
        assert_eq!(placed, GROUPS);
    }

    #[test]
    fn the_workflows_run_every_group() {
        for name in ["release.yml", "scheduled.yml"] {
            let workflow = std::fs::read_to_string(run::root().join(".github/workflows").join(name)).unwrap();
            assert!(workflow.contains(&format!("group: [{}]", GROUPS.join(", "))), "{name}");
        }
    }
}
