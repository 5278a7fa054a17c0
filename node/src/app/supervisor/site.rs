//! Where and how one execution serves, as its processes have reported it.
//!
//! A process sends one [`Request`] on a control connection of its own, and gets one line in reply.

use std::{
    future::pending,
    net::{IpAddr, Ipv6Addr},
    num::NonZeroU16,
    sync::Arc,
};

use serde::{Deserialize, de::IgnoredAny};
use tokio::sync::watch;

use super::facts::Report;
use crate::{
    net::{dual_stack::Binding, tls_tickets::TicketSettings},
    state::application::{Application, certificates::OwnCertificate},
    trace::cut,
};

/// The most processes whose `loaded` is recorded. Later ones are the jobs of an application that already runs.
const LOADED_MAX: usize = 1_024;
/// The most additional Socket.IO servers that are recorded for the application, and the length at which their paths are
/// truncated.
const FURTHER_MAX: usize = 16;
const PATH_BYTES_MAX: usize = 256;

#[derive(Deserialize)]
pub(super) struct Request {
    pub(super) token: String,
    /// With `listen`: the execution's earlier requests are those of a process that has ended.
    #[serde(default)]
    pub(super) replace: bool,
    /// With `stock`: the start of the process's worker has failed.
    #[serde(default)]
    pub(super) failed: bool,
    #[serde(flatten)]
    pub(super) action: Action,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    /// The application describes one of its servers, and requests the supervisor's decision whether the node listens on
    /// that server's address instead.
    Place(Report),
    /// The node should listen at these addresses in the application's place.
    Listen(Vec<Address>),
    /// The HTTPS server for which the node listens has a new certificate.
    Certificate(Credentials),
    /// Whether the node listens on this port.
    Holds(u16),
    /// The execution no longer needs the node to listen on this port.
    Release(u16),
    /// The process cannot be a worker for this reason, and listens by itself.
    Stock(String),
    /// Whether the process has an open inspector.
    Inspector(bool),
    /// The process with this id has loaded the worker package, whatever its variables are.
    Loaded(u32),
    /// The names of the `STARLING_` variables that the process has, although the supervisor has not passed them.
    Variables(Vec<String>),
    /// The process reports why the application would give wrong results under Starling.
    Objection(String),
    /// The process has an additional Socket.IO server at this path, which Starling does not take over.
    FurtherServer(String),
    /// A child process of a Node.js `cluster` without an adapter requests permission to take clients.
    Admit(IgnoredAny),
}

#[derive(Deserialize)]
pub(super) struct Address {
    host: Option<IpAddr>,
    port: NonZeroU16,
    #[serde(default)]
    ipv6_only: bool,
    #[serde(default, rename = "reuse_port")]
    is_shared: bool,
    /// Present for an HTTPS server.
    tls: Option<Credentials>,
}

/// The chain and the key of an HTTPS server, in PEM. It has a secret, and therefore no `Debug`.
#[derive(Deserialize)]
pub(super) struct Credentials {
    cert: String,
    key: String,
    #[serde(default)]
    tickets: TicketSettings,
}

impl Credentials {
    pub(super) fn parse(&self) -> Result<OwnCertificate, String> {
        OwnCertificate::parse(&self.cert, &self.key, &self.tickets)
    }
}

/// The certificate of the server that has these addresses, if it serves HTTPS.
pub(super) fn certificate_of(addresses: &[Address]) -> Result<Option<OwnCertificate>, String> {
    addresses.iter().find_map(|address| address.tls.as_ref()).map(Credentials::parse).transpose()
}

impl From<Address> for Binding {
    fn from(Address { host, port, ipv6_only, is_shared, .. }: Address) -> Binding {
        Binding { address: (host.unwrap_or(Ipv6Addr::UNSPECIFIED.into()), port.get()).into(), ipv6_only, is_shared }
    }
}

#[derive(Default)]
pub(super) struct Site(watch::Sender<State>);

#[derive(Default)]
struct State {
    bindings: Vec<Binding>,
    certificate: Option<OwnCertificate>,
    stock_because: Option<String>,
    has_failed: bool,
    loaded: Vec<u32>,
    further_servers: Vec<Arc<str>>,
    refusal: Option<String>,
    inspector: Option<Arc<()>>,
}

impl Site {
    /// The addresses that the node holds for this execution, oldest first.
    pub(super) fn bindings(&self) -> Vec<Binding> {
        self.0.borrow().bindings.clone()
    }

    pub(super) fn add_binding(&self, binding: Binding) {
        if !self.bindings().contains(&binding) {
            self.0.send_modify(|state| state.bindings.push(binding));
        }
    }

    pub(super) fn remove_port(&self, port: u16) {
        self.0.send_modify(|state| state.bindings.retain(|binding| binding.address.port() != port));
    }

    pub(super) fn certificate(&self) -> Option<OwnCertificate> {
        self.0.borrow().certificate.clone()
    }

    pub(super) fn set_certificate(&self, certificate: Option<OwnCertificate>) {
        self.0.send_modify(|state| state.certificate = certificate);
    }

    /// Why the execution serves as a stock server.
    pub(super) fn stock_because(&self) -> Option<String> {
        self.0.borrow().stock_because.clone()
    }

    pub(super) fn set_stock(&self, reason: Option<String>) {
        self.0.send_modify(|state| state.stock_because = reason);
    }

    /// Records that a worker's start has failed. The later processes of the execution stay stock servers too.
    pub(super) fn note_failure(&self) {
        self.0.send_modify(|state| state.has_failed = true);
    }

    /// Why the execution serves as a stock server, if the start of a worker has failed.
    pub(super) fn failure(&self) -> Option<String> {
        let state = self.0.borrow();
        state.stock_because.clone().filter(|_| state.has_failed)
    }

    pub(super) fn note_loaded(&self, pid: u32) {
        self.0.send_modify(|state| state.loaded.extend((state.loaded.len() < LOADED_MAX).then_some(pid)));
    }

    /// The processes that have reported that they have the worker package.
    pub(super) fn loaded(&self) -> Vec<u32> {
        self.0.borrow().loaded.clone()
    }

    /// Records in `application` that an additional Socket.IO server runs at `path`, for as long as this run of the
    /// command lasts.
    pub(super) fn note_further_server(&self, application: &Application, path: &str) {
        let path = Arc::from(cut(path, PATH_BYTES_MAX));
        self.0.send_modify(|State { further_servers: all, .. }| {
            if all.len() < FURTHER_MAX && !all.contains(&path) {
                application.add_further_server(&path);
                all.push(path);
            }
        });
    }

    /// Forgets the addresses of an execution that has ended, or that listens there by itself.
    pub(super) fn clear_bindings(&self) {
        self.0.send_modify(|state| state.bindings.clear());
    }

    pub(super) fn set_inspector(&self, inspector: Option<Arc<()>>) {
        self.0.send_modify(|state| state.inspector = inspector);
    }

    pub(super) fn has_inspector(&self) -> bool {
        self.0.borrow().inspector.is_some()
    }

    /// Makes the execution end, as if it had exited. Returns the reply for its process.
    pub(super) fn refuse(&self, reason: String) -> String {
        let reply = format!("refused {reason}\n");
        self.0.send_modify(|state| _ = state.refusal.get_or_insert(reason));
        reply
    }

    /// Completes with the reason when the execution has been refused. Cancel safe.
    pub(super) async fn refused(&self) -> String {
        let mut changes = self.0.subscribe();
        let reason = changes.wait_for(|it| it.refusal.is_some()).await.ok().and_then(|it| it.refusal.clone());
        match reason {
            Some(reason) => reason,
            None => pending().await,
        }
    }
}
