//! The actions that the steps of a run consist of.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// Something that happens to the listed nodes, to all of them at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// SIGTERM.
    Stop(Vec<usize>),
    /// SIGKILL.
    Kill(Vec<usize>),
    /// Starts nodes, and waits until they are ready.
    Start(Vec<usize>),
    Wait(Duration),
    /// Sets the binary of the nodes that start from now on.
    Upgrade(PathBuf),
    /// Deletes data directories.
    Erase(Vec<usize>),
    /// Copies data directories.
    Copy(Vec<usize>),
    /// Replaces data directories with their copies: that of one node, or those of the whole cluster.
    CopyBack(Vec<usize>),
    /// Flips bits in messages, chosen by the seed. No message is hit on two nodes.
    FlipBodies(Vec<usize>, u64),
    /// Flips bits in the other files of one store, chosen by the seed.
    FlipIndex(usize, u64),
    /// Waits until the nodes have found and repaired the damaged messages.
    AwaitRepairs,
    /// Makes every write to a file fail, including the log.
    Fill(Vec<usize>),
    Free(Vec<usize>),
    /// Deletes the history of some rooms, chosen by the seed.
    Delete(u64),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, nodes): (&str, &[usize]) = match self {
            Action::Stop(nodes) => ("SIGTERM", nodes),
            Action::Kill(nodes) => ("SIGKILL", nodes),
            Action::Start(nodes) => ("start", nodes),
            Action::Wait(time) => return write!(f, "wait {} ms", time.as_millis()),
            Action::Upgrade(_) => ("switch the binary", &[]),
            Action::Erase(nodes) => ("erase", nodes),
            Action::Copy(nodes) => ("copy", nodes),
            Action::CopyBack(nodes) => ("copy back", nodes),
            Action::FlipBodies(nodes, _) => ("flip bits in messages on", nodes),
            Action::FlipIndex(node, _) => ("flip bits in the index of", std::slice::from_ref(node)),
            Action::AwaitRepairs => ("wait for the repairs", &[]),
            Action::Fill(nodes) => ("fill the disk of", nodes),
            Action::Free(nodes) => ("free the disk of", nodes),
            Action::Delete(_) => ("delete history", &[]),
        };
        f.write_str(verb)?;
        nodes.iter().try_for_each(|node| write!(f, " gw-{node}"))
    }
}

/// Actions that begin while the cluster can safely lose a node. After the last, it must become safe again.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) actions: Vec<Action>,
    /// Whether all rooms must keep their epochs and offsets.
    pub(super) keeps_positions: bool,
}

impl Change {
    pub(super) fn keeping_positions(actions: impl IntoIterator<Item = Action>) -> Change {
        Change { actions: actions.into_iter().collect(), keeps_positions: true }
    }

    pub(super) fn merging(actions: impl IntoIterator<Item = Action>) -> Change {
        Change { actions: actions.into_iter().collect(), keeps_positions: false }
    }

    /// Stops the nodes gracefully, and starts them again after `between`.
    pub(super) fn restart(nodes: &[usize], between: impl IntoIterator<Item = Action>) -> Change {
        let (stop, start) = (Action::Stop(nodes.to_vec()), Action::Start(nodes.to_vec()));
        Change::keeping_positions([stop].into_iter().chain(between).chain([start]))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.actions.iter().map(Action::to_string).collect::<Vec<_>>().join(", "))
    }
}
