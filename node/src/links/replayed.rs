//! Applies `[replay]` to the commands of workers and emitters: what is stored, and why the rest is not.

use crate::{
    config::Replay,
    shard::{audience::EVERYONE, context::Context},
    worker::{
        command::{Action, Broadcast, Command},
        replay::{self, Unstored},
        retained, rooms,
    },
};

/// Whether an emitter's broadcast is stored for a replay, or as a value.
pub(super) fn is_stored(context: &Context, broadcast: &Broadcast) -> bool {
    let settings = context.settings();
    let room = broadcast.target.rooms.first().map_or(EVERYONE.into(), |room| rooms::escape(room));
    let (config, frames) = (&settings.config.replay, broadcast.packet.frames());
    let is_active = |index: usize| context.workers.retained_names().floor(&config.retain[index]).is_some();
    let is_replayed = settings.policy.has_replay(&room) && context.workers.replay_names().selects(config, frames);
    (is_replayed || (settings.policy.has_values(&room) && retained::index_of(config, frames).is_some_and(is_active)))
        && obstacle(context, broadcast, 1).is_none()
}

/// Logs why a command's event is not stored, if `config` names it.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands have no event")]
pub(super) fn explain(context: &Context, config: &Replay, command: &Command) {
    let (packet, why): (_, &dyn Fn() -> Option<Unstored>) = match command {
        Command::Broadcast(broadcast) => (&broadcast.packet, &|| obstacle(context, broadcast, 1)),
        // A worker also excepts the sockets that it has served itself.
        Command::Publish(publish) if publish.is_for_replay => {
            (&publish.broadcast.packet, &|| obstacle(context, &publish.broadcast, usize::MAX))
        }
        Command::BroadcastAck { broadcast, .. } => (&broadcast.packet, &|| Some(Unstored::Acks)),
        Command::Connection(_, Action::Write { packet, .. } | Action::Emit { packet, .. }) => {
            (packet, &|| Some(Unstored::OneSocket))
        }
        _ => return,
    };
    let replayed = replay::index_of(config, packet.frames()).map(|index| &config.events[index]);
    if let Some(name) =
        replayed.or_else(|| retained::index_of(config, packet.frames()).map(|index| &config.retain[index]))
        && let Some(why) = why()
    {
        context.workers.replay_names().explain(name, why);
    }
}

fn obstacle(
    context: &Context,
    Broadcast { target, volatile, .. }: &Broadcast,
    excepted_max: usize,
) -> Option<Unstored> {
    let is_socket = |name: &str| context.locate_socket(name).is_some();
    let obstacles = [
        (target.rooms.len() > 1, Unstored::SeveralRooms),
        (target.rooms.first().is_some_and(|room| is_socket(room)), Unstored::OneSocket),
        (target.except.len() > excepted_max || !target.except.iter().all(|name| is_socket(name)), Unstored::Excepted),
        (target.local, Unstored::Local),
        (*volatile, Unstored::Volatile),
    ];
    obstacles.into_iter().find_map(|(applies, why)| applies.then_some(why))
}
