//! The state of the term model: each node's memory and every message sent. It is compact so that tens of millions of
//! states fit in memory.
//!
//! Invariants:
//! - A sent message stays in flight forever. The fields of [`Term`] represent the messages, and a receiver may read
//!   them late, twice, out of order or never. Every search therefore covers loss, delay, duplication and partitions.
//! - Only the sender of a message writes its field, and only a receiver reads it.
//! - A crash erases the node's memory ([`Node`]) but not the messages that it sent.

/// The maximum number of nodes.
pub(crate) const NODES: u8 = 4;
/// The maximum number of messages; each occurs at most once in a log.
pub(crate) const MESSAGES: usize = 3;
/// The maximum number of terms ever proposed.
pub(crate) const TERMS: usize = 7;
/// Marks an absent term, vote or missing range.
pub(crate) const NONE: u8 = u8::MAX;

/// One incarnation of a node. Roles and votes belong to incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) node: u8,
    pub(crate) generation: u8,
}

/// Index of the owner in a replica set.
pub(crate) const OWNER: usize = 0;
/// Index of the replica, which must hold a frame before it is committed.
pub(crate) const REPLICA: usize = 1;
/// Index of the witness, which only votes.
pub(crate) const WITNESS: usize = 2;

/// The owner, replica and witness of a term.
pub(crate) type ReplicaSet = [Option<Member>; 3];

/// A log entry: the message and the term in which it was appended. Its offset is its index in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) message: u8,
    pub(crate) term: u8,
}

/// A slot's log, starting at its first frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Log {
    frames: [Frame; MESSAGES],
    len: u8,
}

impl Log {
    pub(crate) fn frames(&self) -> &[Frame] {
        &self.frames[..usize::from(self.len)]
    }

    pub(crate) fn len(&self) -> u8 {
        self.len
    }

    pub(crate) fn push(&mut self, frame: Frame) {
        self.frames[usize::from(self.len)] = frame;
        self.len += 1;
    }

    pub(crate) fn has(&self, message: u8) -> bool {
        self.frames().iter().any(|frame| frame.message == message)
    }

    /// The length of the common prefix of the two logs.
    pub(crate) fn common(&self, other: &Log) -> u8 {
        self.agrees(other, 0)
    }

    /// The end of the range, starting at index `from`, in which the two logs match.
    pub(crate) fn agrees(&self, other: &Log, from: u8) -> u8 {
        let pairs = self.frames().iter().zip(other.frames()).skip(usize::from(from));
        from + u8::try_from(pairs.take_while(|(one, two)| one == two).count()).unwrap_or(NONE)
    }

    pub(crate) fn truncated(&self, len: u8) -> Log {
        let mut log = Log::default();
        self.frames().iter().take(usize::from(len)).for_each(|frame| log.push(*frame));
        log
    }
}

/// A term: a proposal until it has a quorum, then the replica set and the messages of its owner and replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Term {
    /// The term number. It increases within an epoch, and a node never returns to a lower number.
    pub(crate) number: u8,
    pub(crate) epoch: u8,
    /// The term whose members vote for this one; [`NONE`] if this term starts an epoch.
    pub(crate) parent: u8,
    pub(crate) replica_set: ReplicaSet,
    /// Bit set of the parent's roles that voted for this term.
    pub(crate) votes: u8,
    /// Whether this term is a handover. If so, the old owner has stopped, and `log` and `base` hold the data that it
    /// sent.
    pub(crate) sealed: bool,
    /// Whether the owner has started the term. The owner writes all of the following fields except `acked`.
    pub(crate) active: bool,
    /// The frames that the owner appended and sent, starting at the slot's first frame.
    pub(crate) log: Log,
    /// Frames up to this position may have been committed before this term.
    pub(crate) base: u8,
    /// Frames up to this position are known to be committed; later ones are replicated one by one.
    pub(crate) from: u8,
    /// The replica has acked the frames from `from` up to this position.
    pub(crate) acked: u8,
    /// The owner has committed the frames up to this position.
    pub(crate) committed: u8,
}

impl Term {
    /// A proposal without any votes.
    pub(crate) fn proposed(number: u8, epoch: u8, parent: u8, replica_set: ReplicaSet) -> Term {
        Term {
            number,
            epoch,
            parent,
            replica_set,
            votes: 0,
            sealed: false,
            active: false,
            log: Log::default(),
            base: 0,
            from: 0,
            acked: 0,
            committed: 0,
        }
    }

    /// The position up to which this term's owner knows that frames are committed.
    pub(crate) fn known_committed(&self) -> u8 {
        self.from.max(self.committed)
    }

    /// The position up to which frames may have been committed, in this term or an earlier one.
    pub(crate) fn maybe_committed(&self) -> u8 {
        self.base.max(self.committed)
    }
}

/// The frames that a node holds: a prefix of the log of term `of`, possibly with one missing range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) of: u8,
    pub(crate) len: u8,
    /// The start of the missing range, or [`NONE`] if there is none.
    pub(crate) hole: u8,
    /// The end of the missing range.
    pub(crate) end: u8,
}

impl Held {
    pub(crate) const NOTHING: Held = Held { of: NONE, len: 0, hole: NONE, end: NONE };

    pub(crate) fn prefix(of: u8, len: u8) -> Held {
        Held { of, len, hole: NONE, end: NONE }
    }
}

/// One node's memory of the slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node {
    pub(crate) generation: u8,
    /// The newest term that the node has entered; [`NONE`] after a restart.
    pub(crate) at: u8,
    /// The proposal that the node voted for in its current term.
    pub(crate) voted: u8,
    /// Whether the node started its current term as the owner and has not stopped.
    pub(crate) leading: bool,
    /// Whether the node holds every frame committed in earlier terms of its epoch and, as a replica, every frame it has
    /// acked in this term.
    pub(crate) in_sync: bool,
    pub(crate) held: Held,
}

impl Node {
    /// A node that just started.
    pub(crate) const EMPTY: Node =
        Node { generation: 0, at: NONE, voted: NONE, leading: false, in_sync: false, held: Held::NOTHING };

    /// Enters `term`, clearing the vote and the ownership of the previous term.
    pub(crate) fn enter(&mut self, term: u8, in_sync: bool) {
        (self.at, self.voted, self.leading, self.in_sync) = (term, NONE, false, in_sync);
    }
}

/// One state of the term model.
#[derive(Clone, Copy, Debug)]
pub(crate) struct State {
    pub(crate) nodes: [Node; NODES as usize],
    terms: [Term; TERMS],
    count: u8,
    /// The number of messages published so far.
    pub(crate) published: u8,
    pub(crate) crashes: u8,
    pub(crate) forks: u8,
}

impl State {
    /// A state without any term.
    pub(crate) fn new(nodes: [Node; NODES as usize]) -> State {
        let nothing = Term::proposed(0, 0, NONE, [None; 3]);
        State { nodes, terms: [nothing; TERMS], count: 0, published: 0, crashes: 0, forks: 0 }
    }

    pub(crate) fn terms(&self) -> &[Term] {
        &self.terms[..usize::from(self.count)]
    }

    pub(crate) fn count(&self) -> u8 {
        self.count
    }

    pub(crate) fn term(&self, index: u8) -> &Term {
        &self.terms[usize::from(index)]
    }

    pub(crate) fn term_mut(&mut self, index: u8) -> &mut Term {
        &mut self.terms[usize::from(index)]
    }

    pub(crate) fn node(&self, node: u8) -> &Node {
        &self.nodes[usize::from(node)]
    }

    pub(crate) fn node_mut(&mut self, node: u8) -> &mut Node {
        &mut self.nodes[usize::from(node)]
    }

    /// Appends a term and returns its index.
    pub(crate) fn add(&mut self, term: Term) -> u8 {
        let index = self.count;
        self.terms[usize::from(index)] = term;
        self.count += 1;
        index
    }

    /// The role of the current incarnation of `node` in `term`, if it has one.
    pub(crate) fn role(&self, term: u8, node: u8) -> Option<usize> {
        let member = self.member(node);
        self.term(term).replica_set.iter().position(|role| *role == Some(member))
    }

    pub(crate) fn member(&self, node: u8) -> Member {
        Member { node, generation: self.node(node).generation }
    }

    /// The votes needed to succeed `term`: two, or one if the term has a single member.
    pub(crate) fn quorum(&self, term: u8) -> u32 {
        let members = self.term(term).replica_set.iter().flatten().count();
        if members == 1 { 1 } else { 2 }
    }

    /// Whether the term has been elected, as opposed to only proposed.
    pub(crate) fn decided(&self, term: u8) -> bool {
        let Term { parent, votes, .. } = *self.term(term);
        parent == NONE || votes.count_ones() >= self.quorum(parent)
    }

    /// The frames that a node holds, in log order.
    pub(crate) fn held(&self, node: u8) -> impl Iterator<Item = Frame> {
        let Held { of, len, hole, end } = self.node(node).held;
        let log = if of == NONE { Log::default() } else { self.term(of).log };
        let frames = (0..len).filter(move |n| hole == NONE || *n < hole || *n >= end);
        frames.map(move |n| log.frames()[usize::from(n)])
    }

    /// The frames that a node holds, up to its missing range.
    pub(crate) fn contiguous(&self, node: u8) -> Log {
        let Held { of, len, hole, end: _ } = self.node(node).held;
        if of == NONE { Log::default() } else { self.term(of).log.truncated(len.min(hole)) }
    }

    /// Erases data that no node can observe any more, so that equivalent states get the same fingerprint.
    pub(crate) fn normalize(&mut self) {
        for index in 0..self.count {
            let term = *self.term(index);
            let led = self.nodes.iter().any(|node| node.at == index && node.leading);
            let has_replica =
                (0..NODES).any(|node| self.node(node).at == index && self.role(index, node) == Some(REPLICA));
            if term.active && !led {
                self.term_mut(index).acked = 0;
                if !has_replica {
                    let held = self.nodes.iter().filter(|node| node.held.of == index).map(|node| node.held.len).max();
                    let epoch = self.terms().iter().filter(|other| other.epoch == term.epoch);
                    let committed = epoch.map(Term::maybe_committed).max();
                    let len = held.max(committed).unwrap_or(0);
                    self.term_mut(index).log = term.log.truncated(len);
                }
            }
            if term.parent != NONE && !self.decided(index) && !self.electable(index) {
                let forgotten = Term::proposed(term.number, term.epoch, term.parent, [None; 3]);
                *self.term_mut(index) = Term { sealed: term.sealed, ..forgotten };
            }
        }
    }

    /// Whether any member may still vote for the proposal.
    fn electable(&self, term: u8) -> bool {
        let Term { parent, votes, .. } = *self.term(term);
        let open = |node: u8| {
            let Node { at, voted, .. } = *self.node(node);
            let role = self.role(parent, node);
            let may = if at == parent {
                voted == NONE
            } else {
                at == NONE || self.term(at).number < self.term(parent).number
            };
            may && role.is_some_and(|role| votes & (1 << role) == 0)
        };
        (0..NODES).any(open)
    }

    /// A hash of the state. 64 bits are enough to distinguish tens of millions of states.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut bytes = Vec::with_capacity(256);
        bytes.extend([self.published, self.crashes, self.forks]);
        for node in &self.nodes {
            let flags = u8::from(node.leading) | u8::from(node.in_sync) << 1;
            bytes.extend([flags | node.generation << 2, node.at, node.voted]);
            bytes.extend([node.held.of, node.held.len, node.held.hole, node.held.end]);
        }
        for term in self.terms() {
            let flags = u8::from(term.active) | u8::from(term.sealed) << 1;
            bytes.extend([term.number, term.epoch, term.parent, term.votes, flags]);
            bytes.extend([term.base, term.from, term.acked, term.committed, term.log.len]);
            bytes.extend(term.replica_set.map(|role| role.map_or(NONE, |member| member.node << 4 | member.generation)));
            bytes.extend(term.log.frames().iter().map(|frame| frame.message << 4 | frame.term));
        }
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }
}
