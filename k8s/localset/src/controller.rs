//! The StatefulSet controller: decides which pods to create and delete, given the desired and the observed state.
//!
//! Invariants: it is a pure function; an ordinal is never created while its previous pod is terminating; scaling
//! follows the pod management policy; an update replaces one pod at a time from the highest ordinal down, each only
//! after those above it are available.

use std::time::Duration;

use tokio::time::Instant;

use crate::api::{Management, Update};

/// The desired state of the StatefulSet.
#[derive(Clone, Debug)]
pub(crate) struct Desired {
    pub(crate) replicas: u32,
    pub(crate) management: Management,
    pub(crate) update: Update,
    /// Pods below this ordinal keep the current revision.
    pub(crate) partition: u32,
    /// How long a pod must be ready to be available.
    pub(crate) min_ready: Duration,
    /// The revision of all pods when the last update completed.
    pub(crate) current: String,
    /// The revision to which the pods are updated.
    pub(crate) next: String,
}

/// The observed state of a running or terminating pod.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    pub(crate) ordinal: u32,
    pub(crate) revision: String,
    pub(crate) ready_since: Option<Instant>,
    pub(crate) terminating: bool,
}

/// A decision of the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Create { ordinal: u32, revision: String },
    Delete { ordinal: u32 },
}

impl Desired {
    /// Whether the pod is not terminating and has been ready for `min_ready`.
    pub(crate) fn is_available(&self, pod: &Observed, now: Instant) -> bool {
        !pod.terminating && pod.ready_since.is_some_and(|since| now.saturating_duration_since(since) >= self.min_ready)
    }

    /// Whether the pods match the desired state exactly.
    pub(crate) fn is_reached(&self, pods: &[Observed], now: Instant) -> bool {
        let good = |pod: &Observed| {
            let revision = self.revision(pod.ordinal);
            pod.ordinal < self.replicas
                && self.is_available(pod, now)
                && (pod.revision == revision || self.update == Update::OnDelete)
        };
        pods.len() == self.replicas as usize && pods.iter().all(good)
    }

    fn revision(&self, ordinal: u32) -> &str {
        if ordinal < self.partition { &self.current } else { &self.next }
    }
}

/// Computes the next actions. The same state always yields the same actions.
pub(crate) fn step(wanted: &Desired, pods: &[Observed], now: Instant) -> Vec<Action> {
    let at = |ordinal: u32| pods.iter().find(|pod| pod.ordinal == ordinal);
    let in_order = wanted.management == Management::OrderedReady;
    let mut actions = Vec::new();
    for ordinal in 0..wanted.replicas {
        match at(ordinal) {
            None => {
                let revision = wanted.revision(ordinal).to_owned();
                actions.push(Action::Create { ordinal, revision });
                if in_order {
                    return actions;
                }
            }
            Some(pod) if in_order && !wanted.is_available(pod, now) => return actions,
            Some(_) => {}
        }
    }
    let mut condemned: Vec<&Observed> = pods.iter().filter(|pod| pod.ordinal >= wanted.replicas).collect();
    condemned.sort_by_key(|pod| std::cmp::Reverse(pod.ordinal));
    for pod in condemned {
        if !pod.terminating {
            actions.push(Action::Delete { ordinal: pod.ordinal });
        }
        if in_order {
            return actions;
        }
    }
    if wanted.update == Update::RollingUpdate {
        actions.extend(update(wanted, at, now));
    }
    actions
}

/// The next deletion of a rolling update, if one is due.
fn update<'a>(wanted: &Desired, at: impl Fn(u32) -> Option<&'a Observed>, now: Instant) -> Option<Action> {
    for ordinal in (wanted.partition..wanted.replicas).rev() {
        // A pod that has not been created yet is unavailable, so the update waits.
        let pod = at(ordinal)?;
        if pod.revision != wanted.next && !pod.terminating {
            return Some(Action::Delete { ordinal });
        }
        if !wanted.is_available(pod, now) {
            return None;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN_READY: Duration = Duration::from_secs(2);

    fn wanted(replicas: u32) -> Desired {
        Desired {
            replicas,
            management: Management::Parallel,
            update: Update::RollingUpdate,
            partition: 0,
            min_ready: MIN_READY,
            current: "a".to_owned(),
            next: "a".to_owned(),
        }
    }

    fn pod(ordinal: u32, revision: &str, ready_since: Option<Instant>) -> Observed {
        Observed { ordinal, revision: revision.to_owned(), ready_since, terminating: false }
    }

    fn create(ordinal: u32, revision: &str) -> Action {
        Action::Create { ordinal, revision: revision.to_owned() }
    }

    #[test]
    fn a_cold_start_creates_all_at_once_or_one_after_the_other() {
        let now = Instant::now();
        assert_eq!(step(&wanted(3), &[], now), [create(0, "a"), create(1, "a"), create(2, "a")]);
        let ordered = Desired { management: Management::OrderedReady, ..wanted(3) };
        assert_eq!(step(&ordered, &[], now), [create(0, "a")]);
        assert_eq!(step(&ordered, &[pod(0, "a", Some(now))], now), []);
        assert_eq!(step(&ordered, &[pod(0, "a", Some(now))], now + MIN_READY), [create(1, "a")]);
    }

    #[test]
    fn scaling_down_deletes_the_highest_ordinals_once() {
        let now = Instant::now();
        let mut pods: Vec<Observed> = (0..5).map(|ordinal| pod(ordinal, "a", Some(now))).collect();
        let gone = [Action::Delete { ordinal: 4 }, Action::Delete { ordinal: 3 }];
        assert_eq!(step(&wanted(3), &pods, now), gone);
        let ordered = Desired { management: Management::OrderedReady, ..wanted(3) };
        assert_eq!(step(&ordered, &pods, now + MIN_READY), gone[..1]);
        pods[4].terminating = true;
        assert_eq!(step(&ordered, &pods, now + MIN_READY), []);
        assert_eq!(step(&wanted(3), &pods, now), gone[1..]);
    }

    #[test]
    fn a_terminating_pod_is_not_replaced_before_it_is_gone() {
        let now = Instant::now();
        let mut pods = vec![pod(0, "a", Some(now)), pod(1, "a", Some(now))];
        pods[1].terminating = true;
        assert_eq!(step(&wanted(2), &pods, now), []);
        pods.pop();
        assert_eq!(step(&wanted(2), &pods, now), [create(1, "a")]);
    }

    #[test]
    fn an_update_goes_down_from_the_highest_and_waits_for_each_to_be_available() {
        let mut now = Instant::now();
        let wanted = Desired { next: "b".to_owned(), ..wanted(3) };
        let mut pods: Vec<Observed> = (0..3).map(|ordinal| pod(ordinal, "a", Some(now))).collect();
        for ordinal in [2_u32, 1, 0] {
            assert!(!wanted.is_reached(&pods, now));
            assert_eq!(step(&wanted, &pods, now), [Action::Delete { ordinal }]);
            pods[ordinal as usize].terminating = true;
            assert_eq!(step(&wanted, &pods, now), []);
            pods.remove(ordinal as usize);
            assert_eq!(step(&wanted, &pods, now), [create(ordinal, "b")]);
            pods.insert(ordinal as usize, pod(ordinal, "b", None));
            assert_eq!(step(&wanted, &pods, now), []);
            pods[ordinal as usize].ready_since = Some(now);
            assert_eq!(step(&wanted, &pods, now + MIN_READY / 2), []);
            now += MIN_READY;
        }
        assert_eq!(step(&wanted, &pods, now), []);
        assert!(wanted.is_reached(&pods, now));
    }

    #[test]
    fn pods_below_the_partition_keep_their_revision_when_recreated() {
        let now = Instant::now();
        let wanted = Desired { next: "b".to_owned(), partition: 2, ..wanted(3) };
        let pods = [pod(1, "a", Some(now)), pod(2, "b", Some(now))];
        assert_eq!(step(&wanted, &pods, now + MIN_READY), [create(0, "a")]);
        let whole = [pod(0, "a", Some(now)), pod(1, "a", Some(now)), pod(2, "b", Some(now))];
        assert_eq!(step(&wanted, &whole, now + MIN_READY), []);
        assert!(wanted.is_reached(&whole, now + MIN_READY));
    }

    #[test]
    fn a_pod_that_is_never_ready_blocks_the_update() {
        let now = Instant::now();
        let wanted = Desired { next: "b".to_owned(), ..wanted(3) };
        let pods = [pod(0, "a", Some(now)), pod(1, "a", Some(now)), pod(2, "b", None)];
        assert_eq!(step(&wanted, &pods, now + Duration::from_secs(3600)), []);
    }
}
