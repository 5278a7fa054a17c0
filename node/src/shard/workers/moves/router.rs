//! Applies the rules of `workers.route_by` to packets. A client's packet waits until the worker of its key has the
//! connection, and a worker's packet until that worker has the keys in it.
//!
//! `shard::key_task` does the waiting. A client's packet stays in its queue meanwhile, and is then examined again.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::socketio::Packet;

use super::key_holder::{KeyHolder, is_named_after};
use crate::{
    config::AdapterMode,
    formats::conn_key::ConnKey,
    logging::log_limit::warn_limited,
    shard::workers::{
        clients::{connections::Owned, key_role::Role},
        host::{Host, KeyJob},
        ordering::operation::{Held, Step},
    },
    worker::{
        command::{Action, Broadcast},
        link::Link,
        packet::Kind,
        route::rules::{Match, Matches, Rules},
    },
};

/// How often a waiting packet is examined. The end of its task releases it at once.
const RETRY: Duration = Duration::from_secs(1);
/// The most keys of one packet that count. A connection can hold twice as many.
const PACKET_KEYS_MAX: usize = 4;

/// A view for routing by packets.
pub(crate) struct Router<'a, G> {
    gateway: &'a mut G,
    now: Instant,
}

/// A client's packets.
impl<'a, G: Host> Router<'a, G> {
    pub(crate) fn new(gateway: &'a mut G, now: Instant) -> Router<'a, G> {
        Router { gateway, now }
    }

    /// Examines a packet before it goes to the connection's worker.
    ///
    /// # Errors
    /// The packet has to wait, at most until this time.
    pub(crate) fn check_input(&mut self, key: ConnKey, packet: &Packet) -> Result<(), Instant> {
        let Some(owned) = self.gateway.workers().connections.get(key) else { return Ok(()) };
        if owned.late_keys().is_some_and(|late| late.is_waiting()) {
            return Err(self.now + RETRY);
        }
        let rules = Rules::of(&self.gateway.env().settings.config);
        match packet {
            Packet::Event { nsp, id, args } => {
                let name = args.event_name().unwrap_or_default();
                let matches = rules.in_event(&name, &args.json);
                let ack = id.and_then(|id| Some((id, rules.for_ack(&name)?)));
                if let Some(found) = self.first_missing(owned, &matches, Role::Event) {
                    return self.search(key, nsp, found);
                }
                self.note_input(key, owned, packet, &matches);
                if let Some((id, rules)) = ack
                    && let Some(owned) = self.gateway.workers_mut().connections.get_mut(key)
                    && !owned.late_keys_mut().expect_ack(nsp, id, rules)
                {
                    warn_limited!(
                        "not reading an ack for keys of workers.route_by: too many events of its client have none"
                    );
                }
            }
            Packet::Connect { nsp, auth: Some(auth) } => {
                let matches = rules.in_auth(auth);
                let has_sockets = self.gateway.clients().get(key).is_some_and(|it| !it.sockets.is_empty());
                let is_outranked = (has_sockets && owned.late_keys().is_some_and(|late| late.has_first_rooms()))
                    || matches.first().is_some_and(|first| owned.route.is_some() && owned.rule < first.rule);
                if let Some(found) =
                    self.first_missing(owned, &matches, if is_outranked { Role::Further } else { Role::Auth })
                {
                    return self.search(key, nsp, found);
                }
                self.note_input(key, owned, packet, &matches);
            }
            Packet::Connect { .. } | Packet::Disconnect { .. } | Packet::Ack { .. } | Packet::ConnectError { .. } => {}
        }
        Ok(())
    }

    fn note_input(&self, key: ConnKey, owned: &Owned, packet: &Packet, matches: &Matches<'_>) {
        let env = self.gateway.env();
        env.context.workers.routing().activity().count(matches);
        if let Some(recorder) = env.context.workers.recorder() {
            recorder.note_input((env.shard, key), owned.link.id(), packet);
            recorder.note_keys((env.shard, key), matches);
        }
    }

    /// The first key that the connection lacks. Only that of the first match has the given role.
    fn first_missing(&self, owned: &Owned, matches: &Matches<'_>, role: Role) -> Option<(Match<'static>, Role)> {
        let roles = std::iter::once(role).chain(std::iter::repeat(Role::Further));
        let is_elsewhere = |key| self.gateway.workers().takes.get(owned.link.id(), key, self.now) == Some(false);
        let is_missing = |(found, role): &(&Match<'_>, Role)| {
            !owned.has_key(found.key) && (*role != Role::Further || !is_elsewhere(found.key))
        };
        let (found, role) = matches.iter().take(PACKET_KEYS_MAX).zip(roles).find(is_missing)?;
        Some((found.clone().into_owned(), role))
    }

    fn search(&mut self, key: ConnKey, namespace: &str, (found, role): (Match<'static>, Role)) -> Result<(), Instant> {
        if self.gateway.env().context.is_admin_ui(namespace) {
            return Ok(());
        }
        let Some(owned) = self.gateway.workers_mut().connections.get_mut(key) else { return Ok(()) };
        if let Some(next) = owned.late_keys_mut().next_move(self.now) {
            self.gateway.env().context.metrics.worker_key_moves_delayed.inc();
            warn_limited!("delaying a client's input: it has named keys of different workers many times in a row");
            return Err(next);
        }
        owned.late_keys_mut().set_waiting(true);
        let link = owned.link.clone();
        self.gateway.spawn_key_job(KeyJob::Named { connection: key, link, found, role });
        Err(self.now + RETRY)
    }

    /// Lets a connection's input go on after [`KeyJob::Named`].
    pub(crate) fn end_wait(&mut self, key: ConnKey) {
        if let Some(owned) = self.gateway.workers_mut().connections.get_mut(key) {
            owned.late_keys_mut().set_waiting(false);
            self.gateway.resume_input(key, self.now);
        }
    }
}

/// A worker's packets. Each method returns the step that must precede the packet, if that has a new key.
impl<G: Host> Router<'_, G> {
    pub(crate) fn check_action(&mut self, link: &Arc<Link>, key: ConnKey, action: &Action) -> Option<Step> {
        let (Action::Write { packet, .. } | Action::Emit { packet, .. }) = action else { return None };
        if let Some(recorder) = self.gateway.env().context.workers.recorder() {
            recorder.note_output((self.gateway.env().shard, key), packet);
        }
        let mut matches = match packet.kind() {
            Kind::Event => Rules::of(&self.gateway.env().settings.config).in_emit(packet.json()),
            Kind::Ack => {
                let owned = self.gateway.workers_mut().connections.get_mut(key)?;
                let rules = owned.take_ack(packet.namespace(), packet.ack_id()?)?;
                Rules::of(&self.gateway.env().settings.config).in_ack(rules, packet.json())
            }
            Kind::Connect | Kind::Disconnect | Kind::ConnectError => return None,
        };
        let env = self.gateway.env();
        env.context.workers.routing().activity().count(&matches);
        if let Some(recorder) = env.context.workers.recorder() {
            recorder.note_keys((env.shard, key), &matches);
        }
        let workers = self.gateway.workers();
        let owned = workers.connections.get(key).filter(|_| !matches.is_empty())?;
        matches.retain(|it| !owned.has_key(it.key) && workers.takes.get(link.id(), it.key, self.now) != Some(false));
        self.take(link, Held::Connection(key), matches)
    }

    pub(crate) fn check_broadcast(&mut self, link: &Arc<Link>, broadcast: &Broadcast) -> Option<Step> {
        let env = self.gateway.env();
        let mut matches = Rules::of(&env.settings.config).in_emit(broadcast.packet.json());
        env.context.workers.routing().activity().count(&matches);
        if let Some(recorder) = env.context.workers.recorder() {
            recorder.note_broadcast(&broadcast.packet, &matches);
        }
        matches.retain(|it| self.gateway.workers().takes.get(link.id(), it.key, self.now).is_none());
        // Every process repeats the broadcasts that reach it through the application's own adapter.
        let adapter = || env.context.application.sharing().report(self.now)?.adapter;
        if matches.is_empty() || adapter().is_some_and(|it| it.mode == AdapterMode::Keep && it.name.is_some()) {
            return None;
        }
        self.take(link, Held::Recipients(Box::new(broadcast.target.clone())), matches)
    }

    fn take(&mut self, link: &Arc<Link>, held: Held, matches: Matches<'_>) -> Option<Step> {
        if matches.is_empty() || !link.takes_clients() {
            return None;
        }
        let taking = Arc::new(());
        let wait = Step::AwaitKeys { held: held.clone(), taking: Arc::downgrade(&taking) };
        let found = matches.into_iter().take(PACKET_KEYS_MAX).map(Match::into_owned).collect();
        self.gateway.spawn_key_job(KeyJob::Made { link: link.clone(), held, found, taking });
        Some(wait)
    }

    /// Gives the keys that a worker has made to its connections that are about to receive them. A broadcast counts only
    /// if it goes to one socket or to the room of such a key, because a lobby also learns of the games of others.
    pub(crate) fn note_made(&mut self, link: &Link, held: &Held, found: &[&Match<'_>]) {
        let is_own = |room: &str| {
            found.iter().any(|it| is_named_after(room, &it.text))
                || self.gateway.clients().connection_of_socket(room).is_some()
        };
        let recipients = match held {
            Held::Connection(key) => vec![*key],
            Held::Recipients(target) if matches!(&target.rooms[..], [room] if is_own(room)) => {
                Vec::from_iter(self.gateway.selector().select(target, link.id()))
            }
            Held::Recipients(_) => return,
        };
        for key in recipients {
            if self.gateway.workers().connections.belongs_to(key, link.id()) {
                KeyHolder::new(self.gateway, key, self.now).add_made(found);
            }
        }
    }
}
