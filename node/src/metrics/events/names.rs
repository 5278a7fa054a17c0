//! Decides which event names are listed.
//!
//! A name that has a handler of its own is listed at once. Any other gets a hidden row, which the next review either
//! lists with its counts or drains into [`OTHER`].
//!
//! Invariants:
//! - Each [`Class`] has its own limit, so names that clients choose never take the place of the application's.
//! - A listed name stays listed, unless its class is full and it has had no event for an hour.
//! - While the hidden rows are full, a new name costs no lock.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::{ArcSwap, Cache};
use parking_lot::Mutex;

use super::{OTHER, Row, client_names::ClientNames};
use crate::metrics::Direction;

const NAME_BYTES_MAX: usize = 100;
/// These count reviews, of which there is one per second.
const IDLE_REVIEWS: u32 = 3_600;
const ROTATION_REVIEWS: u32 = 30;
/// Where emitted names are numerous, as when they contain ids, a name must have events in this many reviews.
const RECURRING_REVIEWS: u32 = 3;

/// Why a name has a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// The application has a handler for exactly this name.
    Handled,
    /// The application emits it, and no client has chosen it.
    Emitted,
    /// Several connections have chosen it, for a catch-all handler or a built-in publish.
    Shared,
    /// Hidden, and first seen in an event from a client.
    NewFromClient,
    /// Hidden, and first seen in an event to a client.
    NewToClient,
}

impl Class {
    fn limit(self) -> usize {
        match self {
            Class::Handled => 256,
            Class::Emitted => 128,
            Class::Shared => 32,
            Class::NewFromClient | Class::NewToClient => 64,
        }
    }
}

/// The number of rows in each class.
#[derive(Clone, Copy, Debug, Default)]
struct Sizes([usize; 5]);

impl Sizes {
    fn is_full(self, class: Class) -> bool {
        self.0[class as usize] >= class.limit()
    }
}

#[derive(Debug)]
struct Entry {
    row: Arc<Row>,
    class: Class,
    /// The row's events after the last review.
    events: u64,
    active_reviews: u32,
    idle_reviews: u32,
}

impl Entry {
    /// Lists the row in `class`, unless that is full.
    fn list(&mut self, class: Class, sizes: &mut Sizes) {
        if !sizes.is_full(class) {
            sizes.0[std::mem::replace(&mut self.class, class) as usize] -= 1;
            sizes.0[class as usize] += 1;
            self.row.set_listed();
        }
    }

    /// Whether the name would be listed as emitted, provided that no client has chosen it.
    fn is_candidate(&self, sizes: Sizes) -> bool {
        let are_few = !sizes.is_full(self.class) && sizes.0[Class::Emitted as usize] < Class::Emitted.limit() / 2;
        let is_sent = !self.row.is_listed() && self.row.flow(Direction::Out).count() > 0;
        is_sent && (are_few || self.active_reviews + 1 >= RECURRING_REVIEWS)
    }
}

#[derive(Debug, Default)]
struct Table {
    entries: BTreeMap<Arc<[u8]>, Entry>,
    sizes: Sizes,
    /// Removed hidden rows to which a shard can still add.
    retired: Vec<Arc<Row>>,
    reviews: u32,
}

impl Table {
    fn insert(&mut self, name: &str, class: Class) -> bool {
        let is_new = !self.sizes.is_full(class) && !self.entries.contains_key(name.as_bytes());
        if is_new {
            let row = Arc::new(Row::new(name));
            if class == Class::Handled {
                row.set_listed();
            }
            let entry = Entry { row, class, events: 0, active_reviews: 0, idle_reviews: 0 };
            self.entries.insert(name.as_bytes().into(), entry);
            self.sizes.0[class as usize] += 1;
        }
        is_new
    }
}

/// The copy of the table that the shards read.
#[derive(Debug, Default)]
struct Index {
    rows: foldhash::HashMap<Arc<[u8]>, Arc<Row>>,
    sizes: Sizes,
}

/// The rows of a node.
#[derive(Debug)]
pub(crate) struct EventNames {
    table: Mutex<Table>,
    index: Arc<ArcSwap<Index>>,
    other: Arc<Row>,
    from_clients: ClientNames,
}

impl Default for EventNames {
    fn default() -> EventNames {
        let other = Arc::new(Row::new(OTHER));
        EventNames { table: Mutex::default(), index: Arc::default(), other, from_clients: ClientNames::default() }
    }
}

impl EventNames {
    /// Lists a name for which the application has a handler, if possible, and returns the row that counts it.
    pub(crate) fn declare(&self, name: &str) -> Arc<Row> {
        let table = &mut *self.table.lock();
        if is_valid(name) && table.insert(name, Class::Handled) {
            self.publish(table);
        }
        let Some(entry) = table.entries.get_mut(name.as_bytes()) else { return self.other.clone() };
        entry.list(Class::Handled, &mut table.sizes);
        entry.idle_reviews = 0;
        if entry.row.is_listed() { entry.row.clone() } else { self.other.clone() }
    }

    /// The row that counts a name now. Unlike [`EventNames::declare`], it never adds one.
    pub(crate) fn find(&self, name: &str) -> Arc<Row> {
        self.index.load().rows.get(name.as_bytes()).unwrap_or(&self.other).clone()
    }

    /// The listed rows by name, and then that of [`OTHER`].
    pub(crate) fn listed(&self) -> Vec<Arc<Row>> {
        let table = self.table.lock();
        let rows = table.entries.values().map(|entry| &entry.row).filter(|row| row.is_listed());
        rows.chain([&self.other]).cloned().collect()
    }

    /// Whether a client of this node has recently chosen this name, and it is not listed.
    pub(crate) fn is_from_client(&self, name: &str) -> bool {
        self.from_clients.contains(name.as_bytes())
            && !self.index.load().rows.get(name.as_bytes()).is_some_and(|row| row.is_listed())
    }

    /// Ends a second. Returns the new names of sent events, which the caller must pass to [`EventNames::decide`].
    pub(crate) fn review(&self) -> Vec<String> {
        let table = &mut *self.table.lock();
        let (before, mut candidates) = (table.sizes, Vec::new());
        table.retired.retain(|row| {
            let is_in_use = Arc::strong_count(row) > 1;
            row.drain_into(&self.other);
            is_in_use
        });
        table.entries.retain(|name, entry| {
            let (is_active, is_full) = (entry.row.events() != entry.events, before.is_full(entry.class));
            if !entry.row.is_listed() && entry.row.has_several_senders() && is_active && !is_full {
                entry.list(Class::Shared, &mut table.sizes);
            }
            if entry.row.is_listed() {
                entry.events = entry.row.events();
            } else if entry.is_candidate(before) && !self.from_clients.contains(name) {
                candidates.push(entry.row.name().to_owned());
            } else {
                entry.row.drain_into(&self.other);
            }
            entry.active_reviews = entry.active_reviews.saturating_add(is_active.into());
            entry.idle_reviews = if is_active { 0 } else { entry.idle_reviews.saturating_add(1) };
            let is_stale = is_full && entry.idle_reviews >= if entry.row.is_listed() { IDLE_REVIEWS } else { 1 };
            if is_stale {
                table.sizes.0[entry.class as usize] -= 1;
                table.retired.extend((!entry.row.is_listed()).then(|| entry.row.clone()));
            }
            !is_stale
        });
        table.reviews = table.reviews.wrapping_add(1);
        if table.reviews.is_multiple_of(ROTATION_REVIEWS) {
            self.from_clients.rotate();
        }
        if self.index.load().sizes.0 != table.sizes.0 {
            self.publish(table);
        }
        candidates
    }

    /// Lists a name that [`EventNames::review`] has returned, unless a client of another node has chosen it.
    pub(crate) fn decide(&self, name: &str, is_from_client: bool) {
        let table = &mut *self.table.lock();
        let Some(entry) = table.entries.get_mut(name.as_bytes()).filter(|entry| !entry.row.is_listed()) else { return };
        if !is_from_client {
            entry.list(Class::Emitted, &mut table.sizes);
        }
        if !entry.row.is_listed() {
            entry.row.drain_into(&self.other);
        }
    }

    /// Adds a hidden row if there is room, and returns the row that counts the name.
    fn add_hidden(&self, name: &str, class: Class) -> Arc<Row> {
        let table = &mut *self.table.lock();
        if table.insert(name, class) {
            self.publish(table);
        }
        table.entries.get(name.as_bytes()).map_or(&self.other, |entry| &entry.row).clone()
    }

    fn publish(&self, table: &Table) {
        let rows = table.entries.iter().map(|(name, entry)| (name.clone(), entry.row.clone())).collect();
        self.index.store(Arc::new(Index { rows, sizes: table.sizes }));
    }
}

fn is_valid(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name != OTHER && !name.contains(char::is_control)
}

/// One thread's access to the rows.
#[derive(Debug)]
pub(crate) struct Lookup {
    names: Arc<EventNames>,
    index: Cache<Arc<ArcSwap<Index>>, Arc<Index>>,
    /// The row that this thread has added last.
    added: Option<Arc<Row>>,
}

impl Lookup {
    pub(crate) fn new(names: Arc<EventNames>) -> Lookup {
        Lookup { index: Cache::new(names.index.clone()), names, added: None }
    }

    /// The row that counts a name. `sender` identifies the connection that has chosen the name, if any, and is not 0.
    pub(crate) fn row(&mut self, name: &[u8], sender: Option<u64>) -> &Arc<Row> {
        let (names, index) = (&*self.names, self.index.load());
        if name.len() > NAME_BYTES_MAX {
            return &names.other;
        }
        let row = match index.rows.get(name) {
            Some(row) if row.is_listed() => return row,
            Some(row) => row,
            None => {
                let class = if sender.is_some() { Class::NewFromClient } else { Class::NewToClient };
                let is_wanted = !index.sizes.is_full(class) && (sender.is_some() || !names.from_clients.contains(name));
                match str::from_utf8(name).ok().filter(|name| is_wanted && is_valid(name)) {
                    Some(name) => self.added.insert(names.add_hidden(name, class)),
                    None => &names.other,
                }
            }
        };
        if let Some(sender) = sender {
            names.from_clients.insert(name);
            row.note_sender(sender);
        }
        row
    }
}
