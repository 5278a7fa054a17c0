//! The keys of `workers.route_by` that a worker has, by the rules of `worker/js/src/session/keys.ts`.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    frames::{self, Fields, Frame},
    worker_link::Links,
    worker_transport::LinkId,
};

/// A connection, by its link and its id there.
pub(super) type Conn = (LinkId, u64);

#[derive(Default)]
struct Hold {
    claims: BTreeSet<Conn>,
    is_granted: bool,
    /// The requests without a final reply, each with its kind.
    waiting: Vec<(LinkId, u32, u8)>,
}

#[derive(Default)]
pub(super) struct Keys {
    holds: BTreeMap<String, Hold>,
    /// The granted keys without a claim.
    idle: BTreeSet<String>,
    highest: u64,
}

impl Keys {
    /// The number of keys, held or idle.
    pub(super) fn len(&self) -> usize {
        self.holds.len() + self.idle.len()
    }

    pub(super) fn open(&self) -> impl Iterator<Item = &String> {
        self.holds.iter().filter(|(_, hold)| hold.is_granted).map(|(key, _)| key)
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = &Conn> {
        self.holds.values().flat_map(|hold| &hold.claims)
    }

    pub(super) fn receive(&mut self, link: LinkId, kind: u8, mut fields: Fields, links: &mut Links) {
        match kind {
            frames::CLAIM => {
                let conn = fields.u64();
                let key = fields.str();
                let hold = self.holds.entry(key.clone()).or_default();
                hold.is_granted |= self.idle.remove(&key);
                hold.claims.insert((link, conn));
                links.send(link, &Frame::new(frames::CLAIMED).u64(conn).str(&key).u8(hold.is_granted.into()));
            }
            frames::UNCLAIM => {
                let conn = (link, fields.u64());
                self.holds.entry(fields.str()).and_modify(|hold| _ = hold.claims.remove(&conn));
            }
            frames::GRANT => {
                self.holds.entry(fields.str()).and_modify(|hold| hold.is_granted = true);
                self.highest = self.highest.max(fields.u64());
            }
            _ => {
                let request = fields.u32();
                self.handle_request(link, request, kind, &fields.str(), links);
            }
        }
        self.reply(links);
    }

    /// Handles a `LOCATE` or a `VACATE`.
    fn handle_request(&mut self, link: LinkId, request: u32, kind: u8, key: &str, links: &mut Links) {
        if let Some(hold) = self.holds.get_mut(key) {
            hold.waiting.push((link, request, kind));
            if kind == frames::LOCATE && !hold.is_granted {
                links.send(link, &Frame::new(frames::CONTESTED).u32(request));
            }
        } else if kind == frames::LOCATE && self.idle.contains(key) {
            links.send(link, &Frame::new(frames::KEPT).u32(request));
        } else {
            self.idle.remove(key);
            links.send(link, &Frame::new(frames::VACATED).u32(request).u64(self.highest));
        }
    }

    pub(super) fn release(&mut self, has_ended: impl Fn(&Conn) -> bool, links: &mut Links) {
        for hold in self.holds.values_mut() {
            hold.claims.retain(|conn| !has_ended(conn));
        }
        self.reply(links);
    }

    fn reply(&mut self, links: &mut Links) {
        for (key, hold) in self.holds.extract_if(.., |_, hold| hold.claims.is_empty()) {
            if hold.is_granted && hold.waiting.is_empty() {
                self.idle.insert(key);
            }
            for (link, request, _) in hold.waiting {
                links.send(link, &Frame::new(frames::VACATED).u32(request).u64(self.highest));
            }
        }
        for hold in self.holds.values_mut().filter(|hold| hold.is_granted) {
            for (link, request, _) in hold.waiting.extract_if(.., |(.., kind)| *kind == frames::LOCATE) {
                links.send(link, &Frame::new(frames::KEPT).u32(request));
            }
        }
    }
}
