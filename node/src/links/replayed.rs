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

/// Whether an emitter's broadcast is stored, either for a replay or as its room's retained event.
pub(super) fn is_stored(context: &Context, broadcast: &Broadcast) -> bool {
    let settings = context.settings();
    let room = broadcast.target.rooms.first().map_or(EVERYONE.into(), |room| rooms::escape(room));
    let (config, frames) = (&settings.config.replay, broadcast.packet.frames());
    let is_active = |index: usize| context.workers.retained_names().floor(&config.retain[index]).is_some();
    let is_replayed = settings.policy.has_replay(&room) && context.workers.replay_names().selects(config, frames);
    (is_replayed || (settings.policy.has_values(&room) && retained::index_of(config, frames).is_some_and(is_active)))
        && obstacle(context, broadcast).is_none()
}

/// Logs why a command's event is not stored, if `config` names it.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other commands have no event")]
pub(super) fn explain(context: &Context, config: &Replay, command: &Command) {
    let (packet, why): (_, &dyn Fn() -> Option<Unstored>) = match command {
        Command::Broadcast(broadcast) | Command::RemoveValue(broadcast) => {
            (&broadcast.packet, &|| obstacle(context, broadcast))
        }
        // The `except` list does not prevent storing this publish, because it names only the emitting socket and the
        // sockets to which the worker has sent the event itself.
        Command::Publish(publish) if publish.is_for_replay => (&publish.broadcast.packet, &|| {
            obstacle(context, &publish.broadcast).filter(|why| *why != Unstored::Excepted)
        }),
        Command::BroadcastAck { broadcast, .. } => (&broadcast.packet, &|| Some(Unstored::Acks)),
        Command::Connection(_, Action::Write { packet, .. } | Action::Emit { packet, .. }) => {
            (packet, &|| Some(Unstored::OneSocket))
        }
        _ => return,
    };
    let (names, is_removal) = (context.workers.replay_names(), matches!(command, Command::RemoveValue(_)));
    if let Some(index) = replay::index_of(config, packet.frames()).filter(|index| names.is_active(*index)) {
        why().into_iter().for_each(|why| names.explain(&config.events[index], why));
    } else if let Some(index) = retained::index_of(config, packet.frames()) {
        // Warn about an `except` list only if the worker's `RETAIN` frame deletes the retained event. In other frames
        // the list may name just the emitting socket, which is harmless.
        let applies = |why: &Unstored| match why {
            Unstored::OneSocket | Unstored::Local | Unstored::Acks => true,
            Unstored::Excepted => is_removal,
            Unstored::SeveralRooms | Unstored::Volatile => false,
        };
        why().filter(applies).into_iter().for_each(|why| names.explain(&config.retain[index], why));
    }
}

fn obstacle(context: &Context, Broadcast { target, volatile, .. }: &Broadcast) -> Option<Unstored> {
    let obstacles = [
        (target.rooms.len() > 1, Unstored::SeveralRooms),
        (target.rooms.first().is_some_and(|room| context.locate_socket(room).is_some()), Unstored::OneSocket),
        (target.local, Unstored::Local),
        (*volatile, Unstored::Volatile),
        (!target.except.is_empty(), Unstored::Excepted),
    ];
    obstacles.into_iter().find_map(|(applies, why)| applies.then_some(why))
}
