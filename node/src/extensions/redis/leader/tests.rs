//! Simulates several nodes and a Redis that totally orders all messages. Checks that each message is published once and
//! reaches its room in order.

use proptest::prelude::*;

use super::*;

const STEP: Duration = Duration::from_millis(100);
/// The number of steps that a message takes to reach its room.
const PUBLISH_STEPS: usize = 3;

/// One entry in the order in which Redis delivers to all subscribers.
#[derive(Clone, Debug)]
enum LogEntry {
    Election(ElectionMessage, usize),
    Message(u32),
}

struct Node {
    lead: Election,
    /// The number of entries that the node has read.
    read: usize,
    subscribed: bool,
    /// Messages that this node buffers until the previous leader has finished.
    buffered: VecDeque<u32>,
    /// Published messages that have not reached their room, each with its age in steps.
    open: VecDeque<(u32, usize)>,
    /// Whether the node still has to send `ElectionMessage::Rests`.
    owes_rests: bool,
    /// Whether the node is paused, so that unread entries accumulate.
    paused: bool,
    dead: bool,
}

struct Cluster {
    nodes: Vec<Node>,
    order: Vec<LogEntry>,
    now: Instant,
    /// The messages in the order in which they reached their rooms.
    taken: Vec<u32>,
    messages: u32,
}

impl Cluster {
    #[expect(
        clippy::disallowed_methods,
        reason = "an Instant can only come from the clock; it moves by hand from here"
    )]
    fn new(size: usize) -> Cluster {
        let now = Instant::now();
        let node = |number: usize| {
            let mut lead = Election::new(number.to_string());
            lead.handle_connected(false, now);
            let (buffered, open) = (VecDeque::new(), VecDeque::new());
            Node { lead, read: 0, subscribed: false, buffered, open, owes_rests: false, paused: false, dead: false }
        };
        Cluster { nodes: (0..size).map(node).collect(), order: Vec::new(), now, taken: Vec::new(), messages: 0 }
    }

    /// Runs one step of a node: reads all new entries, then handles timeouts and outputs.
    fn run(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.paused || node.dead {
            return;
        }
        for entry in &self.order[node.read..] {
            match entry {
                LogEntry::Election(message, by) => node.lead.handle_message(*message, &by.to_string(), self.now),
                LogEntry::Message(number) if node.subscribed && node.lead.leads() => node.buffered.push_back(*number),
                LogEntry::Message(_) => {}
            }
        }
        node.lead.handle_timeout(self.now);
        node.read = self.order.len();
        while let Some(output) = node.lead.poll_output() {
            match output {
                Output::Listen => {
                    node.subscribed = true;
                    node.lead.handle_listening(self.now);
                }
                Output::StepDown => (node.subscribed, node.owes_rests) = (false, true),
                Output::Publish(message) => self.order.push(LogEntry::Election(message, at)),
            }
        }
        node.open.iter_mut().for_each(|(_, steps)| *steps += 1);
        while let Some((number, _)) = node.open.pop_front_if(|(_, steps)| *steps > PUBLISH_STEPS) {
            self.taken.push(number);
        }
        if !node.lead.awaits_predecessor() {
            node.open.extend(node.buffered.drain(..).map(|number| (number, 0)));
            if node.open.is_empty() && std::mem::take(&mut node.owes_rests) {
                self.order.push(LogEntry::Election(ElectionMessage::Rests, at));
            }
        }
    }

    /// Runs all nodes until no message is in flight.
    fn settle(&mut self) {
        for _ in 0..10 * PUBLISH_STEPS {
            (0..self.nodes.len()).for_each(|at| self.run(at));
        }
    }

    fn publish(&mut self) {
        self.order.push(LogEntry::Message(self.messages));
        self.messages += 1;
    }

    /// Runs all nodes for `time`, publishing a message before each step.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            for at in 0..self.nodes.len() {
                self.publish();
                self.run(at);
            }
            self.now += STEP;
        }
    }

    fn leaders(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| !self.nodes[*at].dead && self.nodes[*at].lead.leads()).collect()
    }

    /// Counts the messages from `from` on that no node published, and asserts that none was published twice.
    fn missed(&self, from: u32) -> usize {
        let mut taken = self.taken.clone();
        taken.sort_unstable();
        assert!(taken.windows(2).all(|two| two[0] != two[1]), "published twice: {:?}", self.taken);
        (from..self.messages).filter(|number| taken.binary_search(number).is_err()).count()
    }
}

#[test]
fn one_node_leads_and_when_it_leaves_nothing_is_missed() {
    let mut cluster = Cluster::new(3);
    cluster.pass(LEADER_TIMEOUT + 5 * STEP);
    let [first] = cluster.leaders()[..] else { panic!("{:?} lead", cluster.leaders()) };
    let from = cluster.messages;
    cluster.nodes[first].lead.leave(cluster.now);
    cluster.pass(10 * STEP);
    let [second] = cluster.leaders()[..] else { panic!("{:?} lead", cluster.leaders()) };
    assert_ne!(first, second);
    cluster.settle();
    assert_eq!(cluster.missed(from), 0);
    assert!(cluster.taken.is_sorted(), "the messages reached their rooms out of order: {:?}", cluster.taken);
}

#[test]
fn a_killed_leader_causes_a_gap_but_no_duplicates() {
    let mut cluster = Cluster::new(3);
    cluster.pass(LEADER_TIMEOUT + 5 * STEP);
    let first = cluster.leaders()[0];
    cluster.nodes[first].dead = true;
    cluster.pass(LEADER_TIMEOUT + 5 * STEP);
    assert_eq!(cluster.leaders().len(), 1);
    let from = cluster.messages;
    cluster.pass(10 * STEP);
    cluster.settle();
    assert_eq!(cluster.missed(from), 0);
}

#[test]
fn a_third_candidate_whose_claim_arrives_late_takes_over_without_a_gap() {
    let mut cluster = Cluster::new(3);
    cluster.now += LEADER_TIMEOUT;
    // All three claim before any has read another's claim.
    for at in 0..3 {
        cluster.run(at);
        cluster.order.clear();
    }
    cluster.order.push(LogEntry::Election(ElectionMessage::Claims, 1));
    cluster.run(1);
    cluster.order.insert(1, LogEntry::Election(ElectionMessage::Claims, 0));
    let read = cluster.order.len();
    cluster.run(0);
    cluster.order.insert(read, LogEntry::Election(ElectionMessage::Claims, 2));
    cluster.pass(5 * STEP);
    cluster.settle();
    assert_eq!((cluster.leaders(), cluster.missed(0)), (vec![2], 0));
}

#[test]
fn one_of_three_leaders_remains_after_a_partition_although_two_claim_at_once() {
    let mut cluster = Cluster::new(3);
    cluster.now += LEADER_TIMEOUT;
    for at in 0..3 {
        (0..2).for_each(|_| cluster.run(at));
        cluster.order.clear();
        cluster.nodes[at].read = 0;
    }
    assert_eq!(cluster.leaders(), [0, 1, 2]);
    cluster.now += LEADER_TIMEOUT;
    cluster.run(2);
    cluster.run(0);
    let in_flight = cluster.order.split_off(1);
    cluster.run(1);
    cluster.order.extend(in_flight);
    cluster.settle();
    assert_eq!(cluster.leaders(), [0]);
}

#[test]
fn election_messages_round_trip() {
    for message in ElectionMessage::ALL {
        assert_eq!(ElectionMessage::parse(message.as_str()), Some(message));
    }
    assert_eq!(ElectionMessage::parse("follows"), None);
}

proptest! {
    /// Nodes pause, leave and die, and messages arrive, at arbitrary moments.
    #[test]
    fn no_message_is_ever_taken_twice(story in prop::collection::vec((0_usize..4, 0_u8..8), 1..400)) {
        let mut cluster = Cluster::new(4);
        for (at, what) in story {
            match what {
                0 => cluster.nodes[at].paused ^= true,
                1 if cluster.nodes.iter().filter(|node| node.dead).count() < 2 => cluster.nodes[at].dead = true,
                2 => { let now = cluster.now; cluster.nodes[at].lead.leave(now); }
                3 => cluster.now += LEADER_TIMEOUT / 3,
                4 => cluster.now += STEP,
                _ => cluster.run(at),
            }
            cluster.publish();
        }
        cluster.nodes.iter_mut().for_each(|node| node.paused = false);
        cluster.settle();
        cluster.missed(0);
    }
}
