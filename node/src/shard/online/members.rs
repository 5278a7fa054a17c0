//! This shard's members in the presence lists of the buckets: one for each user with a socket here.
//!
//! A member's id is `USER \0 NODE-SHARD`, so the members of one user are adjacent in the list.

use std::collections::hash_map::Entry;

use bytestring::ByteString;
use mesh::{NodeId, room::RoomKey};
use xxhash_rust::xxh3::xxh3_64;

use crate::{formats::maps::HashMap, shard::env::Env};

/// The bucket of a user. All nodes must agree on it.
pub(crate) fn bucket_of(user: &str) -> u8 {
    xxh3_64(user.as_bytes()).to_le_bytes()[0]
}

/// Starts the ids of a user's members.
pub(super) fn prefix(user: &str) -> String {
    format!("{user}\0")
}

/// The user and the node in a member's id.
pub(super) fn parse(id: &str) -> Option<(&str, NodeId)> {
    let (user, place) = id.split_once('\0')?;
    Some((user, NodeId(place.split_once('-')?.0.parse().ok()?)))
}

/// The number of sockets that each user has on this shard, in all namespaces.
#[derive(Default)]
pub(crate) struct Members(HashMap<ByteString, u32>);

impl Members {
    /// Counts a socket. For the user's first, returns the room and the id of the member to add.
    pub(crate) fn add(&mut self, env: &Env, user: &ByteString) -> Option<(RoomKey, ByteString)> {
        let sockets = self.0.entry(user.clone()).or_default();
        *sockets += 1;
        (*sockets == 1).then(|| member(env, user))
    }

    /// Stops counting a socket. For the user's last, returns the room and the id of the member to remove.
    pub(crate) fn remove(&mut self, env: &Env, user: &ByteString) -> Option<(RoomKey, ByteString)> {
        let Entry::Occupied(mut sockets) = self.0.entry(user.clone()) else { return None };
        *sockets.get_mut() -= 1;
        (*sockets.get() == 0).then(|| member(env, &sockets.remove_entry().0))
    }
}

fn member(env: &Env, user: &str) -> (RoomKey, ByteString) {
    let id = format!("{}{}-{}", prefix(user), env.context.node.0, env.shard);
    (RoomKey::of_users(bucket_of(user)), id.as_str().into())
}
