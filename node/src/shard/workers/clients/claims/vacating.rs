//! The other workers' replies to one request for a key.

use std::collections::BTreeMap;

use crate::worker::{
    VacateId,
    event::Event,
    link::{Link, LinkId},
    route::RouteKey,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reply {
    /// With `may_keep`, the request was a `LOCATE`.
    Pending {
        may_keep: bool,
    },
    /// The worker has a claim for the key that is not granted yet. Its final reply follows.
    Contested,
    Vacated,
}

pub(super) struct Vacating {
    request: VacateId,
    /// The workers that were sent the request.
    replies: BTreeMap<LinkId, Reply>,
    highest: u64,
}

impl Vacating {
    pub(super) fn new(request: VacateId) -> Vacating {
        Vacating { request, replies: BTreeMap::new(), highest: 0 }
    }

    pub(super) fn request(&self) -> VacateId {
        self.request
    }

    /// The highest number of a grant that any of the workers has had.
    pub(super) fn highest(&self) -> u64 {
        self.highest
    }

    /// Sends a worker the request that applies to it now, unless it has had that. Returns whether its reply is pending.
    ///
    /// A `LOCATE` can follow a `VACATE`: a running worker is not ready at a node to which it has only just linked,
    /// but its clients on other nodes stay, so it would never reply to the first request.
    pub(super) fn request_from(&mut self, link: &Link, key: RouteKey, keeps_keys: bool) -> bool {
        match self.replies.get(&link.id()) {
            Some(Reply::Vacated) => return false,
            Some(Reply::Contested) => {}
            Some(Reply::Pending { may_keep }) if *may_keep || !keeps_keys => {}
            Some(Reply::Pending { .. }) | None => {
                let request = if keeps_keys { Event::Locate } else { Event::Vacate };
                link.queue(request(self.request, key));
                self.replies.insert(link.id(), Reply::Pending { may_keep: keeps_keys });
            }
        }
        true
    }

    /// Returns whether all workers have now given up the key.
    pub(super) fn note_vacated(&mut self, link: LinkId, highest: u64) -> bool {
        self.replies.insert(link, Reply::Vacated);
        self.highest = self.highest.max(highest);
        self.replies.values().all(|reply| *reply == Reply::Vacated)
    }

    pub(super) fn note_contested(&mut self, link: LinkId) {
        self.replies.insert(link, Reply::Contested);
    }

    pub(super) fn is_contested_by(&self, link: LinkId) -> bool {
        self.replies.get(&link) == Some(&Reply::Contested)
    }
}
