//! Runs a plan in steps of a random length. What one process sends in a step reaches the others in the next.

use std::ops::Range;

use super::{
    backend::Backends,
    checks,
    client::Client,
    faults::Process,
    ledger::Ledger,
    link_checks,
    network::Network,
    plan::{CLIENTS, Incident, Layout, Ms, NODES, Plan, START, Scenario},
    player, rooms,
    worker::Worker,
};
use crate::runtime::{clock, simulated};

const STEP_MAX: Ms = 60;
/// The mean time between two events.
const EVENT_INTERVAL: Ms = 60;
/// The same for the further events of a run with games.
const GAME_INTERVAL: Ms = 100;
/// How long after the end of the traffic everything must be right, and how often that is checked.
const SETTLE_TIME: Ms = 45_000;
const CHECK_INTERVAL: Ms = 300;
/// How long the traffic lasts that follows the repair of all faults.
const CALM_TIME: Ms = 1_000;

pub(super) struct World {
    plan: Plan,
    /// When events are sent.
    traffic: Range<Ms>,
    network: Network,
    /// The first ones take clients, and the others are being replaced.
    workers: Vec<Worker>,
    /// The workers of machines without power. Their links stay open.
    dead_workers: Vec<Worker>,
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
        let (network, workers) = (Network::new(plan.features), plan.features.layout.workers());
        World {
            workers: (0..workers).map(|it| Worker::new(it, it, plan.features, plan.rng.fork(), 0)).collect(),
            dead_workers: Vec::new(),
            started_workers: workers,
            clients: (0..CLIENTS).map(|number| Client::new(number, plan.features, plan.rng.fork())).collect(),
            backends: Backends::default(),
            ledger: Ledger::new(plan.features, network.full_table()),
            network,
            keys_are_exclusive: matches!(plan.scenario, Scenario::Deploys | Scenario::Resets | Scenario::Crashes)
                || plan.features.games,
            traffic: START..plan.end,
            plan,
        }
    }

    /// Returns the trace. Fails with the last `lines` of the trace, and the check that did not hold.
    pub(super) fn run(mut self, lines: usize) -> Result<String, String> {
        self.run_phases().map(|()| self.ledger.trace(usize::MAX)).map_err(|why| {
            format!("{}{:>6} FAILED: {why}; {:?}", self.ledger.trace(lines), self.ledger.now, self.plan.features)
        })
    }

    /// Runs two phases of traffic: one with faults, and one after the faults have ended. The first phase must pass its
    /// checks before the second begins, because new events would help the nodes to detect what they have missed.
    fn run_phases(&mut self) -> Result<(), String> {
        self.settle()?;
        while !self.ledger.faults.is_empty() {
            self.step()?;
        }
        self.ledger.note("every client is a bystander again".to_owned());
        self.ledger.games.allow_splits(false);
        self.keys_are_exclusive |= self.plan.features.games;
        self.traffic = self.ledger.now..self.ledger.now + CALM_TIME;
        self.clients[self.plan.rng.index(CLIENTS)].disconnect(&mut self.ledger);
        self.settle()?;
        link_checks::all_are_repaired(&self.plan, &self.network, &self.workers)?;
        checks::nothing_was_needless(&self.plan, &self.network, &self.ledger)
    }

    fn settle(&mut self) -> Result<(), String> {
        loop {
            let check_at = self.traffic.end.max(self.ledger.now) + CHECK_INTERVAL;
            while self.ledger.now < check_at {
                self.step()?;
            }
            let result = checks::each_key_has_one_worker(&self.workers)
                .and_then(|()| checks::no_claim_is_left(&self.workers))
                .and_then(|()| checks::clients_are_served(&self.plan, &self.clients, &self.ledger));
            if result.is_ok() || self.ledger.now > self.traffic.end + SETTLE_TIME {
                return result;
            }
        }
    }

    fn step(&mut self) -> Result<(), String> {
        let (now, length) = (self.ledger.now, self.plan.rng.within(1..STEP_MAX));
        self.prolong_faults(now)?;
        self.ledger.faults.expire(now);
        while let Some((time, incident)) = self.plan.incidents.pop_if(|(time, _)| time.start <= now) {
            self.ledger.note(format!("{incident:?} until {}", time.end));
            self.apply(incident, time.end);
        }
        for worker in self.workers.iter().filter(|_| self.plan.features.carried) {
            self.ledger.faults.pass_on(Process::Node(worker.place), Process::Worker(worker.number));
        }
        let serving = self.workers.iter().filter(|worker| worker.stop_at.is_none());
        self.ledger.games.set_serving(serving.map(|worker| (worker.number, worker.linger_at)));
        self.workers.iter_mut().for_each(|worker| worker.step(&self.network, &mut self.ledger));
        self.ledger.games.check()?;
        self.workers.retain(|worker| !worker.has_exited());
        self.clients.iter_mut().try_for_each(|client| client.step(&self.network, &mut self.ledger))?;
        self.backends.step(&mut self.ledger)?;
        for room in std::mem::take(&mut self.ledger.jobs) {
            self.backends.publish(self.network.node(0).unwrap(), &room, &mut self.ledger);
        }
        if let Some(node) = self.network.stop_drained(now) {
            self.ledger.faults.insert(Process::Node(node), now);
            self.ledger.note_node_end(node);
            self.end_application(node, now);
        }
        if self.plan.features.causal && self.traffic.contains(&now) {
            let worker = self.plan.rng.index(self.workers.len());
            self.workers[worker].emit(rooms::EVERYONE, &mut self.ledger);
        }
        if self.traffic.contains(&now) && self.plan.rng.within(0..EVENT_INTERVAL) < length {
            self.send_event();
        }
        if self.plan.features.games && self.traffic.contains(&now) && self.plan.rng.within(0..GAME_INTERVAL) < length {
            let room = rooms::any(&mut self.plan.rng, self.plan.features, now);
            self.clients[self.plan.rng.index(CLIENTS)].play(&room, &mut self.ledger);
        }
        self.network.step(now);
        link_checks::faults_are_noticed(&self.plan, &self.network, &self.workers, now)?;
        simulated::advance(length);
        self.ledger.now += length;
        if self.keys_are_exclusive { checks::each_key_has_one_worker(&self.workers) } else { Ok(()) }
    }

    /// A drain lasts until its node stops. After several faults, only `workers.timeout` may end a dead worker's link.
    fn prolong_faults(&mut self, now: Ms) -> Result<(), String> {
        for node in (0..NODES).filter(|node| self.network.is_draining(*node)) {
            self.ledger.faults.insert(Process::Node(node), now);
        }
        for dead in self.dead_workers.iter().filter(|_| self.plan.scenario == Scenario::Mixed) {
            if link_checks::is_linked(&self.network, dead) {
                self.ledger.faults.insert(Process::Worker(dead.number), now);
            }
        }
        let is_endless = now > self.plan.end + SETTLE_TIME && !self.ledger.faults.is_empty();
        if is_endless { Err("a drain or a dead worker's link does not end".to_owned()) } else { Ok(()) }
    }

    fn send_event(&mut self) {
        let World { plan: Plan { rng, features, emitter, .. }, network, workers, backends, ledger, .. } = self;
        let (room, worker) = (rooms::any(rng, *features, ledger.now), rng.index(workers.len()));
        match (rng.index(20), rng.index(CLIENTS), emitter.and_then(|node| network.node(node))) {
            (0, client, _) => self.send_to_socket(client),
            (1..4, ..) => backends.publish(network.node(0).unwrap(), &room, ledger),
            (4..7, _, Some(node)) => backends.emit(node, &room, ledger),
            (7..13, client, _) if features.games => self.clients[client].play(&room, ledger),
            (7..13, client, _) => self.clients[client].chat(&room, ledger.now),
            _ => workers[worker].emit(&room, ledger),
        }
    }

    fn send_to_socket(&mut self, client: usize) {
        if let Some(session) = self.clients[client].session() {
            let socket = self.ledger.socket_of(session).to_owned();
            self.backends.publish(self.network.node(0).unwrap(), &socket, &mut self.ledger);
        }
    }

    fn note_incident(&mut self, incident: Incident, until: Ms) {
        if let Some(node) = incident.node() {
            self.ledger.faults.insert(Process::Node(node), until);
        }
        let is_fault =
            incident.node().is_some() || matches!(incident, Incident::Reset { .. } | Incident::PauseWorker { .. });
        if self.plan.scenario == Scenario::Splits && is_fault {
            self.keys_are_exclusive = false;
            self.ledger.games.allow_splits(true);
        }
    }

    fn apply(&mut self, incident: Incident, until: Ms) {
        self.note_incident(incident, until);
        match incident {
            Incident::Linger { worker } => self.linger(worker, until),
            Incident::EndLingering => self.end_lingering(until),
            Incident::Rush => self.rush(),
            Incident::Deploy { worker } => self.deploy(worker, until),
            Incident::Drop { client } => self.clients[client].disconnect(&mut self.ledger),
            Incident::Leave { client } => self.clients[client].leave(&mut self.ledger),
            Incident::Reset { worker, node: Some(node) } => self.reset(worker, node, until),
            Incident::Reset { worker, node: None } => {
                self.keys_are_exclusive = false;
                (0..NODES).for_each(|node| self.reset(worker, node, until));
            }
            Incident::PauseWorker { worker } => self.pause_worker(worker, until),
            Incident::PauseNode { node, keeps_links } => self.network.pause(node, until, keeps_links),
            Incident::CrashWorker { worker } => drop(self.crash_worker(worker, until)),
            Incident::CrashNode { node } => {
                self.crash_node(node, until);
                self.network.report_exit(node, self.ledger.now);
                self.end_application(node, until);
            }
            Incident::Overflow { node } => {
                self.ledger.faults.insert(Process::Node(node), until);
                self.network.overflow(node, until);
                (0..CLIENTS).for_each(|client| self.send_to_socket(client));
            }
            Incident::Partition { node, worker } => {
                self.network.cut(node, until);
                self.workers[worker].reset(node, until, &mut self.ledger);
            }
            Incident::Drain { node } => {
                self.network.drain(node, self.ledger.now);
                if self.plan.features.layout == Layout::Start {
                    self.deploy(node, self.ledger.now + 500);
                }
            }
            Incident::PowerLoss { node } => {
                self.crash_node(node, until);
                if self.has_worker(node) {
                    let dead = self.crash_worker(node, until);
                    self.dead_workers.push(dead);
                    self.workers[node].paused_until = until;
                }
            }
            Incident::Unplug { node } => {
                for (worker, node) in self.isolate(node, until) {
                    self.workers[worker].reset(node, until, &mut self.ledger);
                    self.workers[worker].drop_backlog_at = Some(self.plan.rng.within(self.ledger.now..until));
                }
            }
            Incident::Stall { node } => drop(self.isolate(node, until)),
            Incident::Freeze { node } => {
                self.network.pause(node, until, false);
                if self.has_worker(node) {
                    self.pause_worker(node, until);
                }
            }
            Incident::BlockUdp { node } => self.network.cut(node, until),
            Incident::StallStreams { node } => {
                self.note_stream_fault(node, until);
                self.network.stall_streams(node, until);
            }
            Incident::DelayPath { from, to } => self.network.delay_path(from, to, until),
            Incident::BreakStreams { node } => {
                self.note_stream_fault(node, until);
                self.network.break_streams(node);
            }
        }
    }

    fn deploy(&mut self, place: usize, until: Ms) {
        let mut old = self.replace(place, until);
        old.stop_at = Some(self.plan.rng.within(self.ledger.now..until));
        self.workers.push(old);
    }

    /// No client may notice this, so it is no fault. The old worker lingers once the new one is ready.
    fn linger(&mut self, place: usize, ready_at: Ms) {
        let mut old = self.start_successor(place);
        old.linger_at = Some(ready_at);
        self.workers.push(old);
    }

    fn end_lingering(&mut self, until: Ms) {
        for worker in self.workers.iter_mut().filter(|worker| worker.linger_at.is_some()) {
            worker.stop_at = Some(self.ledger.now);
            self.ledger.faults.insert(Process::Worker(worker.number), until);
        }
    }

    fn rush(&mut self) {
        for (number, client) in self.clients.iter_mut().enumerate() {
            if let Some(event) = player::rush(number, self.ledger.now) {
                client.send_for_game(&event, &mut self.ledger);
            }
        }
    }

    /// Under `start`, the processes of an application end with their node.
    fn end_application(&mut self, machine: usize, until: Ms) {
        if self.plan.features.layout == Layout::Start {
            for old in self.workers.extract_if(NODES.., |worker| worker.place == machine) {
                self.ledger.note_worker_crash(old.number, old.flushed_at);
            }
            self.crash_worker(machine, until);
        }
    }

    /// With `route_by`, clients depend on the streams, so their fault counts as that of the node.
    fn note_stream_fault(&mut self, node: usize, until: Ms) {
        let process = if self.plan.features.route_by { Process::Node(node) } else { Process::Streams(node) };
        self.ledger.faults.insert(process, until);
    }

    fn has_worker(&self, machine: usize) -> bool {
        machine < self.plan.features.layout.workers()
    }

    fn note_fault(&mut self, worker: usize, until: Ms) {
        self.ledger.faults.insert(Process::Worker(self.workers[worker].number), until);
    }

    fn reset(&mut self, worker: usize, node: usize, until: Ms) {
        self.note_fault(worker, until);
        self.workers[worker].reset(node, until, &mut self.ledger);
    }

    fn pause_worker(&mut self, worker: usize, until: Ms) {
        self.note_fault(worker, until);
        let worker = &mut self.workers[worker];
        worker.paused_until = until;
        self.ledger.note_worker_absence(worker.number, worker.flushed_at);
    }

    fn crash_worker(&mut self, place: usize, until: Ms) -> Worker {
        let crashed = self.replace(place, until);
        self.ledger.note_worker_crash(crashed.number, crashed.flushed_at);
        crashed
    }

    fn crash_node(&mut self, node: usize, until: Ms) {
        self.network.crash(node, until);
        self.ledger.note_node_end(node);
    }

    /// Holds back a machine's traffic with the others. Returns the worker and the node of each link that this concerns.
    fn isolate(&mut self, machine: usize, until: Ms) -> Vec<(usize, usize)> {
        self.network.cut(machine, until);
        let mut links = Vec::new();
        for worker in 0..self.workers.len() {
            let is_inside = self.workers[worker].place == machine;
            if is_inside {
                self.note_fault(worker, until);
            }
            for node in (0..NODES).filter(|node| (*node == machine) != is_inside) {
                self.workers[worker].stall(node, until);
                links.push((worker, node));
            }
        }
        links
    }

    fn replace(&mut self, place: usize, until: Ms) -> Worker {
        self.note_fault(place, until);
        self.start_successor(place)
    }

    /// Starts a worker in the place of another, and returns that.
    fn start_successor(&mut self, place: usize) -> Worker {
        let new = Worker::new(self.started_workers, place, self.plan.features, self.plan.rng.fork(), self.ledger.now);
        self.started_workers += 1;
        std::mem::replace(&mut self.workers[place], new)
    }
}
