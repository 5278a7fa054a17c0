//! Describes to the store which messages clients can still read, and which are deleted.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mesh::{room::RoomKey, slot::Retention as _};
use persistence::{Retention, Window};

use crate::{
    config::NodeConfig,
    files::private_store::Claim,
    policy::{Policy, recovery::RECORD_TTL},
    state::{replicated_set::ReplicatedSet as _, settings::SharedSettings, tombstones::Tombstones},
};

/// The source of the rooms' limits.
pub(super) enum StoreRetention {
    /// The retention rules during startup. They are needed because the store opens before the node's state exists, and
    /// may have to free space at once. The duration is the result of [`claimed_ttl`].
    Starting(Box<Policy>, Duration),
    Running(SharedSettings, Arc<Tombstones>),
}

impl Retention for StoreRetention {
    fn readable(&self, room: &[u8]) -> Vec<Window> {
        let Some(room) = RoomKey::from_bytes(Bytes::copy_from_slice(room)) else { return Vec::new() };
        if room.holds_edits() {
            return vec![Window::new(usize::MAX, Duration::MAX)];
        }
        match self {
            StoreRetention::Starting(policy, _) => windows(policy, &room),
            StoreRetention::Running(live, _) => windows(&live.load().policy, &room),
        }
    }

    fn longest_ttl(&self) -> Duration {
        match self {
            StoreRetention::Starting(policy, claimed) => policy.longest_ttl().max(*claimed),
            // A worker can request a longer recovery window at any time, which the store's policy allows for.
            StoreRetention::Running(live, _) => {
                let settings = live.load();
                settings.store_policy().longest_ttl().max(claimed_ttl(&settings.config))
            }
        }
    }

    fn is_swept(&self, room: &[u8]) -> bool {
        let StoreRetention::Running(live, _) = self else { return false };
        RoomKey::from_bytes(Bytes::copy_from_slice(room)).is_some_and(|room| {
            let policy = &live.load().policy;
            policy.is_replay_room(&room) || policy.is_history_room(room.room())
        })
    }

    fn is_expendable(&self, room: &[u8]) -> bool {
        RoomKey::from_bytes(Bytes::copy_from_slice(room)).is_some_and(|room| match self {
            StoreRetention::Starting(policy, _) => policy.is_replay_room(&room),
            StoreRetention::Running(live, _) => live.load().policy.is_replay_room(&room),
        })
    }

    fn deleted_before(&self) -> Vec<(u16, Bytes, u64)> {
        let StoreRetention::Running(_, tombstones) = self else { return Vec::new() };
        let keyed =
            tombstones.all().into_iter().map(|(namespace, room, time_ms)| (RoomKey::new(&namespace, &room), time_ms));
        keyed.map(|(room, time_ms)| (room.slot(), room.as_bytes().clone(), time_ms)).collect()
    }
}

/// How long events must be kept in the store folder that `starling start` has chosen; zero without such a folder or
/// without history. The folder may hold another service's events, so the previous start's `ttl` applies if it is
/// longer. That ends once the application's ports have been compared with those that the folder records.
pub(super) fn claimed_ttl(config: &NodeConfig) -> Duration {
    config.private_store().filter(|_| config.has_history()).map_or(Duration::ZERO, Claim::ttl)
}

/// The room's history, and the messages that a session can have missed.
fn windows(policy: &Policy, room: &RoomKey) -> Vec<Window> {
    let (shown, kept) = (policy.show(room), policy.keep(room));
    // A session of a crashed node can recover until its record expires.
    let absence = policy.recovery_window(room.namespace()).saturating_add(RECORD_TTL);
    vec![Window::new(shown.size as usize, shown.ttl), Window::new(kept.size as usize, kept.ttl.min(absence))]
}
