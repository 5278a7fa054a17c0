//! Numbers a link's commands, and writes those that a disconnected client could miss to the node's journal.

use std::slice::from_ref;

use bytes::Bytes;

use crate::{
    runtime::clock,
    shard::context::Context,
    worker::{
        batch::WorkerMessage,
        command::{Action, Broadcast, Bulk, BulkAction, Change, Command, Publish},
        journal::{self, Effect, Entry, Journal},
    },
};

/// Gives a command its `position`, which may be 0 for none, and journals it.
pub(super) fn record(journal: &Journal, source: u64, position: u64, command: &mut Command) {
    if let Command::Broadcast(Broadcast { position: own, .. })
    | Command::Publish(Publish { broadcast: Broadcast { position: own, .. }, .. })
    | Command::Bulk(Bulk { position: own, .. })
    | Command::Connection(_, Action::Emit { position: own, .. }) = command
    {
        *own = position;
    }
    if journal.is_enabled()
        && let Some((namespace, entry)) = entry_of(command)
    {
        let numbered = |entry: Entry| Entry { source, position, time_us: journal.next_time(entry.time_us), ..entry };
        journal.append(namespace, if position > 0 { numbered(entry) } else { entry });
    }
    if position > 0 && !matches!(command, Command::Connection(..) | Command::BroadcastAck { .. }) {
        journal.advance(source, position);
    }
}

/// Passes a `REPORT` or a `PARK` to the node's reports, and ends a session whose recovery it refutes.
pub(super) fn record_report(context: &Context, source: u64, command: &Command) {
    let (socket, refutes) = if let Command::Report { socket, report, has_state } = command {
        (socket, context.workers.reports().note(source, socket, report.clone(), *has_state, clock::wall_us()))
    } else if let Command::Park { socket, park, .. } = command {
        (socket, context.workers.reports().note_park(source, socket, park, clock::wall_us()))
    } else {
        return;
    };
    if refutes {
        context.send_to_shards(|| WorkerMessage::Refuted(socket.clone()));
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands do not concern a disconnected client")]
fn entry_of(command: &Command) -> Option<(&str, Entry)> {
    let (target, effect) = match command {
        Command::Broadcast(broadcast @ Broadcast { volatile: false, .. })
        | Command::Publish(Publish { broadcast, is_marker: true, .. }) => {
            // A broadcast without a position is never replayed. Its entry only makes a recovery fail.
            let frames = if broadcast.position > 0 { broadcast.packet.frames().clone() } else { Bytes::new() };
            (&broadcast.target, Effect::Broadcast(frames))
        }
        Command::Bulk(Bulk { target, action, .. }) => match action {
            BulkAction::Membership(Change::Join(rooms)) => (target, Effect::Join(journal::names(rooms))),
            BulkAction::Membership(Change::Leave(rooms)) => (target, Effect::Leave(journal::names(rooms))),
            BulkAction::Disconnect { .. } => (target, Effect::Disconnect),
        },
        Command::Connection(_, Action::Emit { socket, previous, packet, .. }) => {
            let effect = Effect::Emit { previous: *previous, frames: packet.frames().clone() };
            return Some((packet.namespace(), Entry::new(from_ref(socket), &[], effect)));
        }
        Command::Park { namespace, socket, park } => {
            return Some((namespace, Entry::new(from_ref(socket), &[], Effect::Park(park.clone()))));
        }
        _ => return None,
    };
    // `is_marker` means that the entry stands for a message in the room's stored history. That is not certain for a
    // `--replay` publish, which the worker selects by event name alone, so the room may never store it.
    let is_marker = matches!(command, Command::Publish(Publish { is_for_replay: false, .. }));
    let entry = Entry::new(&target.rooms, &target.except, effect);
    Some((&target.namespace, Entry { types: target.types.clone(), local: target.local, is_marker, ..entry }))
}
