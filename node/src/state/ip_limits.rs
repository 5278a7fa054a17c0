//! Limits per client address: the number and the rate of HTTP connections and sessions, and failed authentications.
//!
//! Invariants:
//! - Every `enter` is paired with a `leave`, by the permit that holds it.
//! - The table is bounded, and evicts only idle addresses. An address that does not fit is not counted rather than
//!   refused; the node-wide limits still apply.
//! - IPv6 clients are grouped by /64, the prefix that a provider assigns to one customer.
//!
//! The requests of an admitted session are not new connections: a polling client may open a socket for each of them. An
//! address with sessions therefore has no rate limit on sockets, and each session raises the number of sockets it may
//! hold.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
    net::IpAddr,
    num::NonZeroU64,
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::{
    config::Limits,
    net::address,
    runtime::rate::{Bucket, Rate},
};

/// The most addresses in the table, at about 100 bytes each.
const ADDRESSES_MAX: usize = 65_536;
/// How often a full table is swept for idle addresses.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// The burst of connections allowed per address, as this many seconds' worth of `limits.per_ip_rate`.
const BURST_SECONDS: u64 = 5;
/// How long an address is barred after too many failed authentications.
const BARRED_FOR: Duration = Duration::from_secs(60);
/// The TCP connections allowed per session: a poll, a POST, an upgrade, and one that is closing.
const SOCKETS_PER_SESSION: usize = 4;
/// After this node forwards a request, it assumes for this long that the client's address has sessions on other nodes.
const FORWARDED_FOR: Duration = Duration::from_secs(60);
/// The most failures that count for one credential. A client that keeps retrying a stale credential is not guessing.
const REPEATS_COUNTED: u8 = 5;
/// The most failed credentials that are remembered. The set is cleared when it is full.
const CREDENTIALS_MAX: usize = 65_536;

/// An address with this many connections is not a single visitor.
pub(super) const MANY_CONNECTIONS: usize = 100;

/// Whether an address with `own` of `all` connections has to yield in a shortage. A private one may be a load balancer.
pub(super) fn dominates(address: IpAddr, own: usize, all: usize) -> bool {
    own >= MANY_CONNECTIONS && own > all / 2 && address::is_public(address)
}

/// The key under which an address is counted: an IPv4 address or an IPv6 /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Client(NonZeroU64);

impl From<IpAddr> for Client {
    fn from(address: IpAddr) -> Client {
        let bits = match address.to_canonical() {
            // No IPv6 /64 begins with 32 one bits, so an IPv4 key cannot collide with an IPv6 key.
            IpAddr::V4(address) => 0xffff_ffff_0000_0000 | u64::from(address.to_bits()),
            IpAddr::V6(address) => (address.to_bits() >> 64) as u64,
        };
        Client(NonZeroU64::new(bits).unwrap_or(NonZeroU64::MIN))
    }
}

/// The resource that is counted for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A TCP connection that has not been upgraded to a WebSocket.
    Socket,
    /// An open request on a connection that is not counted itself. It has the limit of sockets, and no rate.
    Request,
    Session,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Excess {
    /// The address has reached `limits.per_ip`.
    Open,
    /// The address connects faster than `limits.per_ip_rate`.
    Rate,
    /// The address recently exceeded `limits.failed_auth_per_minute`.
    Barred,
}

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    open: usize,
    arrivals: Bucket,
}

#[derive(Debug, Default)]
struct Entry {
    sockets: Account,
    sessions: Account,
    failures: Bucket,
    barred_until: Option<Instant>,
    /// The time until which the address is assumed to have sessions on other nodes.
    forwarded_until: Option<Instant>,
}

impl Entry {
    fn account(&mut self, kind: Kind) -> &mut Account {
        match kind {
            Kind::Socket | Kind::Request => &mut self.sockets,
            Kind::Session => &mut self.sessions,
        }
    }

    /// The number of this address's sessions that may open TCP connections to this node. Sessions on other nodes cannot
    /// be counted, so after a forwarded request the maximum is assumed.
    fn sessions_served(&self, open_max: Option<usize>, now: Instant) -> usize {
        let forwards = self.forwarded_until.is_some_and(|until| until > now);
        self.sessions.open.max(if forwards { open_max.unwrap_or(1) } else { 0 })
    }

    fn is_idle(&self, now: Instant) -> bool {
        let accounts = [self.sockets, self.sessions];
        accounts.iter().all(|account| account.open == 0 && account.arrivals.is_full(now))
            && self.failures.is_full(now)
            && !self.is_barred(now)
    }

    fn is_barred(&self, now: Instant) -> bool {
        self.barred_until.is_some_and(|until| until > now)
    }
}

#[derive(Debug, Default)]
struct Table {
    entries: HashMap<Client, Entry>,
    swept: Option<Instant>,
    /// How often a credential has failed, by the fingerprint of address and credential.
    repeats: HashMap<u64, u8>,
}

/// The counters and rate limiters of all client addresses.
#[derive(Debug)]
pub(crate) struct Addresses {
    bounds: ArcSwap<Bounds>,
    table: Mutex<Table>,
    hasher: RandomState,
}

/// The limits for each address. `None` disables a limit.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    open_max: Option<usize>,
    rate: Option<Rate>,
    failures: Option<Rate>,
}

impl Bounds {
    fn new(limits: &Limits) -> Bounds {
        let per_second = limits.per_ip_rate as u64;
        Bounds {
            open_max: (limits.per_ip > 0).then_some(limits.per_ip),
            rate: Rate::per_second(per_second, per_second * BURST_SECONDS),
            failures: Rate::per_minute(limits.failed_auth_per_minute as u64),
        }
    }
}

impl Addresses {
    pub(crate) fn new(limits: &Limits) -> Addresses {
        Addresses {
            bounds: ArcSwap::from_pointee(Bounds::new(limits)),
            table: Mutex::default(),
            hasher: RandomState::new(),
        }
    }

    /// Applies new limits. Nothing is disconnected, and connections admitted while there was no limit stay uncounted.
    pub(crate) fn set_limits(&self, limits: &Limits) {
        self.bounds.store(Arc::new(Bounds::new(limits)));
    }

    /// Counts one more socket or session of an address. Returns `None` if it was not counted and so needs no `leave`.
    pub(crate) fn enter(&self, address: IpAddr, kind: Kind, now: Instant) -> Result<Option<Client>, Excess> {
        let bounds = **self.bounds.load();
        let may_dominate = kind == Kind::Session && address::is_public(address);
        if !may_dominate && bounds.open_max.is_none() && bounds.rate.is_none() && bounds.failures.is_none() {
            return Ok(None);
        }
        let client = Client::from(address);
        let mut table = self.table.lock();
        if !table.has_room_for(client, now) {
            return Ok(None);
        }
        let entry = table.entries.entry(client).or_default();
        // Only new sessions are barred. An existing polling session may still need new sockets.
        if kind == Kind::Session && entry.is_barred(now) {
            return Err(Excess::Barred);
        }
        let sessions = if kind == Kind::Session { 0 } else { entry.sessions_served(bounds.open_max, now) };
        let account = entry.account(kind);
        let has_rate = sessions == 0 && kind != Kind::Request;
        if has_rate && bounds.rate.is_some_and(|rate| !account.arrivals.take(rate, 1, now)) {
            return Err(Excess::Rate);
        }
        if bounds
            .open_max
            .is_some_and(|max| account.open >= max.saturating_add(sessions.saturating_mul(SOCKETS_PER_SESSION)))
        {
            return Err(Excess::Open);
        }
        account.open += 1;
        Ok(Some(client))
    }

    /// The open sessions of an address. Those of a public one are counted even without a limit.
    pub(super) fn sessions(&self, address: IpAddr) -> usize {
        let table = self.table.lock();
        table.entries.get(&Client::from(address)).map_or(0, |entry| entry.sessions.open)
    }

    /// Records that a request from this address carried a valid id of a session on another node.
    pub(crate) fn note_forwarded(&self, address: IpAddr, now: Instant) {
        let mut table = self.table.lock();
        if let Some(entry) = table.entries.get_mut(&Client::from(address)) {
            entry.forwarded_until = Some(now + FORWARDED_FOR);
        }
    }

    /// A keyed hash that distinguishes credentials without storing them.
    pub(crate) fn fingerprint(&self, credential: impl Hash) -> u64 {
        self.hasher.hash_one(credential)
    }

    /// Records a failed authentication with this credential. Too many failures bar the address.
    pub(crate) fn fail(&self, client: Client, credential: impl Hash, now: Instant) {
        let Some(rate) = self.bounds.load().failures else { return };
        let fingerprint = self.fingerprint((client, credential));
        let mut table = self.table.lock();
        if table.repeats.len() >= CREDENTIALS_MAX {
            table.repeats.clear();
        }
        let repeats = table.repeats.entry(fingerprint).or_default();
        if *repeats >= REPEATS_COUNTED {
            return;
        }
        *repeats += 1;
        if let Some(entry) = table.entries.get_mut(&client)
            && !entry.failures.take(rate, 1, now)
        {
            entry.barred_until = Some(now + BARRED_FOR);
        }
    }

    /// Whether the address is barred. The table is not locked if the limit is disabled.
    pub(crate) fn is_barred(&self, client: Client, now: Instant) -> bool {
        if self.bounds.load().failures.is_none() {
            return false;
        }
        let table = self.table.lock();
        table.entries.get(&client).is_some_and(|entry| entry.is_barred(now))
    }

    /// Releases one socket or session of an address.
    pub(crate) fn leave(&self, client: Client, kind: Kind) {
        let mut table = self.table.lock();
        if let Some(entry) = table.entries.get_mut(&client) {
            let account = entry.account(kind);
            account.open = account.open.saturating_sub(1);
        }
    }
}

impl Table {
    fn has_room_for(&mut self, client: Client, now: Instant) -> bool {
        if self.entries.len() < ADDRESSES_MAX || self.entries.contains_key(&client) {
            return true;
        }
        if self.swept.is_none_or(|swept| now.saturating_duration_since(swept) >= SWEEP_EVERY) {
            self.swept = Some(now);
            self.entries.retain(|_, entry| !entry.is_idle(now));
        }
        self.entries.len() < ADDRESSES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    fn addresses(per_ip: u64, per_second: u64) -> Addresses {
        let bounds = Bounds {
            open_max: usize::try_from(per_ip).ok().filter(|max| *max > 0),
            rate: Rate::per_second(per_second, per_second * BURST_SECONDS),
            failures: None,
        };
        Addresses { bounds: ArcSwap::from_pointee(bounds), table: Mutex::default(), hasher: RandomState::new() }
    }

    #[test]
    fn an_address_whose_clients_fail_too_often_is_barred_for_a_minute_and_no_other() {
        let (addresses, now) = (addresses(0, 0), clock::now());
        addresses.bounds.store(Arc::new(Bounds { open_max: None, rate: None, failures: Rate::per_minute(3) }));
        let enter = |text, at| addresses.enter(ip(text), Kind::Session, at);
        let client = enter("192.0.2.1", now).unwrap().unwrap();
        let fail = |()| {
            addresses.fail(client, "guess", now);
            addresses.is_barred(client, now)
        };
        assert_eq!([(); 4].map(fail), [false, false, false, true]);
        addresses.leave(client, Kind::Session);
        assert_eq!(enter("192.0.2.1", now + Duration::from_secs(59)), Err(Excess::Barred));
        assert!(
            addresses.enter(ip("192.0.2.1"), Kind::Socket, now).is_ok(),
            "an existing polling session can still open sockets"
        );
        assert!(enter("192.0.2.2", now).is_ok() && enter("192.0.2.1", now + Duration::from_secs(60)).is_ok());
    }

    #[test]
    fn retrying_one_stale_credential_bars_no_address_but_guessing_does() {
        let (addresses, now) = (addresses(0, 0), clock::now());
        addresses.bounds.store(Arc::new(Bounds { open_max: None, rate: None, failures: Rate::per_minute(10) }));
        let client = addresses.enter(ip("192.0.2.1"), Kind::Session, now).unwrap().unwrap();
        (0..1_000).for_each(|_| addresses.fail(client, "stale", now));
        assert!(!addresses.is_barred(client, now));
        (0..6).for_each(|guess| addresses.fail(client, guess, now));
        assert!(addresses.is_barred(client, now));
    }

    #[test]
    fn sockets_of_an_address_with_sessions_are_bounded_in_number_but_not_in_rate() {
        for (forwarded, allowed) in [(false, 2 + SOCKETS_PER_SESSION), (true, 2 + 2 * SOCKETS_PER_SESSION)] {
            let (addresses, now, address) = (addresses(2, 1), clock::now(), ip("192.0.2.1"));
            let socket = || addresses.enter(address, Kind::Socket, now);
            addresses.leave(socket().unwrap().unwrap(), Kind::Socket);
            if forwarded {
                addresses.note_forwarded(address, now);
            } else {
                addresses.enter(address, Kind::Session, now).unwrap();
            }
            (0..1_000).for_each(|_| addresses.leave(socket().unwrap().unwrap(), Kind::Socket));
            assert_eq!((0..100).take_while(|_| socket().is_ok()).count(), allowed);
        }
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn open_sessions_are_limited_per_address_until_one_closes() {
        let (addresses, now) = (addresses(2, 0), clock::now());
        let enter = |text, kind| addresses.enter(ip(text), kind, now);
        let first = enter("192.0.2.1", Kind::Session).unwrap().unwrap();
        enter("::ffff:192.0.2.1", Kind::Session).unwrap();
        assert_eq!(enter("192.0.2.1", Kind::Session), Err(Excess::Open));
        assert!(enter("192.0.2.1", Kind::Socket).is_ok() && enter("192.0.2.2", Kind::Session).is_ok());
        addresses.leave(first, Kind::Session);
        assert!(enter("192.0.2.1", Kind::Session).is_ok());
    }

    #[test]
    fn the_addresses_of_one_ipv6_network_are_one_client() {
        let (addresses, now) = (addresses(1, 0), clock::now());
        addresses.enter(ip("2001:db8:1:2::1"), Kind::Session, now).unwrap();
        assert_eq!(addresses.enter(ip("2001:db8:1:2:ffff::9"), Kind::Session, now), Err(Excess::Open));
        assert!(addresses.enter(ip("2001:db8:1:3::1"), Kind::Session, now).is_ok());
    }

    #[test]
    fn the_rate_limit_also_counts_closed_connections() {
        let (addresses, now) = (addresses(0, 2), clock::now());
        for _ in 0..10 {
            let client = addresses.enter(ip("192.0.2.1"), Kind::Socket, now).unwrap().unwrap();
            addresses.leave(client, Kind::Socket);
        }
        assert_eq!(addresses.enter(ip("192.0.2.1"), Kind::Socket, now), Err(Excess::Rate));
        assert!(addresses.enter(ip("192.0.2.1"), Kind::Socket, now + Duration::from_millis(500)).is_ok());
    }

    #[test]
    fn a_full_table_counts_no_new_address_until_idle_ones_are_evicted() {
        let (addresses, now) = (addresses(1, 1), clock::now());
        let address = |n: usize| IpAddr::from(u32::try_from(n).unwrap().to_be_bytes());
        let holder = addresses.enter(address(0), Kind::Session, now).unwrap();
        assert!(holder.is_some());
        for n in 1..ADDRESSES_MAX {
            let client = addresses.enter(address(n), Kind::Socket, now).unwrap().unwrap();
            addresses.leave(client, Kind::Socket);
        }
        assert_eq!(addresses.enter(address(ADDRESSES_MAX), Kind::Socket, now), Ok(None));
        let later = now + Duration::from_secs(10);
        assert!(addresses.enter(address(ADDRESSES_MAX), Kind::Socket, later).unwrap().is_some());
        assert_eq!(addresses.table.lock().entries.len(), 2);
        assert_eq!(addresses.enter(address(0), Kind::Session, later), Err(Excess::Open));
    }

    #[test]
    fn without_limits_a_private_address_is_not_counted() {
        assert_eq!(addresses(0, 0).enter(ip("10.0.0.1"), Kind::Session, clock::now()), Ok(None));
    }
}
