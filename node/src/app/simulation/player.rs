//! What a client sends in a run with games. It does not wait for acks, so its events queue up behind its moves.

use serde_json::{Value, json};

use super::{
    games::Games,
    plan::{CLIENTS, Ms, Rng},
    rooms,
};

/// This client only mistypes keys, and recovers no session. A socket keeps a mistyped key from its maker if it has rooms
/// that may belong to the key, as all rooms of a recovered one may.
pub(super) const GUESSER: usize = CLIENTS - 1;

/// The next event of a client. A message goes to `room`.
pub(super) fn next_event(client: usize, room: &str, games: &Games, rng: &mut Rng, now: Ms) -> Value {
    match rng.index(8) {
        0..3 => json!(["message", room]),
        _ if client == GUESSER => json!(["guess", games.guess(rng)]),
        3 => json!(["create", ""]),
        4 | 5 => json!(["join", games.pick(rng).unwrap_or_else(|| rooms::topic(rng, now))]),
        _ => json!(["join", rooms::topic(rng, now)]),
    }
}

/// The event by which all players join a new game at once.
pub(super) fn rush(client: usize, now: Ms) -> Option<Value> {
    (client != GUESSER).then(|| json!(["join", format!("rush:{now}")]))
}
