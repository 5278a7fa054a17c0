//! The exits of other nodes in unit tests. The simulation reports them, and no connection is opened.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Mutex,
};

use tokio_util::sync::CancellationToken;

/// Has the methods of [`super::exits::Exits`].
#[derive(Default)]
pub(crate) struct Exits(Mutex<BTreeMap<IpAddr, CancellationToken>>);

impl Exits {
    pub(crate) fn of(&self, address: SocketAddr) -> impl Future<Output = ()> + Send + use<> {
        self.0.lock().unwrap().entry(address.ip()).or_default().clone().cancelled_owned()
    }

    /// Completes the waits for the node on this machine.
    pub(crate) fn report(&self, machine: IpAddr) {
        self.0.lock().unwrap().remove(&machine).inspect(CancellationToken::cancel);
    }
}
