//! The background tasks of worker mode. A node and its simulation both run this list.
//!
//! Invariant: these tasks use the timers of `runtime::time`, which follow the simulated clock.

use std::sync::Arc;

use crate::{
    links::{
        absence,
        emitters::hub,
        machines,
        outdated_values::{self, OutdatedValues},
        pauses,
        presence_use::PresenceUse,
        reach, readiness, removals, retaining,
        vetting::Vetting,
    },
    shard::{
        context::Context,
        workers::{moves::audit, recovery::journals},
    },
    state::{anti_entropy, distance},
};

/// Loads what the node has stored about its application.
pub(super) fn load(context: &Context) {
    anti_entropy::load(context, &Vetting(context));
    anti_entropy::load(context, &PresenceUse(context));
    anti_entropy::load(context, &OutdatedValues(context));
}

/// Runs the tasks. Never returns.
pub(super) async fn run(context: &Arc<Context>) {
    let (vetting, presence_use) = (Vetting(context), PresenceUse(context));
    tokio::join!(
        readiness::watch(context),
        absence::watch(context),
        removals::watch(context),
        retaining::watch(context),
        outdated_values::watch(context),
        pauses::watch(context),
        hub::run(context),
        audit::run(context),
        machines::watch(context),
        reach::watch(context),
        distance::watch(context),
        journals::expire(context),
        anti_entropy::run_anti_entropy(context, &vetting),
        anti_entropy::run_anti_entropy(context, &presence_use),
    );
}
