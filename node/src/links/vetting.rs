//! Applies the rules of [`Facts`](crate::worker::profile::Facts) to a node's links, and shares the facts with its peers.
//!
//! Invariant: a worker's profile takes effect before its next frame is handled.

use parking_lot::Mutex;

use super::presence_use::PresenceUse;
use crate::{
    metrics::WorkerLinkEnd,
    shard::context::Context,
    state::{anti_entropy, replicated_set::ReplicatedSet},
    worker::{
        batch::WorkerMessage,
        link::Link,
        profile::{Fact, Profile},
    },
};

/// A view for deciding which workers serve clients.
pub(crate) struct Vetting<'a>(pub(crate) &'a Context);

impl Vetting<'_> {
    /// Accepts the profile of the worker `id` and calls `publish`, which makes it visible to the next call. Otherwise
    /// fails with a message for the worker. [`Vetting::review`] must follow.
    pub(super) fn accept<T>(
        &self,
        id: &str,
        profile: Option<&Profile>,
        publish: impl FnOnce() -> T,
    ) -> Result<T, String> {
        // Two profiles that contradict each other can arrive on two threads.
        static ACCEPTING: Mutex<()> = Mutex::new(());
        let _accepting = ACCEPTING.lock();
        let Some(profile) = profile else { return Ok(publish()) };
        let (facts, path) = (self.0.workers.facts(), &self.0.settings().config.socketio.path.clone());
        facts.check_path(profile, &self.profiles(|link| link.hello().id != id), path)?;
        if facts.learn(profile, path) {
            anti_entropy::persist(self.0, self);
        }
        if profile.has_presence() && self.0.workers.note_presence_use() {
            anti_entropy::persist(self.0, &PresenceUse(self.0));
        }
        Ok(publish())
    }

    /// Decides about every link again, and makes the shards move the connections that are at the wrong worker.
    pub(crate) fn review(&self) {
        // Several threads review, and an older decision must not overwrite a newer one.
        static REVIEWING: Mutex<()> = Mutex::new(());
        let _reviewing = REVIEWING.lock();
        let (facts, path) = (self.0.workers.facts(), &self.0.settings().config.socketio.path.clone());
        let (links, mut leading) = (self.0.workers.links(), self.profiles(|_| true));
        leading.retain(|profile| facts.has_path(profile, path));
        let beside_unknown = links.iter().any(|link| link.is_open() && link.profile().is_none());
        let config = &self.0.settings().config;
        for link in &links {
            // A link of an own process stays one, because it can outlast the process's control connection.
            if link.is_foreign() && !self.0.application.is_foreign(config, &link.hello().id) {
                link.duty().set_foreign(false);
            }
            let Some(profile) = link.profile() else { continue };
            let checked = facts.check_path(&profile, &leading, path);
            let is_eligible = !link.is_foreign() || config.workers.has_keys();
            link.duty().set_serving(checked.is_ok() && is_eligible && facts.serves(&profile, beside_unknown));
            if let Err(why) = checked {
                link.end(WorkerLinkEnd::Malformed, why);
            }
        }
        self.0.send_to_shards(|| WorkerMessage::Reviewed);
    }

    fn profiles(&self, keep: impl Fn(&Link) -> bool) -> Vec<Profile> {
        self.0
            .workers
            .links()
            .iter()
            .filter(|link| link.is_open() && keep(link))
            .filter_map(|it| it.profile())
            .collect()
    }
}

impl ReplicatedSet for Vetting<'_> {
    type Entry = Fact;

    const KIND: &'static str = "application";

    fn merge(&self, facts: Vec<Fact>) -> bool {
        if self.0.workers.facts().extend(facts) {
            self.review();
        }
        true
    }

    fn all(&self) -> Vec<Fact> {
        self.0.workers.facts().all()
    }

    fn is_enabled(&self) -> bool {
        self.0.settings().config.workers.enabled
    }
}
