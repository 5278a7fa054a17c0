//! The events of one bucket, on a virtual clock.

use proptest::prelude::*;

use super::*;
use crate::runtime::clock;

const AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Application {
    link: u64,
    is_down: bool,
    sent: u64,
    /// The events whose handlers run.
    running: Vec<(ByteString, u64, bool)>,
    /// What the handlers have stored, in order.
    log: Vec<(ByteString, bool)>,
}

impl Workers for Application {
    fn is_available(&self) -> bool {
        !self.is_down
    }

    fn send(&mut self, user: &str, online: bool) -> Option<(LinkId, u64)> {
        self.sent += 1;
        self.running.push((user.into(), self.sent, online));
        Some((LinkId(self.link), self.sent))
    }

    fn is_linked(&self, link: LinkId) -> bool {
        link.0 == self.link
    }
}

struct World {
    statuses: Statuses,
    stored: Known,
    connected: HashSet<String>,
    application: Application,
    now: Instant,
}

impl World {
    fn new() -> World {
        let now = clock::now();
        let statuses = Statuses::new(Known::default(), std::iter::empty(), now);
        World {
            statuses,
            stored: Known::default(),
            connected: HashSet::default(),
            application: Application::default(),
            now,
        }
    }

    fn set(&mut self, user: &str, connected: bool) {
        if connected {
            self.connected.insert(user.to_owned());
            self.statuses.note_connected(user);
        } else if self.connected.remove(user) {
            self.statuses.note_left(user, self.now + AFTER);
        }
    }

    fn advance(&mut self) {
        self.statuses.advance(&mut self.application, self.now);
    }

    fn write(&mut self, succeeds: bool) {
        if let Some(record) = self.statuses.begin_write(false).filter(|_| succeeds) {
            record.apply(&mut self.stored);
        }
        self.statuses.end_write(succeeds);
    }

    fn finish(&mut self, at: usize, succeeded: bool) {
        let (user, event, online) = self.application.running.remove(at);
        self.statuses.note_handled(&user, (event, succeeded), self.now + AFTER, self.now);
        self.application.log.extend(succeeded.then_some((user, online)));
    }

    /// Another node takes the bucket over.
    fn fail_over(&mut self) {
        self.statuses = Statuses::new(self.stored.clone(), self.connected.iter().map(String::as_str), self.now + AFTER);
    }

    /// Runs for some seconds without a fault, and returns the events that were handled.
    fn run(&mut self, seconds: u32) -> Vec<String> {
        let before = self.application.log.len();
        for _ in 0..seconds * 4 {
            self.now += Duration::from_millis(250);
            self.advance();
            self.write(true);
            self.advance();
            while !self.application.running.is_empty() {
                self.finish(0, true);
            }
            self.write(true);
        }
        let text = |(user, online): &(ByteString, bool)| format!("{}{user}", if *online { '+' } else { '-' });
        self.application.log[before..].iter().map(text).collect()
    }
}

const NONE: [&str; 0] = [];

#[test]
fn a_user_goes_offline_only_after_the_delay() {
    let mut world = World::new();
    world.set("ann", true);
    assert_eq!(world.run(1), ["+ann"]);
    world.set("ann", false);
    assert_eq!(world.run(9), NONE);
    world.set("ann", true);
    assert_eq!(world.run(30), NONE);
    world.set("ann", false);
    assert_eq!(world.run(9), NONE);
    assert_eq!(world.run(1), ["-ann"]);
    world.run(1);
    assert!(world.stored.is_empty() && world.statuses.unsettled.is_empty());
}

#[test]
fn a_failover_repeats_nothing_and_reports_who_is_gone() {
    let mut world = World::new();
    ["ann", "bob"].into_iter().for_each(|user| world.set(user, true));
    world.run(1);
    world.connected.remove("bob");
    world.fail_over();
    assert_eq!(world.run(9), NONE);
    assert_eq!(world.run(30), ["-bob"]);
}

#[test]
fn no_event_is_sent_before_it_is_recorded() {
    let mut world = World::new();
    world.set("ann", true);
    world.advance();
    world.write(false);
    world.advance();
    assert_eq!(world.application.sent, 0);
    assert_eq!(world.run(1), ["+ann"]);
}

#[test]
fn nothing_is_kept_or_written_for_visitors_while_no_worker_listens() {
    let mut world = World::new();
    world.application.is_down = true;
    world.set("ann", true);
    world.run(1);
    world.set("ann", false);
    world.run(11);
    assert!(world.stored.is_empty() && world.statuses.unsettled.is_empty());
}

#[test]
fn a_failed_handler_runs_again_after_a_pause_that_doubles() {
    let mut world = World::new();
    world.set("ann", true);
    world.advance();
    world.write(true);
    world.advance();
    for seconds in [1, 2, 4, 8, 16, 32, 64, 64] {
        world.finish(0, false);
        for (wait, running) in [(Duration::from_millis(seconds * 1_000 - 1), 0), (Duration::from_millis(1), 1)] {
            world.now += wait;
            world.advance();
            assert_eq!(world.application.running.len(), running);
        }
    }
}

#[test]
fn handlers_that_never_end_do_not_stop_other_users() {
    let mut world = World::new();
    (0..3 * WINDOW).for_each(|user| world.set(&user.to_string(), true));
    world.advance();
    world.write(true);
    for windows in 1..=3 {
        world.advance();
        assert_eq!(world.application.running.len(), windows * WINDOW);
        world.now += SLOW;
    }
}

#[test]
fn the_events_of_another_owner_are_corrected() {
    let mut world = World::new();
    ["ann", "bob"].into_iter().for_each(|user| world.set(user, true));
    world.run(1);
    world.stored.remove("ann");
    world.stored.insert("cyd".into(), Status::Online);
    world.statuses.reconcile(&world.stored, world.now + AFTER);
    assert_eq!(world.run(30), ["+ann", "-cyd"]);
    world.statuses.doubt_all(world.now + AFTER);
    assert_eq!(world.run(30).len(), 2);
}

#[test]
fn visitors_do_not_add_up_while_no_event_completes() {
    let mut world = World::new();
    for user in (0..3 * UNCERTAIN_MAX).map(|number| number.to_string()) {
        world.set(&user, true);
        world.set(&user, false);
    }
    world.set("ann", true);
    world.advance();
    world.now += AFTER;
    world.advance();
    assert!(world.statuses.unsettled.len() <= UNCERTAIN_MAX + 1);
    assert!(world.run(60).contains(&"+ann".to_owned()));
}

#[test]
fn visitors_are_forgotten_while_the_records_cannot_be_read() {
    let mut world = World::new();
    world.set("ann", true);
    world.run(1);
    world.set("bob", true);
    ["ann", "bob"].into_iter().for_each(|user| world.set(user, false));
    world.statuses.forget_visitors(world.now + AFTER);
    assert_eq!(world.statuses.unsettled.keys().collect::<Vec<_>>(), ["ann"]);
}

#[test]
fn a_crashed_nodes_member_does_not_shorten_the_delay_of_a_later_one() {
    let mut world = World::new();
    let crashed_at = world.now;
    world.set("ann", true);
    world.run(9);
    // Her socket on another node closes while the crashed node's member is still listed.
    world.statuses.note_left("ann", world.now + AFTER);
    world.statuses.note_connected("ann");
    world.run(1);
    world.statuses.note_left("ann", crashed_at + AFTER);
    assert_eq!(world.run(8), NONE);
    assert_eq!(world.run(1), ["-ann"]);
}

#[test]
fn changes_of_the_list_during_another_ownership_are_found() {
    let mut world = World::new();
    ["ann", "bob"].into_iter().for_each(|user| world.set(user, true));
    world.run(1);
    world.statuses.relist(["bob", "cyd"].into_iter(), world.now + AFTER);
    assert_eq!(world.run(30), ["+cyd", "-ann"]);
}

proptest! {
    #[test]
    fn the_last_event_of_each_user_is_true(steps in prop::collection::vec((0_u8..10, 0_usize..3, any::<bool>()), 0..200)) {
        let mut world = World::new();
        for (step, number, flag) in steps {
            match step {
                0 | 1 => world.set(&number.to_string(), flag),
                2 | 3 => world.advance(),
                4 => world.write(flag || number > 0),
                5 if number < world.application.running.len() => {
                    world.finish(number, flag || number > 0);
                    // Losing the record of a late handler takes a second fault within one write.
                    world.write(true);
                }
                6 => world.now += Duration::from_secs(4),
                7 => world.fail_over(),
                // The worker is frozen and its handlers end later, or it is killed after its handlers' effects.
                8 => {
                    world.application.link += 1;
                    if flag {
                        let Application { running, log, .. } = &mut world.application;
                        let awaited = running.extract_if(.., |(user, event, _)| {
                            matches!(world.statuses.unsettled.get(user), Some(Unsettled { step: Step::Sent { event: it, .. }, .. }) if it == event)
                        });
                        log.extend(awaited.map(|(user, _, online)| (user, online)));
                    }
                }
                _ => world.application.is_down = flag,
            }
        }
        world.application.is_down = false;
        world.run(90);
        let last: HashMap<_, _> = world.application.log.iter().cloned().collect();
        let online: HashSet<String> = last.iter().filter(|(_, online)| **online).map(|(user, _)| user.to_string()).collect();
        prop_assert_eq!(online, world.connected);
    }
}
