//! The keys of `workers.route_by` that a worker holds.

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
    /// The requests without a reply, each with its kind.
    waiting: Vec<(LinkId, u32, u8)>,
}

#[derive(Default)]
pub(super) struct Keys {
    holds: BTreeMap<String, Hold>,
    highest: u64,
}

impl Keys {
    pub(super) fn granted(&self) -> impl Iterator<Item = &String> {
        self.holds.iter().filter(|(_, hold)| hold.is_granted).map(|(key, _)| key)
    }

    pub(super) fn receive(&mut self, link: LinkId, kind: u8, mut fields: Fields, links: &mut Links) {
        match kind {
            frames::CLAIM => {
                let (conn, key) = (fields.u64(), fields.str());
                let hold = self.holds.entry(key.clone()).or_default();
                hold.claims.insert((link, conn));
                links.send(link, &Frame::new(frames::CLAIMED).u64(conn).str(&key).u8(hold.is_granted.into()));
            }
            frames::GRANT => {
                self.holds.entry(fields.str()).and_modify(|hold| hold.is_granted = true);
                self.highest = self.highest.max(fields.u64());
            }
            _ => {
                let request = fields.u32();
                self.holds.entry(fields.str()).or_default().waiting.push((link, request, kind));
            }
        }
        self.reply(links);
    }

    pub(super) fn release(&mut self, has_ended: impl Fn(&Conn) -> bool, links: &mut Links) {
        self.holds.values_mut().for_each(|hold| hold.claims.retain(|conn| !has_ended(conn)));
        self.reply(links);
    }

    fn reply(&mut self, links: &mut Links) {
        for (link, request, _) in
            self.holds.extract_if(.., |_, hold| hold.claims.is_empty()).flat_map(|it| it.1.waiting)
        {
            links.send(link, &Frame::new(frames::VACATED).u32(request).u64(self.highest));
        }
        for hold in self.holds.values_mut().filter(|hold| hold.is_granted) {
            for (link, request, _) in hold.waiting.extract_if(.., |(.., kind)| *kind == frames::LOCATE) {
                links.send(link, &Frame::new(frames::KEPT).u32(request));
            }
        }
    }
}
