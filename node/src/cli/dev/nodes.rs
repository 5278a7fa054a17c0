//! The supervisor's view of the `starling dev` processes, and the rule for which may be killed.
//!
//! Invariants:
//! - A node is killed only while every node is serving. The check and the update share one lock, so concurrent requests
//!   cannot kill two nodes.
//! - This module never signals a process. It notifies the task that supervises the process.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

use super::plan::Plan;

/// How long a killed node stays down: long enough for its clients and the cluster to settle without it.
pub(super) const RESTART_DELAY: Duration = Duration::from_secs(4);

/// The lifecycle state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// Started and not yet ready.
    Starting,
    /// The node reported ready.
    Serving,
    /// Killed by the demo, and about to be restarted.
    Killed,
    /// Exited or stopped, and not restarted.
    Ended,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    pub(super) state: State,
    /// The process id while it runs.
    pub(super) pid: Option<u32>,
    /// How many times the demo has killed this node.
    pub(super) kills: u32,
    /// When a killed node is restarted.
    pub(super) restart_at: Option<Instant>,
}

/// Why a kill request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KillError {
    #[error("there is no node {0:?}")]
    Unknown(String),
    #[error("one at a time: {0} does not serve")]
    Busy(String),
}

/// The state of all processes, shared between tasks.
#[derive(Debug)]
pub(super) struct Nodes {
    processes: Mutex<Vec<Process>>,
    /// Per node, a kill counter that its supervising task watches.
    kills: Vec<watch::Sender<u32>>,
    /// Counts state changes.
    changes: watch::Sender<u64>,
}

impl Nodes {
    pub(super) fn new(count: u16) -> Nodes {
        let process = Process { state: State::Starting, pid: None, kills: 0, restart_at: None };
        Nodes {
            processes: Mutex::new(vec![process; usize::from(count)]),
            kills: (0..count).map(|_| watch::Sender::new(0)).collect(),
            changes: watch::Sender::new(0),
        }
    }

    /// Requests that the named node be killed, if all nodes are serving. Returns the previous state of its process.
    pub(super) fn kill(&self, name: &str, now: Instant) -> Result<Process, KillError> {
        let index = (0..).zip(&self.kills).map(|(index, _)| index).find(|index| Plan::name(*index) == name);
        let unknown = || KillError::Unknown(name.chars().take(64).collect());
        let index = index.ok_or_else(unknown)?;
        let mut processes = self.processes.lock();
        if let Some(absent) = (0..).zip(processes.iter()).find(|(_, process)| process.state != State::Serving) {
            return Err(KillError::Busy(Plan::name(absent.0)));
        }
        let process = processes.get_mut(usize::from(index)).ok_or_else(unknown)?;
        let before = *process;
        *process =
            Process { state: State::Killed, kills: before.kills + 1, restart_at: Some(now + RESTART_DELAY), ..before };
        drop(processes);
        self.kills[usize::from(index)].send_modify(|kills| *kills += 1);
        self.changes.send_modify(|changes| *changes += 1);
        Ok(before)
    }

    /// Records the state of a node's process.
    pub(super) fn set_state(&self, index: u16, state: State, pid: Option<u32>) {
        let mut processes = self.processes.lock();
        if let Some(process) = processes.get_mut(usize::from(index)) {
            let back_at = process.restart_at.filter(|_| state == State::Killed);
            *process = Process { state, pid, restart_at: back_at, ..*process };
        }
        drop(processes);
        self.changes.send_modify(|changes| *changes += 1);
    }

    /// Subscribes to the kill counter of a node.
    pub(super) fn kills(&self, index: u16) -> watch::Receiver<u32> {
        self.kills[usize::from(index)].subscribe()
    }

    /// All processes, by node index.
    pub(super) fn all(&self) -> Vec<Process> {
        self.processes.lock().clone()
    }

    pub(super) fn state(&self, index: u16) -> Option<State> {
        self.processes.lock().get(usize::from(index)).map(|process| process.state)
    }

    /// Returns when every node is serving. Never returns if a node exits first. Cancel safe.
    pub(super) async fn all_serve(&self) {
        let mut changes = self.changes.subscribe();
        while self.processes.lock().iter().any(|process| process.state != State::Serving) {
            // This cannot fail, because `self` holds the sender.
            let _ = changes.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    fn serving(count: u16) -> Nodes {
        let nodes = Nodes::new(count);
        (0..count).for_each(|index| nodes.set_state(index, State::Serving, Some(100 + u32::from(index))));
        nodes
    }

    #[test]
    fn only_the_killed_nodes_supervisor_is_notified() {
        let nodes = serving(3);
        let (killed, other) = (nodes.kills(1), nodes.kills(0));
        let before = nodes.kill("node-1", clock::now()).unwrap();
        assert_eq!((before.pid, before.state), (Some(101), State::Serving));
        assert!(killed.has_changed().unwrap() && !other.has_changed().unwrap());
        assert_eq!((nodes.all()[1].state, nodes.all()[1].kills), (State::Killed, 1));
    }

    #[test]
    fn a_second_kill_is_refused_until_the_first_node_serves_again() {
        let nodes = serving(3);
        nodes.kill("node-1", clock::now()).unwrap();
        for (state, pid) in [(State::Killed, None), (State::Starting, Some(7)), (State::Ended, None)] {
            nodes.set_state(1, state, pid);
            for name in ["node-0", "node-1"] {
                assert_eq!(nodes.kill(name, clock::now()).unwrap_err(), KillError::Busy("node-1".to_owned()));
            }
        }
        nodes.set_state(1, State::Serving, Some(7));
        assert_eq!(nodes.all()[1].restart_at, None);
        assert!(nodes.kill("node-0", clock::now()).is_ok());
    }

    #[test]
    fn unknown_node_names_are_refused_and_truncated_in_the_error() {
        for name in ["", "node-3", "node-", "node-01", "NODE-0", "1"] {
            assert_eq!(serving(3).kill(name, clock::now()).unwrap_err(), KillError::Unknown(name.to_owned()));
        }
        let long = serving(3).kill(&"x".repeat(10_000), clock::now()).unwrap_err().to_string();
        assert!(long.len() < 100, "{long}");
    }
}
