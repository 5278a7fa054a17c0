//! Creates a worker's publishers and members, and assigns each its server, room, transport and source address.

use std::rc::Rc;

use super::Worker;
use super::marker;
use super::messages::Spec;
use super::peer::{Peer, Route};
use super::receiving::Placement;
use crate::client::{JoinOptions, Script, Transport};

impl Worker {
    pub(super) fn add_publishers(&mut self) {
        for id in (0..self.spec.publishers).filter(|id| u32::from(*id) % self.spec.workers == self.spec.worker) {
            let (room, target) = (self.spec.room_of_publisher(id), self.spec.target(u32::from(id)));
            let placement = Placement { room, target, slow: false };
            // The test measures delivery to members, so publishers always use WebSocket.
            let route = self.route(placement, Transport::WebSocket);
            let Spec { dialect, namespace, auth, msgpack, .. } = &self.spec;
            let script =
                Script::publisher(&route.target.to_string(), dialect, namespace).with_auth(auth).with_msgpack(*msgpack);
            let (room, bytes) = (self.spec.room_name(placement.room), self.spec.payload.max(marker::LEN));
            self.templates.push(dialect.publish_template(namespace, &room, bytes, self.spec.binary));
            self.peers.push(Peer::new(placement, route, Rc::new(script)));
        }
        self.own_publishers = self.peers.len();
    }

    pub(super) fn add_member(&mut self) {
        let own = u32::try_from(self.peers.len() - self.own_publishers).unwrap_or(u32::MAX);
        let index = self.spec.worker + self.spec.workers * own;
        let placement = Placement {
            room: self.rooms.of(self.spec.rank_on_target(index)),
            target: self.spec.target(index),
            slow: self.spec.slow.is_some_and(|slow| slow.includes(index)),
        };
        let route = self.route(placement, self.spec.transport.of(index));
        let Spec { dialect, namespace, auth, history, presence, msgpack, .. } = &self.spec;
        let script = self.member_scripts.entry((placement.target, placement.room)).or_insert_with(|| {
            let (host, room) = (route.target.to_string(), self.spec.room_name(placement.room));
            let options = JoinOptions { room: &room, history: *history, presence: *presence };
            Rc::new(Script::member(&host, dialect, namespace, &options).with_auth(auth).with_msgpack(*msgpack))
        });
        if placement.slow {
            self.slow.push(self.peers.len());
        }
        self.peers.push(Peer::new(placement, route, Rc::clone(script)));
    }

    /// The route of the next peer. Source addresses are assigned round-robin.
    fn route(&self, placement: Placement, transport: Transport) -> Route {
        let index = self.peers.len();
        let source = index.checked_rem(self.spec.sources.len()).map(|turn| self.spec.sources[turn]);
        Route { index, target: self.spec.targets[placement.target], source, transport }
    }
}
