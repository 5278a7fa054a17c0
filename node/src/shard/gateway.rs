//! One shard's gateway: clients on one side, rooms of the whole cluster on the other.
//!
//! This is the only struct that knows connections, rooms, slots and store, and its verbs are the product's: join, leave,
//! publish, read history. Everything in it happens on the shard's thread, in the order things arrived; what others must
//! do (tasks, other shards, the mesh, the store) leaves as batches at the end of a turn.
//!
//! Invariants:
//! - whoever asked is answered once: by the slot through `handle_answer`, or at once by a refusal;
//! - membership changes only between turns of a room, so that a newcomer sees exactly what comes after its answer;
//! - nothing here waits.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap},
    rc::Rc,
    sync::Arc,
    time::Instant,
};

use bytes::Bytes;
use bytestring::ByteString;
use mesh::{
    NodeId,
    room::RoomKey,
    slot::{Handover, Slots, Stamp, Want},
};
use persistence::Record;
use protocol::sid::Sid;
use slab::Slab;
use tokio::sync::oneshot;

use crate::{
    shard::{
        commands::Order,
        connection::Connections,
        context::Context,
        counters::Tally,
        export::Outward,
        forwarded::Forwarded,
        handler::{Refused, Then},
        message::Message,
        outbox::behind_max,
        room::{Manner, RoomId, Rooms},
        ws_writer::Line,
    },
    state::settings::Settings,
    util::{
        clock,
        conn_key::{ConnKey, OwnMap},
    },
};

mod answers;
mod application;
mod asks;
mod count;
mod direct;
mod epochs;
mod expiry;
mod fanout;
mod inbox;
mod later;
mod limits;
mod listeners;
mod marked;
mod orders;
mod outward;
mod overlap;
mod presence;
mod quota;
mod recoverable;
mod returning;
mod sessions;
mod settling;
mod shed;
mod sockets;
mod store;
mod surveys;
mod turn;
mod verbs;
mod webhooks;

pub use asks::AskError;
pub(crate) use asks::Waiter;
pub(crate) use direct::Errand;
pub(crate) use later::Awaited;
pub(crate) use listeners::{Ear, Sound, Sounds, ear};
pub(crate) use orders::{Carry, Giver, Speaker};
pub(crate) use overlap::Overlap;
pub(crate) use shed::Shed;
pub use surveys::Answers;
pub(crate) use surveys::{Back, Progress, Report, Survey};

/// The socket in whose name something is asked; another one may have its place when the answer comes.
#[derive(Clone, Debug)]
pub(crate) struct Asker {
    pub(crate) key: ConnKey,
    pub(crate) namespace: ByteString,
    /// The id its client sees.
    pub(crate) socket: ByteString,
}

/// A question of this shard that is not answered.
struct Pending {
    asker: Asker,
    then: Then,
    question: Question,
    /// Told outside when it is answered well.
    outward: Option<Box<Outward>>,
}

/// What was asked.
#[derive(Debug)]
enum Question {
    /// Into this room, at that time.
    Publish(RoomKey, Instant),
    Join(JoinQuestion),
    History(RoomKey),
    Presence,
    /// Sockets are told about.
    Sockets,
    /// Something is done with sockets.
    Reach,
    /// Several others, `left` of which are not answered.
    Union {
        left: usize,
        refused: Option<Refused>,
    },
    /// Something of a session that its client can come back to.
    Recovery(recoverable::Step),
    /// Something that needed nobody's answer.
    Decided,
}

#[derive(Clone, Copy, Debug)]
struct JoinQuestion {
    room: RoomId,
    /// History was asked for.
    history: bool,
    /// History comes as events instead of in the answer.
    replay: bool,
    manner: Manner,
    /// The socket left, or went, before the answer.
    cancelled: bool,
}

/// What the open questions of one connection may weigh; beyond it the next is refused.
const OPEN_MAX: usize = 4_096;
/// What a question weighs that is answered with history or members: 32 of them may be open.
const HISTORY_WEIGHT: usize = 128;
/// What one weighs that all nodes work for and that is answered with a number: 256.
const REACH_WEIGHT: usize = 16;

impl Question {
    fn weight(&self) -> usize {
        match self {
            Question::Publish(..) => 1,
            Question::Join(
                JoinQuestion { history: true, .. } | JoinQuestion { manner: Manner { present: true, .. }, .. },
            ) => HISTORY_WEIGHT,
            Question::Join(JoinQuestion { .. }) => 1,
            Question::History(_) | Question::Presence | Question::Sockets => HISTORY_WEIGHT,
            Question::Reach => REACH_WEIGHT,
            Question::Union { .. } | Question::Recovery(_) | Question::Decided => 0,
        }
    }
}

/// Among whose open questions one of this weight counts. Those who speak without a socket are many: whoever of them looks must keep
/// nobody from publishing.
fn payer(key: ConnKey, weight: usize) -> ConnKey {
    let looks = key.index == ConnKey::SPEAKERS && weight > 1;
    if looks { ConnKey { serial: key.serial | 1, ..key } } else { key }
}

/// How a socket enters a room.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) want: Want,
    /// The past comes as events instead of in the answer.
    pub(crate) replay: bool,
    pub(crate) manner: Manner,
}

impl Entry {
    /// Without a past, unseen, and unasked.
    const PLAIN: Entry =
        Entry { want: Want::Nothing, replay: false, manner: Manner { present: false, asked: false, positions: false } };
}

/// How far a program sends a client away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// Out of the namespace.
    Namespace,
    /// Out of the door.
    Connection,
}

/// The name of the room that every socket of a namespace is in. No client can say it: names have at least one byte.
pub(crate) const EVERYONE: &str = "";

/// What the shard's driver has to start after a turn.
#[derive(Debug)]
pub(crate) enum Task {
    /// Run a future of the program, and call what comes of it.
    Await(Awaited),
    /// Call `handle_writable` when the socket takes bytes again.
    AwaitWritable(ConnKey, Rc<Line>),
    /// Carry out an order.
    Carry(Carry),
    /// Have another node send sockets away; nobody waits for it.
    Evict { node: NodeId, order: Order },
    /// Ask a peer; the answer is for `handle_fetched`.
    Fetch { read: u64, from: NodeId, request: Bytes },
    /// Have the node of this session, whose WebSocket this node carries, send its client away.
    SendAway(Sid),
    /// Serve a client whose request came to another node.
    Serve(Forwarded),
    /// Read frames from this WebSocket until it ends.
    ReadWebSocket { key: ConnKey, line: Rc<Line>, rest: Bytes },
}

/// See the module.
pub(crate) struct Gateway {
    context: Arc<Context>,
    /// Those of this turn.
    settings: Arc<Settings>,
    shard: u8,
    connections: Connections,
    sids: HashMap<Sid, ConnKey>,
    /// Sockets by their public id.
    sockets: OwnMap<ByteString, ConnKey>,
    rooms: Rooms,
    slots: Slots,
    pending: Slab<Pending>,
    /// What the open questions of each connection weigh.
    open: OwnMap<ConnKey, usize>,
    /// Questions whose answer is there and not told yet.
    decided: Vec<(u64, Result<Stamp, Refused>)>,
    /// What clients were asked.
    asks: asks::Asks,
    /// What many clients were asked for a program of this shard.
    surveys: surveys::Surveys,
    /// What has to be done for sockets that clients can come back to.
    recoverable: recoverable::Recoverable,
    /// Answers of the program that take time.
    laters: later::Laters,
    /// What the application is told of.
    telling: webhooks::Telling,
    /// Joins that orders asked for.
    joining: Slab<orders::Joining>,
    /// Orders that wait for what was said before them.
    settling: settling::Settling,
    /// Sockets that the program sends away when its call has returned.
    leaving: Vec<(Asker, Leaving)>,
    timers: BinaryHeap<Reverse<(Instant, ConnKey)>>,
    dirty: Vec<ConnKey>,
    broken: Vec<(ConnKey, protocol::engine::session::CloseReason)>,
    /// Peers' requests by the name the slots know them by.
    requests: Slab<mesh::Responder>,
    outgoing: Vec<Vec<Message>>,
    appends: Vec<Record>,
    sends: Vec<(NodeId, u8, Bytes)>,
    /// What goes to peers if there is room for it.
    tosses: Vec<(NodeId, u8, Bytes)>,
    /// What the bridge is to tell outside.
    outward: Vec<Outward>,
    tasks: Vec<Task>,
    shedding: shed::Shedding,
    /// Pending requests for the state of the handover.
    handover_replies: Vec<oneshot::Sender<Handover>>,
    /// The last value of `Store::losses` that the slots were notified of.
    store_losses: u64,
    tally: Tally,
    started: Instant,
    /// When the last turn was.
    turned: Instant,
    quota: quota::Quota,
    counted: count::Counted,
    /// When something was last given up for memory.
    relieved: Option<Instant>,
    /// What is said now has waited for too long, see `set_late`.
    late: bool,
}

impl Gateway {
    /// A gateway without connections.
    pub(crate) fn new(context: Arc<Context>, shard: u8, mut slots: Slots) -> Gateway {
        if context.webhooks.is_some() {
            slots.keep_news();
        }
        let outgoing = context.shards.iter().map(|_| Vec::new()).collect();
        let settings = context.settings().clone();
        let rooms = Rooms::new(behind_max(settings.config.limits.queue_bytes.bytes()));
        Gateway {
            context,
            settings,
            shard,
            connections: Connections::default(),
            quota: quota::Quota::default(),
            sids: HashMap::new(),
            sockets: OwnMap::default(),
            rooms,
            slots,
            pending: Slab::new(),
            open: OwnMap::default(),
            decided: Vec::new(),
            asks: asks::Asks::default(),
            surveys: surveys::Surveys::default(),
            recoverable: recoverable::Recoverable::default(),
            laters: later::Laters::default(),
            telling: webhooks::Telling::default(),
            joining: Slab::new(),
            settling: settling::Settling::default(),
            leaving: Vec::new(),
            timers: BinaryHeap::new(),
            dirty: Vec::new(),
            broken: Vec::new(),
            requests: Slab::new(),
            outgoing,
            appends: Vec::new(),
            sends: Vec::new(),
            tosses: Vec::new(),
            outward: Vec::new(),
            tasks: Vec::new(),
            shedding: shed::Shedding::default(),
            handover_replies: Vec::new(),
            store_losses: 0,
            tally: Tally::default(),
            started: clock::now(),
            turned: clock::now(),
            counted: count::Counted::default(),
            relieved: None,
            late: false,
        }
    }

    /// A question was answered.
    fn close_question(&mut self, key: ConnKey, question: &Question) {
        let key = payer(key, question.weight());
        if let Some(open) = self.open.get_mut(&key) {
            *open = open.saturating_sub(question.weight());
            if *open == 0 {
                self.open.remove(&key);
            }
        }
    }
}

/// Answers somebody who may have gone away meanwhile; then there is nobody to tell.
fn reply<T>(to: oneshot::Sender<T>, answer: T) {
    let _ = to.send(answer);
}
