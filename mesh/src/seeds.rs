//! Cluster discovery: periodically resolves the `HOST:PORT` seeds and selects the addresses to dial.
//!
//! Invariants:
//! - Neither addresses nor failures are cached, because a headless service changes with every pod.
//! - Seeds are retried quickly while the node misses peers, and slowly but indefinitely afterwards. This merges
//!   clusters that formed separately.
//! - A seed that cannot be resolved does not affect the others.

mod status;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    net::SocketAddr,
    time::{Duration, Instant},
};

pub(crate) use self::status::Resolution;
pub use self::status::SeedStatus;
use crate::{Timings, dns, rng::SplitMix, service::Service};

/// The first retry delay while the node has no link; it doubles up to `Timings::seed_retry`.
const FIRST_RETRY: Duration = Duration::from_millis(500);
/// The maximum number of addresses used per seed name and IP version.
const MAX_ADDRESSES: usize = 256;
/// A rejection counts until this many dials have failed for other reasons, because one may merely have been slow.
const REJECTION_DIALS: u8 = 3;
/// How long DNS may take to add to this machine's entry in the hosts file, if that is the only seed.
const ONLY_SEED_LIMIT: Duration = Duration::from_secs(3);
/// A list of seeds mostly names single machines, whose start a silent name server must not delay.
const LISTED_SEED_LIMIT: Duration = Duration::from_millis(500);

/// The schedule for resolving and dialling seeds. It performs no I/O.
#[derive(Debug)]
pub(crate) struct Seeds {
    names: Vec<String>,
    next: Instant,
    retry: Duration,
    timings: (Duration, Duration),
    rng: SplitMix,
    /// Whether the seed names are being resolved now.
    resolving: bool,
    /// Addresses being dialled.
    dialling: BTreeSet<SocketAddr>,
    /// Addresses known to belong to this node.
    own_addresses: BTreeSet<SocketAddr>,
    /// Addresses at which a peer was linked, for as long as the seeds list them.
    reached: BTreeSet<SocketAddr>,
    /// Addresses at which the TLS handshake has failed, each with the remainder of [`REJECTION_DIALS`].
    rejecting: BTreeMap<SocketAddr, u8>,
    /// Addresses at which the last dial has reached another service.
    foreign: BTreeSet<SocketAddr>,
    /// The result of the last resolution; `None` before the first.
    resolved: Option<Vec<Resolution>>,
}

impl Seeds {
    /// Creates a schedule that is due immediately. `own_addresses` are the known addresses of this node.
    pub(crate) fn new(
        names: Vec<String>,
        timings: &Timings,
        own_addresses: [SocketAddr; 2],
        seed: u64,
        now: Instant,
    ) -> Seeds {
        Seeds {
            names,
            next: now,
            retry: FIRST_RETRY.min(timings.seed_retry),
            timings: (timings.seed_retry, timings.seed_refresh),
            rng: SplitMix::new(seed),
            resolving: false,
            dialling: BTreeSet::new(),
            own_addresses: own_addresses.into(),
            reached: BTreeSet::new(),
            rejecting: BTreeMap::new(),
            foreign: BTreeSet::new(),
            resolved: None,
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.next
    }

    /// The seed names to resolve now, if any. `alone` is set if the node has no link or misses peers.
    pub(crate) fn handle_timeout(&mut self, alone: bool, now: Instant) -> Option<Vec<String>> {
        if now < self.next {
            return None;
        }
        let (most, refresh) = self.timings;
        let delay = if alone { self.retry } else { refresh };
        self.retry = if alone { (self.retry * 2).min(most) } else { FIRST_RETRY.min(most) };
        self.next = now + self.rng.between(delay * 3 / 4, delay * 5 / 4);
        let free = !std::mem::replace(&mut self.resolving, true);
        free.then(|| self.names.clone())
    }

    /// Records the resolved addresses and returns those that should be dialled.
    pub(crate) fn handle_resolved(
        &mut self,
        resolutions: Vec<Resolution>,
        linked: impl Fn(SocketAddr) -> bool,
    ) -> Vec<SocketAddr> {
        self.resolving = false;
        let found: BTreeSet<_> = resolutions.iter().flat_map(|(_, result)| result.iter().flatten()).copied().collect();
        self.reached = found.iter().copied().filter(|addr| self.reached.contains(addr) || linked(*addr)).collect();
        self.resolved = Some(resolutions);
        self.rejecting = std::mem::take(&mut self.rejecting).into_iter().filter(|it| self.may_list(it.0)).collect();
        // An address with a link is not dialled again, so no later dial could end its rejection.
        self.rejecting.retain(|addr, _| !linked(*addr));
        self.foreign.retain(|addr| found.contains(addr) && !linked(*addr));
        let fresh =
            |addr: &SocketAddr| !self.own_addresses.contains(addr) && !self.dialling.contains(addr) && !linked(*addr);
        // A failed lookup must neither end a rejection nor make it permanent.
        let candidates: BTreeSet<_> = found.iter().chain(self.rejecting.keys()).copied().collect();
        let dial: Vec<_> = candidates.into_iter().filter(fresh).collect();
        self.dialling.extend(&dial);
        dial
    }

    /// The result of the last resolution, if there was one.
    pub(crate) fn status(&self) -> Option<SeedStatus> {
        let status = SeedStatus::new(self.resolved.as_ref()?, &self.own_addresses, &self.reached);
        let foreign = self.foreign.iter().copied().collect();
        Some(SeedStatus { rejecting: self.rejecting.keys().copied().collect(), foreign, ..status })
    }

    /// `service` with the addresses of the last resolution, if there was one.
    pub(crate) fn update(&self, service: &Service) -> Option<Service> {
        let listed = self.resolved.as_ref()?.iter().flat_map(|(_, result)| result.iter().flatten());
        Some(service.resolved(listed.copied().collect(), &self.own_addresses))
    }

    /// Records whether a failed dial has reached another service.
    pub(crate) fn set_foreign(&mut self, addr: SocketAddr, is_foreign: bool) {
        if is_foreign && self.may_list(addr) {
            self.foreign.insert(addr);
        } else {
            self.foreign.remove(&addr);
        }
    }

    /// Whether the seeds list `addr`, or might do so because none of them resolves.
    pub(crate) fn may_list(&self, addr: SocketAddr) -> bool {
        let mut listed = self.resolved.iter().flatten().flat_map(|(_, result)| result.iter().flatten()).peekable();
        listed.peek().is_none() || listed.any(|listed| *listed == addr)
    }

    /// Records a failed dial, and whether the node at `addr` has rejected the cluster key.
    pub(crate) fn handle_failed(&mut self, addr: SocketAddr, is_rejected: bool) {
        let left = self.rejecting.remove(&addr).unwrap_or(0).saturating_sub(1);
        let left = if is_rejected { REJECTION_DIALS } else { left };
        if left > 0 && !self.names.is_empty() && self.may_list(addr) {
            self.rejecting.insert(addr, left);
        }
    }

    /// Records that a node of this cluster has replied at `addr`.
    pub(crate) fn handle_reached(&mut self, addr: SocketAddr) {
        self.reached.insert(addr);
        self.rejecting.remove(&addr);
        self.foreign.remove(&addr);
    }

    /// Records that a dial of `addr` has ended, whether or not it is a seed.
    pub(crate) fn handle_dialled(&mut self, addr: SocketAddr) {
        self.dialling.remove(&addr);
    }

    /// Records that `addr` belongs to this node.
    pub(crate) fn handle_own_address(&mut self, addr: SocketAddr) {
        self.own_addresses.insert(addr);
    }

    /// Schedules an early retry, because the node has lost its last link or misses peers.
    pub(crate) fn handle_alone(&mut self, now: Instant) {
        self.next = self.next.min(now + self.retry);
    }
}

/// Resolves each seed.
pub(crate) async fn resolve(seeds: Vec<String>) -> Vec<Resolution> {
    let mut resolutions = Vec::new();
    let limit = if seeds.len() == 1 { ONLY_SEED_LIMIT } else { LISTED_SEED_LIMIT };
    for seed in seeds {
        let result = dns::resolve_seed(&seed, limit).await.map(limit_per_family).map_err(|error| {
            if error.kind() == ErrorKind::InvalidInput {
                tracing::warn!(seed, "a seed is not HOST:PORT");
            }
            error.to_string()
        });
        resolutions.push((seed, result));
    }
    resolutions
}

fn limit_per_family(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let (v4, v6): (Vec<_>, _) = addresses.into_iter().partition(SocketAddr::is_ipv4);
    [v4, v6].into_iter().flat_map(|family| family.into_iter().take(MAX_ADDRESSES)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    fn seeds(now: Instant) -> Seeds {
        Seeds::new(vec!["gw:1".into()], &Timings::default(), [addr(1), addr(1)], 1, now)
    }

    #[test]
    fn seeds_are_tried_quickly_while_alone_and_seldom_afterwards() {
        let timings = Timings::default();
        let mut now = crate::clock::now();
        let mut seeds = seeds(now);
        let mut delays = Vec::new();
        for _ in 0..8 {
            assert!(seeds.handle_timeout(true, now).is_some());
            assert_eq!(seeds.handle_timeout(true, now), None);
            seeds.handle_resolved(Vec::new(), |_| false);
            delays.push(seeds.poll_timeout() - now);
            now = seeds.poll_timeout();
        }
        assert!(delays[0] < Duration::from_secs(1));
        assert!(delays[7] > timings.seed_retry / 2 && delays[7] < timings.seed_retry * 2);
        assert!(seeds.handle_timeout(false, now).is_some());
        assert!(seeds.poll_timeout() - now > timings.seed_refresh / 2);
        seeds.handle_alone(now);
        assert!(seeds.poll_timeout() - now < Duration::from_secs(1));
    }

    #[test]
    fn a_slow_resolution_is_not_started_twice() {
        let now = crate::clock::now();
        let mut seeds = seeds(now);
        assert!(seeds.handle_timeout(true, now).is_some());
        let later = seeds.poll_timeout();
        assert_eq!(seeds.handle_timeout(true, later), None);
        assert!(seeds.poll_timeout() > later);
    }

    #[test]
    fn own_linked_and_pending_addresses_are_not_dialled() {
        let mut seeds = seeds(crate::clock::now());
        let found = || vec![("gw:1".to_owned(), Ok((1..5).map(addr).collect()))];
        assert_eq!(seeds.handle_resolved(found(), |linked| linked == addr(2)), [addr(3), addr(4)]);
        assert_eq!(seeds.handle_resolved(found(), |_| false), [addr(2)]);
        seeds.handle_dialled(addr(3));
        seeds.handle_dialled(addr(4));
        seeds.handle_own_address(addr(4));
        assert_eq!(seeds.handle_resolved(found(), |_| false), [addr(3)]);
    }

    #[test]
    fn a_rejection_ends_when_its_address_has_a_link() {
        let mut seeds = seeds(crate::clock::now());
        seeds.handle_failed(addr(2), true);
        seeds.handle_failed(addr(3), true);
        seeds.handle_resolved(vec![("gw:1".to_owned(), Ok(vec![addr(2), addr(3)]))], |linked| linked == addr(2));
        assert_eq!(seeds.status().unwrap().rejecting, [addr(3)]);
    }

    #[tokio::test]
    async fn ip_addresses_and_localhost_need_no_resolver_and_invalid_seeds_are_skipped() {
        let seeds = ["10.0.0.1:7", "[::1]:8", "localhost:9", "nonsense", "a:b:9", ":9", "x:99999"];
        let found = resolve(seeds.map(str::to_owned).to_vec()).await;
        let found: Vec<_> = found.into_iter().flat_map(|(_, result)| result.unwrap_or_default()).collect();
        let expected = ["10.0.0.1:7", "[::1]:8", "127.0.0.1:9", "[::1]:9"];
        assert_eq!(found, expected.map(|addr| addr.parse().unwrap()));
    }
}
