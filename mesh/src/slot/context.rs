//! The parts that all of the protocol uses: liveness of the peers, the output queue, flow control and the store.

mod disk;
mod liveness;
mod notices;
mod outputs;
mod pace;
mod stores;

pub(crate) use disk::Disk;
pub(crate) use liveness::HEARD;
pub(crate) use notices::Progress;
pub(crate) use outputs::Effects;
pub(crate) use pace::Pace;
pub(crate) use stores::Stores;
