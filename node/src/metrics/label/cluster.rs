//! Label values for cluster members, links and slots.
//!
//! Invariants: every set of values is fixed, and a released value never changes.

use super::Label;

label! {
    /// State of a member of the cluster.
    MemberState as "state" {
        Alive = "alive", "Responds to probes.";
        Suspect = "suspect", "Does not respond, but is not yet declared down.";
        Draining = "draining", "Is shutting down gracefully.";
        Down = "down", "Declared down.";
    }
}

label! {
    /// A state change of another cluster member.
    MemberEvent as "event" {
        Joined = "joined", "A new member joined, or one that was down returned.";
        Suspected = "suspected", "The member stopped responding.";
        Cleared = "cleared", "A suspected member responds again.";
        Draining = "draining", "The member began a graceful shutdown.";
        Down = "down", "The member was declared down, or left.";
    }
}

label! {
    /// This node's role in a slot.
    SlotRole as "role" {
        Owner = "owner", "This node orders the slot's messages.";
        Replica = "replica", "This node is an in-sync replica, with every committed message.";
        Syncing = "syncing", "This node is a replica that is still being backfilled.";
        Witness = "witness", "This node only votes.";
    }
}

label! {
    /// State of a link to another node.
    LinkState as "state" {
        Up = "up", "Carries frames.";
        Connecting = "connecting", "Being dialled.";
        Down = "down", "The peer does not respond.";
    }
}

label! {
    /// Why a connection or message was refused on the mesh port, in the order of `mesh::RefusalReason::ALL`.
    MeshRefusal as "reason" {
        Key = "key", "The peer has no cluster key or a different one, or does not speak the mesh's TLS.";
        Timeout = "timeout", "The TLS handshake or the hello timed out.";
        Crowded = "crowded", "Too many handshakes at once.";
        Version = "version", "A different protocol version, slot count or lane count.";
        Identity = "identity", "The certificate belongs to a different node.";
        Twin = "twin", "A node that was started twice.";
        Malformed = "malformed", "Bytes that are not a valid frame.";
        Gossip = "gossip", "A gossip packet or roster that cannot be read.";
        Question = "question", "A request that cannot be decoded or is too large.";
    }
}

const _: () = assert!(MeshRefusal::ALL.len() == mesh::RefusalReason::ALL.len(), "one label value per reason");

label! {
    /// A lane of a link. A slot uses lane `slot % 4`.
    Lane as "lane" {
        L0 = "0", "Slots 0, 4, 8, …";
        L1 = "1", "Slots 1, 5, 9, …";
        L2 = "2", "Slots 2, 6, 10, …";
        L3 = "3", "Slots 3, 7, 11, …";
    }
}

const _: () = assert!(Lane::ALL.len() == mesh::LANES as usize, "one label value per lane");

label! {
    /// Why another node sent a room's frame to this node.
    Purpose as "purpose" {
        Publish = "publish", "This node owns the room and orders the frame.";
        Keep = "keep", "This node is the room's replica.";
        Show = "show", "This node has members in the room.";
    }
}

label! {
    /// Direction of a frame.
    Direction as "direction" {
        In = "received", "Received by this node.";
        Out = "sent", "Sent by this node.";
    }
}
