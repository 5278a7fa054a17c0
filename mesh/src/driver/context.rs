//! The resources that the driver hands to each of its tasks.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use super::delivery::Delivery;
use crate::{input::Input, shared::Shared};

/// The resources shared by all tasks of a mesh.
pub(super) struct Context<H> {
    pub(super) handler: Arc<Delivery<H>>,
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) tracker: TaskTracker,
    pub(super) shared: Arc<Shared>,
}

impl<H> Clone for Context<H> {
    fn clone(&self) -> Context<H> {
        let (handler, inputs) = (self.handler.clone(), self.inputs.clone());
        Context { handler, inputs, tracker: self.tracker.clone(), shared: self.shared.clone() }
    }
}
