//! The clients that are expected to reconnect, because the worker of their routing key has refused their move.
//!
//! A token that has expired or works only once fails in a move. The client's next connection has a new one, but names
//! the key only after a worker has spent that token. So it must reach the key's worker at once.
//!
//! Only the address identifies a client. A mix-up between two clients of one address only selects another worker.

use std::{
    collections::VecDeque,
    net::IpAddr,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// A stock client's first attempts to reconnect fall within this time.
const LIFETIME: Duration = Duration::from_secs(15);
/// Beyond this many clients, the oldest is forgotten.
const CLIENTS_MAX: usize = 1_024;

#[derive(Debug)]
struct Client {
    address: IpAddr,
    worker: String,
    until: Instant,
}

/// Oldest first.
#[derive(Debug, Default)]
pub(crate) struct Expected(Mutex<VecDeque<Client>>);

impl Expected {
    pub(crate) fn insert(&self, address: IpAddr, worker: String, now: Instant) {
        let mut clients = self.0.lock();
        if clients.len() == CLIENTS_MAX {
            clients.pop_front();
        }
        clients.push_back(Client { address, worker, until: now + LIFETIME });
    }

    /// Takes the id of the worker that expects a client with this address.
    pub(crate) fn take(&self, address: IpAddr, now: Instant) -> Option<String> {
        let mut clients = self.0.lock();
        while clients.pop_front_if(|client| client.until <= now).is_some() {}
        let index = clients.iter().position(|client| client.address == address)?;
        clients.remove(index).map(|client| client.worker)
    }
}
