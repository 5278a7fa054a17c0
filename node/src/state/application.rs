//! What the rest of the node needs to know about the application that it supervises.

pub(crate) mod certificates;
pub(crate) mod early_pages;
pub(crate) mod lingering;
pub(crate) mod ports;
pub(crate) mod repeats;
pub(crate) mod sharing;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;

use self::{
    certificates::OwnCertificates, early_pages::EarlyPages, lingering::Lingering, ports::ApplicationPorts,
    repeats::Repeats, sharing::Sharing,
};
use crate::config::NodeConfig;

#[derive(Default)]
pub(crate) struct Application {
    early_pages: Mutex<Vec<Weak<EarlyPages>>>,
    /// The paths of the application's additional Socket.IO servers, which the node does not take over.
    further_servers: Mutex<Vec<Weak<str>>>,
    ports: ApplicationPorts,
    certificates: OwnCertificates,
    sharing: Sharing,
    repeats: Repeats,
    lingering: Lingering,
    /// The ids of the workers in this node's own processes.
    workers: Mutex<BTreeSet<String>>,
    /// Each other copy stands for a process whose inspector is open.
    inspectors: Arc<()>,
    has_had_worker: AtomicBool,
    wants_admin_port: AtomicBool,
}

impl Application {
    /// The server gets requests for as long as the caller keeps it.
    pub(crate) fn add_early_pages(&self, pages: &Arc<EarlyPages>) {
        let mut all = self.early_pages.lock();
        all.retain(|pages| pages.strong_count() > 0);
        all.push(Arc::downgrade(pages));
    }

    /// The oldest such server, so that one process gets all steps of a setup.
    pub(crate) fn early_pages(&self) -> Option<Arc<EarlyPages>> {
        self.early_pages.lock().iter().find_map(Weak::upgrade)
    }

    /// Records the path of an additional Socket.IO server that the node does not take over. The record lasts until the
    /// caller drops `path`.
    pub(crate) fn add_further_server(&self, path: &Arc<str>) {
        let mut all = self.further_servers.lock();
        all.retain(|path| path.strong_count() > 0);
        all.push(Arc::downgrade(path));
    }

    pub(crate) fn further_servers(&self) -> BTreeSet<String> {
        self.further_servers.lock().iter().filter_map(Weak::upgrade).map(|path| path.to_string()).collect()
    }

    pub(crate) fn has_worker(&self) -> bool {
        !self.workers.lock().is_empty()
    }

    pub(crate) fn add_worker(&self, id: &str) {
        self.workers.lock().insert(id.to_owned());
        self.has_had_worker.store(true, Ordering::Relaxed);
    }

    pub(crate) fn remove_worker(&self, id: &str) {
        self.workers.lock().remove(id);
    }

    pub(crate) fn worker_ids(&self) -> BTreeSet<String> {
        self.workers.lock().clone()
    }

    /// Whether any process has announced a worker since the node started.
    pub(crate) fn has_had_worker(&self) -> bool {
        self.has_had_worker.load(Ordering::Relaxed)
    }

    /// Whether the node keeps its visitors away from this worker, because it is not one of its own processes.
    pub(crate) fn is_foreign(&self, config: &NodeConfig, worker: &str) -> bool {
        config.has_application() && !self.workers.lock().contains(worker)
    }

    /// Records an open inspector, for as long as the caller keeps the result.
    pub(crate) fn open_inspector(&self) -> Arc<()> {
        self.inspectors.clone()
    }

    /// Whether a process that does not respond may be at a breakpoint.
    pub(crate) fn has_inspector(&self) -> bool {
        Arc::strong_count(&self.inspectors) > 1
    }

    /// Records that the application has requested the admin port. Returns whether that is new.
    pub(crate) fn note_wants_admin_port(&self) -> bool {
        !self.wants_admin_port.swap(true, Ordering::Relaxed)
    }

    /// Whether the application's proxy may be sending visitors to the admin port.
    pub(crate) fn wants_admin_port(&self) -> bool {
        self.wants_admin_port.load(Ordering::Relaxed)
    }

    /// Whether a stock server has taken its address back, so that a request which the node still has can never reach it.
    pub(crate) fn bypasses_node(&self, config: &NodeConfig) -> bool {
        self.sharing.is_stock() && self.ports.addresses().is_empty() && !config.has_public_client_port()
    }

    pub(crate) fn lingering(&self) -> &Lingering {
        &self.lingering
    }

    pub(crate) fn repeats(&self) -> &Repeats {
        &self.repeats
    }

    pub(crate) fn ports(&self) -> &ApplicationPorts {
        &self.ports
    }

    pub(crate) fn certificates(&self) -> &OwnCertificates {
        &self.certificates
    }

    pub(crate) fn sharing(&self) -> &Sharing {
        &self.sharing
    }
}
