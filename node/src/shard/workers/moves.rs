//! Moves connections from one worker to another, while their clients stay connected.
//!
//! | Module | Job |
//! |---|---|
//! | `handover` | Lets a waiting connection proceed once its worker owns its routing key (`workers.route_by`) |
//! | `router` | Finds the routing keys in packets, and holds those back |
//! | `key_holder` | Changes a connection's keys, and starts its move to the worker of one |
//! | `balancer` | Runs a new worker's middleware on connections, and then moves them there |
//! | `mover` | The steps of a move |
//! | `key_moves` | The rooms that a move for a key carries, and its failures |
//! | `audit` | The requests by which nodes compare their routing keys, and find the operations that they have missed |

pub(crate) mod audit;
pub(super) mod balancer;
pub(crate) mod handover;
pub(crate) mod key_holder;
pub(super) mod key_moves;
pub(crate) mod mover;
pub(crate) mod router;
