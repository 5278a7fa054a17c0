//! Moves connections from one worker to another, while their clients stay connected.
//!
//! | Module | Job |
//! |---|---|
//! | `handover` | Continues the connections whose key was granted |
//! | `balancer` | Runs a new worker's middleware on connections, and then moves them there |
//! | `mover` | The steps of a move |
//! | `audit` | The requests by which nodes compare their keys and gaps |

pub(crate) mod audit;
pub(super) mod balancer;
pub(super) mod handover;
pub(crate) mod mover;
