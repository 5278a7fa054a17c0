//! The file descriptors that clients may not use, so that the store, the admin port and reloads keep working.
//!
//! The kernel always assigns the lowest free number, so a socket's number shows how many descriptors are in use.
//!
//! Invariant: sockets that wait for their refusal hold at most a quarter of the reserve, over all shards and however
//! fast clients connect.

/// The most reserved descriptors. Under a low limit, one in `RESERVE_SHARE` is reserved.
const RESERVE_MAX: u64 = 64;
const RESERVE_SHARE: u64 = 8;
/// One in this many reserved descriptors may be used to send a refusal.
const REFUSAL_SHARE: u64 = 4;

/// What to do with an accepted socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Serve,
    /// Send the reason, then close.
    Refuse,
    /// Close before the next socket is accepted.
    Close,
}

/// The highest descriptor numbers of the process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reserve {
    first: u64,
    size: u64,
}

impl Reserve {
    /// The reserve of a process with this limit of open files.
    pub(super) fn of(limit: u64) -> Reserve {
        let size = (limit / RESERVE_SHARE).min(RESERVE_MAX);
        Reserve { first: limit - size, size }
    }

    /// Whether this descriptor is in the last eighth before the reserve, so that idle connections should make room.
    pub(super) fn is_near(self, descriptor: u64) -> bool {
        descriptor >= self.first - self.first / RESERVE_SHARE
    }

    /// Decides on the socket that was accepted with this descriptor number.
    pub(super) fn verdict(self, descriptor: u64) -> Verdict {
        match descriptor.checked_sub(self.first) {
            None => Verdict::Serve,
            Some(used) if used < self.size / REFUSAL_SHARE => Verdict::Refuse,
            Some(_) => Verdict::Close,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_clients_leaves_three_quarters_of_the_reserve() {
        for (limit, served, refused) in [(80, 70, 2), (20_000, 19_936, 16)] {
            let count = |wanted| (0..limit).filter(|number| Reserve::of(limit).verdict(*number) == wanted).count();
            assert_eq!((count(Verdict::Serve), count(Verdict::Refuse)), (served, refused));
        }
    }
}
