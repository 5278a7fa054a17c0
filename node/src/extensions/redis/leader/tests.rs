//! Simulates several nodes and a Redis that totally orders all messages. Checks that each message is published once and
//! reaches its room in order.

use proptest::prelude::*;

use super::*;

const STEP: Duration = Duration::from_millis(100);
/// The number of steps that a message takes to reach its room.
const WAY: usize = 3;

/// One entry in the order in which Redis delivers to all subscribers.
#[derive(Clone, Debug)]
enum Said {
    Word(Word, usize),
    Message(u32),
}

struct Node {
    lead: Lead,
    /// The number of entries that the node has read.
    read: usize,
    hears: bool,
    /// Messages that this node buffers until the previous leader has finished.
    kept: VecDeque<u32>,
    /// Published messages that have not reached their room, each with its age in steps.
    open: VecDeque<(u32, usize)>,
    /// Whether the node still has to send `rests`.
    owes: bool,
    /// Whether the node is paused, so that unread entries accumulate.
    sleeps: bool,
    dead: bool,
}

struct Cluster {
    nodes: Vec<Node>,
    order: Vec<Said>,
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
            let mut lead = Lead::new(number.to_string());
            lead.handle_connected(false, now);
            let (kept, open) = (VecDeque::new(), VecDeque::new());
            Node { lead, read: 0, hears: false, kept, open, owes: false, sleeps: false, dead: false }
        };
        Cluster { nodes: (0..size).map(node).collect(), order: Vec::new(), now, taken: Vec::new(), messages: 0 }
    }

    /// Runs one step of a node: reads all new entries, then handles timeouts and outputs.
    fn run(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.sleeps || node.dead {
            return;
        }
        for said in &self.order[node.read..] {
            match said {
                Said::Word(word, by) => node.lead.handle_word(*word, &by.to_string(), self.now),
                Said::Message(number) if node.hears && node.lead.leads() => node.kept.push_back(*number),
                Said::Message(_) => {}
            }
        }
        node.lead.handle_timeout(self.now);
        node.read = self.order.len();
        while let Some(output) = node.lead.poll_output() {
            match output {
                Output::Listen => {
                    node.hears = true;
                    node.lead.handle_listening(self.now);
                }
                Output::Rest => (node.hears, node.owes) = (false, true),
                Output::Say(word) => self.order.push(Said::Word(word, at)),
            }
        }
        node.open.iter_mut().for_each(|(_, steps)| *steps += 1);
        while let Some((number, _)) = node.open.pop_front_if(|(_, steps)| *steps > WAY) {
            self.taken.push(number);
        }
        if !node.lead.awaits() {
            node.open.extend(node.kept.drain(..).map(|number| (number, 0)));
            if node.open.is_empty() && std::mem::take(&mut node.owes) {
                self.order.push(Said::Word(Word::Rests, at));
            }
        }
    }

    /// Runs all nodes until no message is in flight.
    fn settle(&mut self) {
        for _ in 0..10 * WAY {
            (0..self.nodes.len()).for_each(|at| self.run(at));
        }
    }

    fn publish(&mut self) {
        self.order.push(Said::Message(self.messages));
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

    fn who_leads(&self) -> Vec<usize> {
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
    cluster.pass(PATIENCE + 5 * STEP);
    let [first] = cluster.who_leads()[..] else { panic!("{:?} lead", cluster.who_leads()) };
    let from = cluster.messages;
    cluster.nodes[first].lead.leave(cluster.now);
    cluster.pass(10 * STEP);
    let [second] = cluster.who_leads()[..] else { panic!("{:?} lead", cluster.who_leads()) };
    assert_ne!(first, second);
    cluster.settle();
    assert_eq!(cluster.missed(from), 0);
    assert!(cluster.taken.is_sorted(), "the messages reached their rooms out of order: {:?}", cluster.taken);
}

#[test]
fn after_a_lead_was_killed_there_is_a_gap_and_nothing_comes_twice() {
    let mut cluster = Cluster::new(3);
    cluster.pass(PATIENCE + 5 * STEP);
    let first = cluster.who_leads()[0];
    cluster.nodes[first].dead = true;
    cluster.pass(PATIENCE + 5 * STEP);
    assert_eq!(cluster.who_leads().len(), 1);
    let from = cluster.messages;
    cluster.pass(10 * STEP);
    cluster.settle();
    assert_eq!(cluster.missed(from), 0);
}

#[test]
fn words_are_read_as_they_are_written() {
    for word in Word::ALL {
        assert_eq!(Word::read(word.as_str()), Some(word));
    }
    assert_eq!(Word::read("follows"), None);
}

proptest! {
    /// Nodes pause, leave and die, and messages arrive, at arbitrary moments.
    #[test]
    fn no_message_is_ever_taken_twice(story in prop::collection::vec((0_usize..4, 0_u8..8), 1..400)) {
        let mut cluster = Cluster::new(4);
        for (at, what) in story {
            match what {
                0 => cluster.nodes[at].sleeps ^= true,
                1 if cluster.nodes.iter().filter(|node| node.dead).count() < 2 => cluster.nodes[at].dead = true,
                2 => { let now = cluster.now; cluster.nodes[at].lead.leave(now); }
                3 => cluster.now += PATIENCE / 3,
                4 => cluster.now += STEP,
                _ => cluster.run(at),
            }
            cluster.publish();
        }
        cluster.nodes.iter_mut().for_each(|node| node.sleeps = false);
        cluster.settle();
        cluster.missed(0);
    }
}
