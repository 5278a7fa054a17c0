//! Creates a worker's publishers and members, and assigns each its server, room, transport and source address.

use std::rc::Rc;

use super::Worker;
use super::content;
use super::messages::Spec;
use super::peer::{Peer, Route};
use super::receiving::Placement;
use crate::client::{JoinOptions, Script, Transport};
use crate::scenario::behavior::Content;

impl Worker {
    pub(super) fn add_publishers(&mut self) {
        for id in (0..self.spec.publishers).filter(|id| u32::from(*id) % self.spec.workers == self.spec.worker) {
            let (room, target) = (self.spec.room_of_publisher(id), self.spec.target(u32::from(id)));
            let placement = Placement { room, target, slow: false };
            // The test measures delivery to members, so publishers always use WebSocket.
            let route = self.route(placement, Transport::WebSocket);
            let Spec { dialect, namespace, content, payload, binary, .. } = &self.spec;
            let bytes = content::size(*content, *payload);
            let template = dialect.publish_template(namespace, &self.spec.room_name(room), bytes, *binary);
            self.templates.push(if *content == Content::Json { template.unquoted() } else { template });
            self.peers.push(Peer::new(placement, route, self.publisher_script(room)));
        }
        self.own_publishers = self.peers.len();
    }

    /// The script of a publisher to `room`. One that joins requests neither history nor presence.
    pub(super) fn publisher_script(&self, room: u32) -> Rc<Script> {
        let Spec { dialect, namespace, auth, msgpack, publishers_join, .. } = &self.spec;
        let options = JoinOptions { room: &self.spec.room_name(room), history: 0, presence: false };
        let script = match publishers_join {
            true => Script::member(dialect, namespace, &options),
            false => Script::publisher(dialect, namespace),
        };
        Rc::new(script.with_auth(auth).with_msgpack(*msgpack))
    }

    pub(super) fn add_member(&mut self) {
        let own = u32::try_from(self.peers.len() - self.own_publishers).unwrap_or(u32::MAX);
        let index = self.spec.member(own);
        let mut placement = Placement {
            room: self.rooms.of(self.spec.room_position(index)),
            target: self.spec.target(index),
            slow: self.spec.slow.is_some_and(|slow| slow.includes(index)),
        };
        let route = self.route(placement, self.spec.transport.of(index));
        let Spec { dialect, namespace, auth, history, presence, msgpack, .. } = &self.spec;
        let script = self.member_scripts.entry(placement.room).or_insert_with(|| {
            let room = self.spec.room_name(placement.room);
            let options = JoinOptions { room: &room, history: *history, presence: *presence };
            Rc::new(Script::member(dialect, namespace, &options).with_auth(auth).with_msgpack(*msgpack))
        });
        if let Some(users) = &mut self.users {
            users.add(index);
            placement.room = users.room(index);
        }
        if placement.slow {
            self.slow.push(self.peers.len());
        }
        self.peers.push(Peer::new(placement, route, Rc::clone(script)));
    }

    /// The route of the next peer. Source addresses are assigned round-robin.
    fn route(&self, placement: Placement, transport: Transport) -> Route {
        let index = self.peers.len();
        let source = index.checked_rem(self.spec.sources.len()).map(|turn| self.spec.sources[turn]);
        Route { index, target: Rc::clone(&self.endpoints[placement.target]), tls: self.tls.clone(), source, transport }
    }
}
