//! Fault injection: crashes, pauses, drains, partitions, broken links, full lanes, disk faults and clock skew.

use std::time::Duration;

use super::{Event, Ms, Simulation, network::pair};
use crate::slot::HandoverWatch;

/// The maximum clock skew, far below every window that is measured by the wall clock.
const CLOCK_MAX: Ms = 30_000;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    Pause,
    Slow,
    /// One node is partitioned from some or all of the others.
    Partition,
    /// A link breaks and reconnects.
    Break,
    Full,
    /// A one-way partition: one node's messages do not reach another, while the reverse direction works.
    OneWay,
    /// A disk rejects writes for a while.
    Disk,
    /// A disk is slow for a while.
    SlowDisk,
    /// A node's wall clock jumps.
    Clock,
    Drain,
}

/// The fault mix of the `storm` run. A fault that is listed more often is injected more often.
pub(super) const ALL: &[Fault] = &[
    Fault::Crash,
    Fault::Pause,
    Fault::Pause,
    Fault::Slow,
    Fault::Partition,
    Fault::Partition,
    Fault::Break,
    Fault::Break,
    Fault::Full,
    Fault::OneWay,
    Fault::Disk,
    Fault::SlowDisk,
    Fault::Clock,
    Fault::Drain,
];

impl Simulation {
    /// Injects a random fault into a random node, and schedules the next fault.
    pub(super) fn inject_random_fault(&mut self) {
        if self.now >= self.plan.faults_until {
            return;
        }
        let wait = self.plan.fault_every / 2 + self.rng.below(self.plan.fault_every.max(1));
        self.schedule(wait, Event::InjectFault);
        if self.plan.faults.is_empty() {
            return;
        }
        let (fault, at) = (self.pick(self.plan.faults), self.any_node());
        self.inject(fault, at);
    }

    pub(super) fn inject(&mut self, fault: Fault, at: usize) {
        if !self.nodes[at].is_up() {
            return;
        }
        match fault {
            Fault::Crash => {
                let away = match self.rng.below(3) {
                    0 => 100 + self.rng.below(900),
                    _ => 1_000 + self.rng.below(9_000),
                };
                let volume = self.plan.volumes_lost && self.rng.below(3) == 0;
                self.crash(at, away, volume);
            }
            Fault::Pause => {
                let lasts = match self.rng.below(3) {
                    0 => 100 + self.rng.below(900),
                    1 => 1_000 + self.rng.below(4_000),
                    _ => 5_000 + self.rng.below(10_000),
                };
                self.pause(at, lasts);
            }
            Fault::Slow => {
                self.count("slow");
                for step in 0..20 {
                    let (wait, lasts) = (step * 250 + self.rng.below(100), 20 + self.rng.below(180));
                    self.schedule(wait, Event::Stall { at, lasts });
                }
            }
            Fault::Partition => {
                let lasts = 200 + self.rng.below(12_000);
                let all = self.rng.below(2) == 0;
                for other in (0..self.nodes.len()).filter(|other| *other != at) {
                    if all || self.rng.below(2) == 0 {
                        self.partition(at, other, lasts);
                    }
                }
            }
            Fault::Break => {
                let other = self.any_node();
                if other != at {
                    self.count("breaks");
                    self.trace.note(self.now, at, "link breaks", &[other as u64], || format!("to N{other}"));
                    self.break_link(pair(at, other).0, [(0, 500), (0, 500)]);
                }
            }
            Fault::Full => {
                for peer in 0..self.nodes.len() {
                    let (lane, frames) = (u8::try_from(self.rng.below(4)).unwrap(), 1 + self.rng.below(20));
                    self.nodes[at].full.insert((peer, lane), u32::try_from(frames).unwrap());
                }
            }
            Fault::Disk => {
                let lasts = 500 + self.rng.below(4_000);
                self.set_storage(at, false);
                self.schedule(lasts, Event::Storage(at));
            }
            Fault::OneWay => {
                let other = self.any_node();
                let lasts = 200 + self.rng.below(9_000);
                if other != at {
                    self.partition_one_way(at, other, lasts);
                }
            }
            Fault::SlowDisk => self.slow_disk(at),
            Fault::Clock => self.set_clock(at),
            Fault::Drain => {
                let away = 500 + self.rng.below(5_000);
                self.drain(at, away);
            }
        }
    }

    fn slow_disk(&mut self, at: usize) {
        let lasts = 500 + self.rng.below(8_000);
        self.count("slow disks");
        self.trace.note(self.now, at, "disk is slow", &[lasts], || format!("for {lasts} ms"));
        self.nodes[at].store.slow_down(self.now + lasts);
    }

    fn set_clock(&mut self, at: usize) {
        let clock = i64::try_from(self.rng.below(2 * CLOCK_MAX)).unwrap() - i64::try_from(CLOCK_MAX).unwrap();
        self.count("set clocks");
        self.checker.clocks_agree = false;
        self.trace.note(self.now, at, "clock is set", &[], || format!("to {clock} ms from the true time"));
        self.nodes[at].clock = clock;
    }

    /// Sets whether the node's disk accepts writes.
    pub(super) fn set_storage(&mut self, at: usize, ok: bool) {
        self.nodes[at].store.commit(self.now);
        self.nodes[at].store.is_full = !ok;
        if !ok {
            self.count("full disks");
            self.trace.note(self.now, at, "disk is full", &[], String::new);
        }
    }

    /// Kills the process, and restarts it after `away`.
    pub(super) fn crash(&mut self, at: usize, away: Ms, volume_lost: bool) {
        self.exempt_clients(at);
        self.checker.crashes.push(self.now);
        self.stop(at, false, volume_lost);
        if away != Ms::MAX {
            self.schedule(away, Event::Start(at));
        }
    }

    /// Pauses the process for `lasts`.
    pub(super) fn pause(&mut self, at: usize, lasts: Ms) {
        if self.nodes[at].paused.is_some() {
            return;
        }
        self.count("pauses");
        self.exempt(at, lasts);
        self.trace.note(self.now, at, "pauses", &[lasts], || format!("for {lasts} ms"));
        self.nodes[at].paused = Some(self.now + lasts);
        self.detector.paused_since.insert(at, self.now);
        for other in (0..self.nodes.len()).filter(|other| *other != at) {
            self.schedule_idle_timeout(pair(at, other).0, lasts);
        }
        self.schedule(lasts, Event::WakeUp(at));
    }

    /// Pauses the process for `lasts`, which is too short for its peers to detect.
    pub(super) fn stall(&mut self, at: usize, lasts: Ms) {
        if self.nodes[at].is_up() && self.nodes[at].paused.is_none() {
            self.nodes[at].paused = Some(self.now + lasts);
            self.schedule(lasts, Event::WakeUp(at));
        }
    }

    /// Partitions two nodes from each other for `lasts`.
    pub(super) fn partition(&mut self, a: usize, b: usize, lasts: Ms) {
        if self.network.are_partitioned(a, b) {
            return;
        }
        self.count("cuts");
        self.exempt(a, lasts);
        self.block_direction(a, b, lasts);
        self.block_direction(b, a, lasts);
        self.schedule_idle_timeout(pair(a, b).0, lasts);
    }

    /// Drops the traffic in one direction for `lasts`.
    pub(super) fn partition_one_way(&mut self, from: usize, to: usize, lasts: Ms) {
        if !self.network.is_blocked(from, to) {
            self.count("one-way cuts");
            self.exempt(from, lasts);
            self.block_direction(from, to, lasts);
            self.schedule_idle_timeout(pair(from, to).0, lasts);
        }
    }

    fn block_direction(&mut self, from: usize, to: usize, lasts: Ms) {
        self.trace.note(self.now, from, "is partitioned", &[to as u64, lasts], || format!("from N{to} for {lasts} ms"));
        self.network.blocked.insert((from, to), self.now);
        self.schedule(lasts, Event::Reconnect((from, to), self.now));
    }

    pub(super) fn unblock_direction(&mut self, way: (usize, usize), since: Ms) {
        if self.network.blocked.get(&way) == Some(&since) {
            self.network.blocked.remove(&way);
            self.trace.note(self.now, way.0, "reconnects", &[way.1 as u64], || format!("with N{}", way.1));
        }
    }

    /// Starts draining a node. It exits when it holds no slot or the handover stalls for 10 s, and restarts after
    /// `away`.
    pub(super) fn drain(&mut self, at: usize, away: Ms) {
        if self.nodes[at].draining.is_some() || self.nodes[at].paused.is_some() {
            return;
        }
        self.count("drains");
        self.trace.note(self.now, at, "drains", &[], String::new);
        self.nodes[at].draining = Some(self.now);
        if self.nodes.len() > 1 {
            self.deliver_view(at);
        }
        self.schedule(100, Event::Drained { at, since: self.now, away });
        let wait = 500 + self.rng.below(1_500);
        self.schedule(wait, Event::Depart { at, since: self.now });
    }

    /// Moves the clients of a draining node to other nodes.
    pub(super) fn depart(&mut self, at: usize, since: Ms) {
        if self.nodes[at].draining == Some(since) && self.nodes[at].paused.is_none() {
            self.lose_clients(at);
        }
    }

    /// Stops a draining node if its handover has finished or stalled, and otherwise checks again later.
    pub(super) fn drained(&mut self, at: usize, since: Ms, away: Ms) {
        let (now, has_successors) = (self.instant(), self.sees_successors(at));
        let node = &mut self.nodes[at];
        let (Some(slots), true) = (&node.slots, node.draining == Some(since)) else { return };
        let handover = slots.handover();
        let watch = node.handover.get_or_insert_with(|| HandoverWatch::new(Duration::from_secs(10), now));
        let stalled = watch.has_stalled(handover, now);
        let waits = has_successors && !stalled && (handover.held > 0 || self.now < since + 2_500);
        if waits || node.paused.is_some() {
            return self.schedule(100, Event::Drained { at, since, away });
        }
        if has_successors && handover.held > 0 && self.checker.rules.strict {
            self.checker.report(format!("drain: node {at} exits with {handover:?}"));
        }
        self.stop(at, true, false);
        if away != Ms::MAX {
            self.schedule(away, Event::Start(at));
        }
    }

    /// Ends all faults: removes partitions, repairs disks, resumes paused nodes and restarts stopped ones.
    pub(super) fn end_faults(&mut self) {
        self.trace.note(self.now, 0, "all faults end", &[], String::new);
        self.network.blocked.clear();
        // These links carry traffic again, so their idle timeouts must not fire.
        self.agenda.retain(|_, event| !matches!(event, Event::Idle { .. }));
        for at in 0..self.nodes.len() {
            self.nodes[at].full.clear();
            self.set_storage(at, true);
            if self.nodes[at].paused.is_some() {
                self.nodes[at].paused = Some(self.now);
                self.wake(at);
            }
            if at < self.plan.ends_with && !self.nodes[at].is_up() {
                self.start(at);
            }
        }
    }

    /// Exempts the node's clients from the latency check during a fault and for six seconds after it.
    fn exempt(&mut self, at: usize, lasts: Ms) {
        self.exempt_clients(at);
        let until = self.now.saturating_add(lasts).saturating_add(6_000);
        self.nodes[at].exempt_until = self.nodes[at].exempt_until.max(until);
    }
}
