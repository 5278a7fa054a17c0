//! Finds rules for `workers.route_by` in the traffic of two tabs that were in one room.
//!
//! 1. Of the values that tie the tabs together, the one with the most evidence becomes the room's key.
//! 2. Further keys are the values that the room's process has made, and with which a client then entered.
//! 3. The rules read the places where clients have sent a key, and where the application has first sent it.
//!
//! An earlier try in another room exposes the constants, such as a version: they have not changed.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap, HashSet};

use indexmap::IndexMap;

use crate::{
    config::route_by::{RULES_MAX, RouteBy},
    worker::recorder::traffic::{Kind, Party, Place, Sighting, Traffic, Value},
};

/// Fields that name many kinds of things, so that a rule for all events must not read them.
const GENERIC_FIELDS: [&str; 5] = [".id", "._id", ".name", ".data", ".value"];
/// How many of the separators in a room's name may bound a key.
const SEPARATORS_MAX: usize = 16;

/// Whether a client has sent a value that another party had sent or received before. Otherwise no rule can help.
pub(super) fn has_candidates(traffic: &Traffic) -> bool {
    let is_passed_on = |seen: &Vec<&Sighting>| {
        let is_from_other = |it: &Sighting| it.message.party != seen[0].message.party;
        let has_socket = seen.iter().any(|it| it.message.party.connection().is_some());
        has_socket && sent(seen).any(is_from_other)
    };
    by_value(traffic).values().any(is_passed_on)
}

/// The rules for `traffic`. `earlier` is a try in another room, or empty. `rooms` are the names of the Socket.IO rooms
/// that have several members.
pub(super) fn rules<'a>(traffic: &Traffic, earlier: &Traffic, rooms: impl Iterator<Item = &'a str>) -> Vec<RouteBy> {
    let search = Search {
        traffic,
        seen: by_value(traffic),
        now: by_place(traffic),
        earlier: by_place(earlier),
        earlier_values: earlier.sightings().iter().map(|it| it.value).collect(),
        rooms: rooms.flat_map(parts).collect(),
    };
    let Some(first) = search.first_key() else { return Vec::new() };
    let mut keys = HashSet::from([first]);
    while let Some(further) = search.seen.keys().find(|it| !keys.contains(*it) && search.is_further_key(**it, &keys)) {
        keys.insert(*further);
    }
    let rules = search.places(&keys).into_iter().filter_map(|place| place.to_string().parse().ok());
    let rules = Vec::from_iter(rules.take(RULES_MAX));
    if rules.contains(&RouteBy::Namespace) { vec![RouteBy::Namespace] } else { rules }
}

/// The sightings of each value, the earliest first.
fn by_value(traffic: &Traffic) -> IndexMap<Value, Vec<&Sighting>> {
    let mut sightings = Vec::from_iter(traffic.sightings());
    sightings.sort_by_key(|it| it.message.at);
    let mut seen: IndexMap<_, Vec<_>> = IndexMap::new();
    for sighting in sightings {
        seen.entry(sighting.value).or_default().push(sighting);
    }
    seen
}

fn by_place(traffic: &Traffic) -> HashMap<&Place, Vec<&Sighting>> {
    let mut seen: HashMap<_, Vec<_>> = HashMap::new();
    for sighting in traffic.sightings() {
        seen.entry(&sighting.place).or_default().push(sighting);
    }
    seen
}

/// A room's name, and each part of it between separators: `game:a-7` can be named after `a-7`.
fn parts(room: &str) -> Vec<Value> {
    let separators = Vec::from_iter(room.match_indices(|it: char| !it.is_alphanumeric()).take(SEPARATORS_MAX));
    let starts = separators.iter().map(|(at, separator)| at + separator.len()).chain([0]);
    let ends = separators.iter().map(|(at, _)| *at).chain([room.len()]);
    starts.flat_map(|start| ends.clone().filter_map(move |end| room.get(start..end))).map(Value::of).collect()
}

fn sent<'a>(seen: &[&'a Sighting]) -> impl Iterator<Item = &'a Sighting> + Clone {
    seen.iter().copied().filter(|it| it.place.is_from_client())
}

/// The sightings before any client has sent the value. There are some only if the application has made it.
fn given<'a>(seen: &[&'a Sighting]) -> impl Iterator<Item = &'a Sighting> + Clone {
    seen.iter().copied().take_while(|it| !it.place.is_from_client())
}

struct Search<'a> {
    traffic: &'a Traffic,
    seen: IndexMap<Value, Vec<&'a Sighting>>,
    now: HashMap<&'a Place, Vec<&'a Sighting>>,
    earlier: HashMap<&'a Place, Vec<&'a Sighting>>,
    earlier_values: HashSet<Value>,
    rooms: HashSet<Value>,
}

/// The keys.
impl<'a> Search<'a> {
    /// Of equally likely values the earliest wins, because a client names its room before it acts there.
    fn first_key(&self) -> Option<Value> {
        let rated = self.seen.keys().filter_map(|value| Some((self.evidence(*value)?, *value)));
        rated.rev().max_by_key(|(evidence, _)| *evidence).map(|(_, value)| value)
    }

    /// How many signs of a room's key a value has. `None` if it does not tie two tabs together, or may be a constant.
    fn evidence(&self, value: Value) -> Option<usize> {
        let seen = &self.seen[&value];
        let is_made = self.is_made(value);
        let names_room = self.rooms.contains(&value);
        let has_changed = sent(seen).any(|it| self.earlier.contains_key(&it.place))
            && !sent(seen).any(|it| self.was_earlier(&it.place, value));
        let is_steady = sent(seen).all(|it| {
            self.now[&it.place].iter().all(|other| other.value == value || other.message.party != it.message.party)
        });
        let reaches = |other: &Sighting, sender: usize| match other.message.party {
            Party::Connection(other) => self.traffic.are_two_tabs(other, sender),
            Party::Request(_) => names_room,
            Party::Broadcast(_) => true,
        };
        let others = sent(seen).chain(given(seen).filter(|_| is_made));
        let mut senders = sent(seen).filter_map(|it| it.message.party.connection());
        let is_tie = senders.any(|sender| others.clone().any(|other| reaches(other, sender)))
            || (is_made && names_room && sent(seen).next().is_some());
        let is_likely = has_changed || names_room || (is_made && self.earlier.is_empty());
        (is_tie && is_likely).then(|| [has_changed, names_room, is_made, is_steady].iter().filter(|it| **it).count())
    }

    /// Whether the application has made a value, and not merely repeated one.
    fn is_made(&self, value: Value) -> bool {
        given(&self.seen[&value]).next().is_some() && !(value.is_long && self.earlier_values.contains(&value))
    }

    fn was_earlier(&self, place: &Place, value: Value) -> bool {
        self.earlier.get(place).is_some_and(|seen| seen.iter().any(|it| it.value == value))
    }

    /// Whether a value is another name of the room, or a ticket for it. A player's id is not: it may come from the
    /// process that the player has left, and only clients that are in the room already send it.
    fn is_further_key(&self, value: Value, keys: &HashSet<Value>) -> bool {
        let seen = &self.seen[&value];
        let is_in_room = |it: &Sighting| self.entry(it.message.party, keys).is_some_and(|at| at <= it.message.at);
        let is_needed = || {
            let enters = |it: &Sighting| it.message.party != seen[0].message.party && !is_in_room(it);
            (self.rooms.contains(&value) && sent(seen).next().is_some())
                || (seen[0].looks_random && sent(seen).any(enters))
        };
        value.is_long && self.is_made(value) && given(seen).any(is_in_room) && is_needed()
    }

    /// When a party has first sent or received a key.
    fn entry(&self, party: Party, keys: &HashSet<Value>) -> Option<u64> {
        self.sightings_of(keys).filter(|it| it.message.party == party).map(|it| it.message.at).min()
    }

    fn sightings_of(&self, keys: &HashSet<Value>) -> impl Iterator<Item = &'a Sighting> + Clone {
        keys.iter().flat_map(|key| &self.seen[key]).copied()
    }
}

/// The rules.
impl Search<'_> {
    fn places(&self, keys: &HashSet<Value>) -> BTreeSet<Place> {
        let of_clients = self.sightings_of(keys).filter(|it| it.place.is_from_client() && self.routes(it, keys));
        let of_clients = BTreeSet::from_iter(of_clients.map(|it| &it.place));
        if of_clients.is_empty() {
            return BTreeSet::new();
        }
        let sources = keys.iter().filter(|key| self.is_made(**key)).filter_map(|key| self.source(*key, keys));
        let widened = of_clients.iter().filter_map(|place| self.widen(place, &of_clients, keys));
        widened.chain(sources.cloned()).map(|place| without_keys(place, keys)).collect()
    }

    /// The place where the process that has made a key sends it. Any process may send a list of rooms, so that is none.
    fn source(&self, key: Value, keys: &HashSet<Value>) -> Option<&Place> {
        let is_single = |it: &&Sighting| it.place.rest.matches('[').count() == 1 && !self.was_earlier(&it.place, key);
        let rank =
            |it: &&Sighting| (!self.has_only_keys(&it.place, keys), matches!(it.message.party, Party::Broadcast(_)));
        given(&self.seen[&key]).filter(is_single).min_by_key(rank).map(|it| &it.place)
    }

    /// Whether a rule should read the place where a client has sent a key.
    fn routes(&self, sighting: &Sighting, keys: &HashSet<Value>) -> bool {
        let Sighting { message, place, value, .. } = sighting;
        let of_party =
            self.sightings_of(keys).filter(|it| it.place.is_from_client() && it.message.party == message.party);
        let is_first = of_party.clone().all(|it| it.message.at >= message.at);
        if self.has_only_keys(place, keys) {
            return value.is_long || is_first;
        }
        // A mistyped PIN precedes the right one. Other values after the key would move the socket out of its room.
        let is_later_value = |it: &&Sighting| {
            let is_in_room = self.entry(it.message.party, keys).is_some_and(|at| at < it.message.at);
            is_in_room && !keys.contains(&it.value)
        };
        let has_better = of_party.filter(|it| it.message == *message).any(|it| self.has_only_keys(&it.place, keys));
        is_first
            && !has_better
            && (value.is_long || message.party.connection().is_some())
            && !self.now[place].iter().any(is_later_value)
    }

    fn has_only_keys(&self, place: &Place, keys: &HashSet<Value>) -> bool {
        self.now[place].iter().all(|it| keys.contains(&it.value))
    }

    /// Extends a place to the similar ones that the tabs have not used. `None` for a path that is also a fixed route.
    fn widen(&self, place: &Place, all: &BTreeSet<&Place>, keys: &HashSet<Value>) -> Option<Place> {
        let of_kind = self.now.keys().copied().filter(|other| other.kind == place.kind);
        if place.kind == Kind::Path {
            let has_constant = |place: &Place| {
                self.now[place].iter().any(|it| !keys.contains(&it.value) && self.was_earlier(place, it.value))
            };
            let is_prefix = !place.name.is_empty() && !of_kind.filter(|it| it.name == place.name).any(has_constant);
            let rest = if is_prefix { String::new() } else { place.rest.clone() };
            return (!has_constant(place)).then(|| Place { rest, ..place.clone() });
        }
        let alike = Vec::from_iter(of_kind.filter(|other| other.rest == place.rest));
        let is_in_any_event = place.kind == Kind::Event
            && !place.rest.ends_with(']')
            && !GENERIC_FIELDS.iter().any(|field| place.rest.ends_with(field))
            && alike.len() > 1
            && alike.iter().all(|other| all.contains(other));
        Some(if is_in_any_event { Place { name: "*".to_owned(), ..place.clone() } } else { place.clone() })
    }
}

/// Replaces the segments of a URL's path that are keys.
fn without_keys(place: Place, keys: &HashSet<Value>) -> Place {
    let hide = |path: &str| {
        Vec::from_iter(path.split('/').map(|it| if keys.contains(&Value::of(it)) { "*" } else { it })).join("/")
    };
    let has_path = matches!(place.kind, Kind::Path | Kind::Request | Kind::Reply);
    if has_path { Place { name: hide(&place.name), rest: hide(&place.rest), ..place } } else { place }
}
