//! The label values of the metrics about memory.

use super::Label;

label! {
    /// What a node has evicted to stay within its memory budget.
    Evicted as "kind" {
        Journal = "journal", "Operations that a disconnected session may need.";
        Cache = "cache", "Copies of stored messages, which are then read from the store.";
        History = "history", "The oldest messages of a store in memory.";
        Backlog = "backlog", "Operations that waited for another node.";
        Rooms = "rooms", "The records of quiet rooms with a replay, whose messages remain in the store.";
        Unstored = "unstored", "New events of rooms with a replay, for which the index of a store on disk had no memory.";
    }
}
