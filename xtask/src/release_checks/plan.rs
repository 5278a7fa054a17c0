//! The commands of each group of the release checks.
//!
//! Invariant: the selection always upgrades from the newest and the oldest release, and successive minor versions take
//! turns with the others.

use crate::chaos::workers::RELEASES;
use crate::lanes::{Lane, Stage};
use crate::{chaos, trial};

/// The names of the groups. The workflows run them on separate machines.
pub(crate) const GROUPS: [&str; 8] = ["compat", "long", "machines", "stock", "upgrade", "apps", "model", "plant"];

const LANGUAGES: [&str; 2] = ["js", "python"];

/// The order of the groups on one machine. The first two have time limits and mostly wait, so the releases for `upgrade`
/// are built meanwhile. `upgrade` has time limits too, which `apps` would break by overloading the machine. `model`
/// searches for a fixed time.
pub(super) const STAGES: [Stage; 3] = [
    &[Lane::Normal(&["long"]), Lane::Normal(&["machines"])],
    &[Lane::Normal(&["stock"]), Lane::Normal(&["upgrade"])],
    &[Lane::Normal(&["apps", "model"])],
];

/// The groups that mostly compile. They use the CPU time that the stages leave.
pub(super) const BACKGROUND: Stage = &[Lane::Background(&["compat", "plant"])];

/// How much of the checks that grow with each release a run has.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    /// Three releases with less load, fewer programs, and the bugs and the model if their files have changed. The number
    /// is this tree's minor version.
    Selection(usize),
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
            "apps" => fixed(&["trial apps --modes start,run,line"]),
            "upgrade" => {
                [self.worker_upgrades(), fixed(&["chaos --debug upgrade", "trial rollback", "trial leave-redis"])]
                    .concat()
            }
            "plant" => ["plant", "sim slot --bugs", "sim members --bugs"].map(|line| format!("{line}{changed}")).into(),
            "model" => vec![format!("model{changed}")],
            command => fixed(&[command]),
        }
    }

    /// The commits whose servers the group `upgrade` runs.
    pub(crate) fn earlier_servers(self) -> Vec<&'static str> {
        [vec![chaos::RELEASED, trial::ROLLBACK_RELEASE], self.releases()].concat()
    }

    fn worker_upgrades(self) -> Vec<String> {
        let upgrade = |release, language| format!("chaos workers --upgrade --from {release} --language {language}");
        let Extent::Selection(minor) = self else {
            return RELEASES.into_iter().flat_map(|release| LANGUAGES.map(|it| upgrade(release, it))).collect();
        };
        let mut trials = LANGUAGES.map(|language| format!("{} --setup start", upgrade(RELEASES[0], language))).to_vec();
        for (turn, release) in (minor..).zip(self.releases()) {
            let orders = ["nodes-first", "workers-first"].into_iter().cycle().skip(turn % 2);
            let pairs = LANGUAGES.into_iter().zip(orders);
            trials.extend(pairs.map(|(language, order)| format!("{} --order {order}", upgrade(release, language))));
        }
        // The old side is a development build, and other groups run beside this one.
        trials.into_iter().map(|trial| format!("{trial} --clients 150 --tick 250 --in-flight 3000")).collect()
    }

    fn releases(self) -> Vec<&'static str> {
        let [newest, middle @ .., oldest] = RELEASES;
        match self {
            Extent::Selection(minor) => vec![newest, middle[minor % middle.len()], oldest],
            Extent::All => RELEASES.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{released, run};
    use std::collections::BTreeSet;

    #[test]
    fn successive_versions_upgrade_from_every_release() {
        let selections: Vec<_> = (7..5 + RELEASES.len()).map(|minor| Extent::Selection(minor).releases()).collect();
        for releases in &selections {
            assert!(matches!(releases[..], [released::LATEST, _, "be47f4b"]), "{releases:?}");
        }
        assert_eq!(BTreeSet::from_iter(selections.concat()), BTreeSet::from_iter(Extent::All.releases()));
    }

    #[test]
    fn the_selection_upgrades_from_each_release_in_both_languages_and_both_orders() {
        let trials = Extent::Selection(7).worker_upgrades();
        for release in Extent::Selection(7).releases() {
            for word in ["js", "python", "nodes-first", "workers-first"] {
                assert!(trials.iter().any(|it| it.contains(release) && it.contains(word)), "{release} {word}");
            }
        }
    }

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
