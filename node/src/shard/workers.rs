//! A shard's part in worker mode, where application processes own the client connections.
//!
//! A worker's sockets and rooms are the gateway's own, so the HTTP API and the fan-out treat them like any others. Each
//! of these modules owns a part of the additional state:
//!
//! | Area | Module | Job |
//! |---|---|---|
//! | Links | `peers` | The workers' links, as this shard has seen them begin and end |
//! | | `interest` | Which rooms may have members here, for the links and the workers |
//! | Admission | `handshakes` | The handshakes that wait for a worker's decision |
//! | | `connections` | Which worker owns each connection |
//! | | `recent_leaves` | The namespaces that clients have just left |
//! | Ordering | `order` | The operations that wait, for all links |
//! | | `scheduler` | Defers only those operations of one link that must wait |
//! | | `sequencer` | Merges the order of a history room with that of each worker |
//! | | `operation` | A command that is scheduled, and what it touches |
//! | Delivery | `selection` | The sockets that a target selects |
//! | | `delivery` | Writes to clients, keeping unicasts and room broadcasts in order |
//! | | `backlogs` | Watches the clients that are far behind, or whose worker waits for them |
//! | | `doubts` | The members of rooms with a gap that may be harmless |
//! | | `newcomers` | The members of rooms whose subscription is not complete |
//! | | `acks` | The acks for a worker's broadcasts |
//! | | `storage`, `subscription` | The requests to the owners of rooms |
//! | Replays | `replay_waits` | The joins that wait for old events, and the live events that wait behind them |
//! | | `value_waits` | The joins that wait for retained events |
//! | | `returns` | Which sockets belong to a client that has reconnected |
//! | Moves | `resume` | The connections that move between workers |
//! | | `claims` | The connections that wait until their worker alone has their key |
//! | Recovery | `recovery` | The sessions that the cluster holds for the workers' sockets |
//!
//! The gateway keeps the parts in a [`state::Workers`]. The following modules act on them, and reach the shard through
//! [`host::Host`]. A module uses only those below it.
//!
//! | Module | Job |
//! |---|---|
//! | `driver` | Receives a worker's commands, and runs them when their order allows |
//! | `executor` | Applies one operation |
//! | `uplink` | Passes a client's packets to its worker |
//! | `handover` | Continues the connections whose key was granted |
//! | `balancer` | Tries connections at a new worker, and moves them there |
//! | `mover` | The steps of a move between workers |
//! | `admit` | Handles a worker's `ADMIT` |
//! | `restorer` | The steps of a recovery. `shard::recovery_task` runs them |
//! | `admission` | Creates the sockets that a worker admits |
//! | `announcer` | Keeps a session from being recovered as it was before a change |
//! | `continuity` | Closes the connections that may have missed events |
//! | `closing` | Ends a connection |
//! | `cancellation` | Ends a recovery |
//! | `identity` | Names the user of a socket |
//! | `membership` | Joins and leaves, with and without history |
//! | `catch_up` | Sends a new member what was published before its subscription |
//! | `replayer` | Sends a new member the old events of `replay.events` |
//! | `retainer` | Sends a new member the newest events of `replay.retain` |
//! | `tracker` | Keeps the session of a connected socket up to date |
//!
//! `journals` has the requests between nodes about the workers' journals, `reporting` those about their reports on
//! sessions, and `audit` those about keys and gaps.
//!
//! Invariant: the operations of one worker take effect for each client in the order in which the worker sent them.

mod acks;
mod admission;
mod admit;
mod announcer;
pub(crate) mod audit;
mod backlogs;
mod balancer;
mod cancellation;
mod catch_up;
mod claims;
pub(crate) mod closing;
pub(crate) mod connections;
pub(crate) mod continuity;
mod delivery;
mod doubts;
pub(crate) mod driver;
mod executor;
mod handover;
pub(crate) mod handshakes;
pub(crate) mod host;
mod identity;
mod interest;
pub(crate) mod join_waits;
pub(crate) mod journals;
pub(crate) mod membership;
pub(crate) mod mover;
mod newcomers;
mod operation;
mod order;
mod peers;
mod recent_leaves;
pub(crate) mod recovery;
mod replayer;
pub(crate) mod reporting;
pub(crate) mod restorer;
mod resume;
pub(crate) mod retainer;
mod returns;
mod scheduler;
mod selection;
mod sequencer;
pub(crate) mod state;
pub(crate) mod storage;
pub(crate) mod subscription;
pub(crate) mod tracker;
pub(crate) mod uplink;
