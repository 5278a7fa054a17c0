//! The oracle for games that live in a worker's memory: what a single process would do with the clients' events.
//!
//! That process has every game, and handles each connection's events once and in order. So a game's events must all reach
//! one worker, until that worker ends.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Ms, Rng};

/// The rules of `workers.route_by`.
pub(super) const RULES: &str = "event:join[0], event:guess[0], emit:made[0], ack:create[0]";
/// The time within which all nodes know that a worker lingers.
const LINGER_NOTICE_TIME: Ms = 500;

/// A client's event.
pub(super) struct Input {
    /// The id of the first event of its connection.
    pub(super) connection: u64,
    /// The game that it names or, without one, that its socket is in.
    pub(super) game: Option<String>,
    pub(super) names_game: bool,
}

#[derive(Default)]
struct Game {
    first_named: Ms,
    /// The worker that has its state.
    worker: Option<usize>,
    /// It has lost its state, so the sockets that were in it may be anywhere.
    has_restarted: bool,
}

#[derive(Default)]
pub(super) struct Games {
    /// By client and ack id.
    inputs: BTreeMap<(usize, u64), Input>,
    handled: BTreeSet<(usize, u64)>,
    games: BTreeMap<String, Game>,
    /// The games whose keys a client knows.
    known: Vec<String>,
    made: u64,
    /// The workers that neither stop nor have crashed, each with the time at which it begins to linger.
    serving: BTreeMap<usize, Option<Ms>>,
    /// A node may be unable to reach the worker of a game.
    may_split: bool,
    problem: Option<String>,
}

/// What the clients and the workers do.
impl Games {
    pub(super) fn send(&mut self, client: usize, id: u64, input: Input, now: Ms) {
        if let Some(game) = input.game.as_ref().filter(|game| !self.games.contains_key(*game)) {
            self.games.insert(game.clone(), Game { first_named: now, ..Game::default() });
            self.publish(game);
        }
        self.inputs.insert((client, id), input);
    }

    /// Creates a game in a worker. Returns its number and its key.
    pub(super) fn make(&mut self, worker: usize) -> (u64, String) {
        self.made += 1;
        self.games.insert(pin(self.made), Game { worker: Some(worker), ..Game::default() });
        (self.made, pin(self.made))
    }

    /// Records that a client has a game's key, and passes it to the others.
    pub(super) fn publish(&mut self, game: &str) {
        self.known.push(game.to_owned());
    }

    /// One of the latest games, or any earlier one.
    pub(super) fn pick(&self, rng: &mut Rng) -> Option<String> {
        let count = if rng.index(2) == 0 { self.known.len().min(2) } else { self.known.len() };
        self.known.iter().rev().nth(rng.index(count.max(1))).cloned()
    }

    /// A key that a worker will make later.
    pub(super) fn guess(&self, rng: &mut Rng) -> String {
        pin(self.made + rng.within(1..4))
    }

    /// Records that a worker handles an event. After a fault, a worker may do so although the socket has left it.
    pub(super) fn handle(&mut self, worker: usize, client: usize, id: u64, may_be_late: bool) {
        if let Err(problem) = self.check_order(client, id, may_be_late).and_then(|()| self.place(worker, client, id)) {
            self.problem.get_or_insert(format!("worker {worker} handles the event {id} of client {client} {problem}"));
        }
    }

    fn check_order(&mut self, client: usize, id: u64, may_be_late: bool) -> Result<(), String> {
        let connection = self.inputs[&(client, id)].connection;
        let is_successor = |later: &&(usize, u64)| later.0 == client && self.inputs[*later].connection == connection;
        match self.handled.range((client, id)..).next().filter(is_successor) {
            Some(&(_, later)) if later == id => return Err("twice".to_owned()),
            Some((_, later)) if !may_be_late => return Err(format!("after {later}")),
            Some(_) | None => {}
        }
        self.handled.insert((client, id));
        Ok(())
    }

    fn place(&mut self, worker: usize, client: usize, id: u64) -> Result<(), String> {
        let Input { game: Some(name), names_game, .. } = &self.inputs[&(client, id)] else { return Ok(()) };
        let game = self.games.get_mut(name).unwrap();
        let has_ended = game.worker.is_some_and(|holder| !self.serving.contains_key(&holder));
        if game.worker == Some(worker) || (!names_game && (game.has_restarted || has_ended || self.may_split)) {
            return Ok(());
        }
        let lingers_since = self.serving.get(&worker).copied().flatten();
        match game.worker {
            Some(holder) if !has_ended && !self.may_split => Err(format!("although worker {holder} has {name}")),
            None if !self.may_split && lingers_since.is_some_and(|at| at + LINGER_NOTICE_TIME < game.first_named) => {
                Err(format!("and gets the new game {name} although it lingers"))
            }
            holder => {
                game.has_restarted |= holder.is_some();
                game.worker = Some(worker);
                Ok(())
            }
        }
    }
}

/// What happens to the workers.
impl Games {
    pub(super) fn set_serving(&mut self, workers: impl Iterator<Item = (usize, Option<Ms>)>) {
        self.serving = workers.collect();
    }

    /// Sets whether a game can be in two workers. Afterwards, the first worker to handle one of its events has it.
    pub(super) fn allow_splits(&mut self, may_split: bool) {
        for game in self.games.values_mut().filter(|_| self.may_split && !may_split) {
            *game = Game { has_restarted: true, ..Game::default() };
        }
        self.may_split = may_split;
    }

    pub(super) fn check(&mut self) -> Result<(), String> {
        self.problem.take().map_or(Ok(()), Err)
    }
}

fn pin(number: u64) -> String {
    format!("pin:{number}")
}
