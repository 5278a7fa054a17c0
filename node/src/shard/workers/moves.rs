//! Moves connections from one worker to another, while their clients stay connected.
//!
//! | Module | Job |
//! |---|---|
//! | `handover` | Lets a waiting connection proceed once its worker owns its routing key (`workers.route_by`) |
//! | `balancer` | Runs a new worker's middleware on connections, and then moves them there |
//! | `mover` | The steps of a move |
//! | `audit` | The requests by which nodes compare their routing keys, and find the operations that they have missed |

pub(crate) mod audit;
pub(super) mod balancer;
pub(super) mod handover;
pub(crate) mod mover;
