//! Runs a plan in steps of a random length. What one process sends in a step reaches the others in the next.

use super::{
    backend::Backends,
    checks,
    client::Client,
    ledger::{Ledger, ROOMS, Source},
    network::Network,
    node,
    plan::{CLIENTS, Incident, Ms, NODES, Plan, START, Scenario, WORKERS},
    worker::Worker,
};
use crate::runtime::{clock, simulated};

const STEP_MAX: Ms = 60;
/// The mean time between two events.
const EVENT_INTERVAL: Ms = 80;
/// How long after the end of the traffic everything must be right, and how often that is checked.
const SETTLE_TIME: Ms = 45_000;
const CHECK_INTERVAL: Ms = 300;

pub(super) struct World {
    plan: Plan,
    network: Network,
    /// The first ones take clients, and the others are being replaced.
    workers: Vec<Worker>,
    started_workers: usize,
    clients: Vec<Client>,
    backends: Backends,
    ledger: Ledger,
    /// Some node has always reached each worker, and no node has been cut off from the others.
    keys_are_exclusive: bool,
}

impl World {
    pub(super) fn new(mut plan: Plan) -> World {
        simulated::begin(plan.rng.next(), clock::now());
        World {
            network: Network::new(node::config(plan.features)),
            workers: (0..WORKERS).map(|number| Worker::new(number, plan.features, plan.rng.fork(), 0)).collect(),
            started_workers: WORKERS,
            clients: (0..CLIENTS).map(|number| Client::new(number, plan.features, plan.rng.fork())).collect(),
            backends: Backends::default(),
            ledger: Ledger::default(),
            keys_are_exclusive: matches!(plan.scenario, Scenario::Deploys | Scenario::Resets | Scenario::Crashes),
            plan,
        }
    }

    /// Returns a hash of the trace. Fails with the last `lines` of the trace, and the check that did not hold.
    pub(super) fn run(mut self, lines: usize) -> Result<u64, String> {
        let result = self.settle().and_then(|()| checks::nothing_was_needless(&self.plan, &self.network, &self.ledger));
        result.map(|()| self.ledger.digest()).map_err(|why| {
            format!("{}{:>6} FAILED: {why}; {:?}", self.ledger.trace(lines), self.ledger.now, self.plan.features)
        })
    }

    fn settle(&mut self) -> Result<(), String> {
        loop {
            let check_at = self.plan.end.max(self.ledger.now) + CHECK_INTERVAL;
            while self.ledger.now < check_at {
                self.step()?;
            }
            let result = checks::each_key_has_one_worker(&self.workers)
                .and_then(|()| checks::clients_are_served(&self.plan, &self.clients, &self.ledger));
            if result.is_ok() || self.ledger.now > self.plan.end + SETTLE_TIME {
                return result;
            }
        }
    }

    fn step(&mut self) -> Result<(), String> {
        let (now, length) = (self.ledger.now, self.plan.rng.within(1..STEP_MAX));
        while let Some((time, incident)) = self.plan.incidents.pop_if(|(time, _)| time.start <= now) {
            self.ledger.note(format!("{incident:?} until {}", time.end));
            self.apply(incident, time.end);
        }
        self.workers.iter_mut().for_each(|worker| worker.step(&self.network, &mut self.ledger));
        self.workers.retain(|worker| !worker.has_exited());
        self.clients.iter_mut().try_for_each(|client| client.step(&self.network, &mut self.ledger))?;
        self.backends.step(&mut self.ledger);
        if (START..self.plan.end).contains(&now) && self.plan.rng.within(0..EVENT_INTERVAL) < length {
            self.send_event();
        }
        self.network.step(now);
        simulated::advance(length);
        self.ledger.now += length;
        if self.keys_are_exclusive { checks::each_key_has_one_worker(&self.workers) } else { Ok(()) }
    }

    fn send_event(&mut self) {
        let World { plan: Plan { rng, .. }, network, workers, backends, ledger, .. } = self;
        let (node, room, worker) = (network.node(0).unwrap(), ROOMS[rng.index(ROOMS.len())], rng.index(workers.len()));
        match (rng.index(16), rng.index(CLIENTS)) {
            (0, client) => self.send_to_socket(client),
            (1..6, _) => backends.publish(node, room, ledger),
            // An emitter's gap closes all clients of a node, which would hide the other gaps if every run had one.
            (6..9, _) if self.plan.has_emitter => backends.emit(node, room, ledger),
            _ => workers[worker].emit(room, ledger),
        }
    }

    fn send_to_socket(&mut self, client: usize) {
        if let Some(session) = self.clients[client].session() {
            let socket = self.ledger.socket_of(session).to_owned();
            self.backends.publish(self.network.node(0).unwrap(), &socket, &mut self.ledger);
        }
    }

    fn apply(&mut self, incident: Incident, until: Ms) {
        match incident {
            Incident::Deploy { worker } => {
                let mut old = self.replace(worker);
                old.stop_at = Some(self.plan.rng.within(self.ledger.now..until));
                self.workers.push(old);
            }
            Incident::Drop { client } => self.clients[client].disconnect(&mut self.ledger),
            Incident::Leave { client } => self.clients[client].leave(&mut self.ledger),
            Incident::Reset { worker, node: Some(node) } => self.workers[worker].reset(node, until, &mut self.ledger),
            Incident::Reset { worker, node: None } => {
                self.keys_are_exclusive = false;
                (0..NODES).for_each(|node| self.workers[worker].reset(node, until, &mut self.ledger));
            }
            Incident::PauseWorker { worker } => self.workers[worker].paused_until = until,
            Incident::PauseNode { node, keeps_links } => self.network.pause(node, until, keeps_links),
            Incident::CrashWorker { worker } => {
                let crashed = self.replace(worker);
                self.ledger.excuse_since(Source::Worker(crashed.number), crashed.flushed_at);
            }
            Incident::CrashNode { node } => self.network.crash(node, until),
            Incident::Overflow { node } => {
                self.network.overflow(node, until);
                (0..CLIENTS).for_each(|client| self.send_to_socket(client));
            }
            Incident::Partition { node, worker } => {
                self.network.cut(node, until);
                self.workers[worker].reset(node, until, &mut self.ledger);
            }
        }
    }

    /// Starts a worker in the place of another, and returns that.
    fn replace(&mut self, place: usize) -> Worker {
        let new = Worker::new(self.started_workers, self.plan.features, self.plan.rng.fork(), self.ledger.now);
        self.started_workers += 1;
        std::mem::replace(&mut self.workers[place], new)
    }
}
