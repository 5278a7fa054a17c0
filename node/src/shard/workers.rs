//! A shard's part in worker mode, where application processes own the client connections.
//!
//! A worker's sockets and rooms are the gateway's own, so the HTTP API and the fan-out treat them like any others. The
//! first three folders own the additional state, which the gateway keeps in a [`state::Workers`]. The later modules act
//! on it, and reach the shard through [`host::Host`]. Each module imports only earlier ones.
//!
//! | Module | Job |
//! |---|---|
//! | `clients/` | Which worker has each client, with its handshake, its move and its session |
//! | `delivery/` | Selects the recipients of an event, and writes to them in order |
//! | `ordering/` | The workers' operations and the joins that must wait, and what they wait for |
//! | `state`, `host` | All of that state, and everything else that worker mode may use of its shard |
//! | `value_writer` | Stores and deletes the rooms' retained events (`replay.retain`) |
//! | `sockets/` | Admission, rooms, late joins and closing |
//! | `recovery/` | Gives a client that has reconnected its session |
//! | `moves/` | Moves connections between workers |
//! | `memberships` | Counts the room memberships, so that a deploy can detect lost rooms |
//! | `admit` | Handles a worker's `ADMIT` |
//! | `uplink` | Passes a client's packets to its worker |
//! | `stored_frames` | Delivers the messages that a history room's owner has sent |
//! | `executor` | Applies one operation of a worker |
//! | `driver` | Receives a worker's commands, and runs them when their order allows |
//!
//! Invariant: the operations of one worker take effect for each client in the order in which the worker sent them.

mod admit;
pub(crate) mod clients;
mod delivery;
pub(crate) mod driver;
mod executor;
pub(crate) mod host;
mod memberships;
pub(crate) mod moves;
pub(crate) mod ordering;
pub(crate) mod recovery;
pub(crate) mod sockets;
pub(crate) mod state;
mod stored_frames;
pub(crate) mod uplink;
pub(crate) mod value_writer;
