//! A map from slot numbers to values. Every message looks up its slot several times, so a lookup is one array access.

use std::collections::BTreeSet;

/// The values of some slots. Iteration is in ascending order of their numbers.
#[derive(Debug)]
pub(crate) struct SlotMap<T> {
    /// Indexed by slot number. The values are boxed, because a shard has only its share of the slots.
    values: Vec<Option<Box<T>>>,
    /// The numbers that have a value, so that `iter` skips the others.
    numbers: BTreeSet<u16>,
}

impl<T> Default for SlotMap<T> {
    fn default() -> SlotMap<T> {
        SlotMap { values: Vec::new(), numbers: BTreeSet::new() }
    }
}

impl<T> SlotMap<T> {
    pub(crate) fn get(&self, number: u16) -> Option<&T> {
        self.values.get(usize::from(number))?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, number: u16) -> Option<&mut T> {
        self.values.get_mut(usize::from(number))?.as_deref_mut()
    }

    pub(crate) fn insert(&mut self, number: u16, value: T) {
        let at = usize::from(number);
        self.values.resize_with(self.values.len().max(at + 1), || None);
        self.values[at] = Some(Box::new(value));
        self.numbers.insert(number);
    }

    pub(crate) fn remove(&mut self, number: u16) -> Option<T> {
        self.numbers.remove(&number);
        self.values.get_mut(usize::from(number))?.take().map(|value| *value)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.numbers.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&u16, &T)> {
        self.numbers.iter().filter_map(|number| Some((number, self.get(*number)?)))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&u16, &mut T)> {
        self.numbers.iter().zip(self.values.iter_mut().filter_map(Option::as_deref_mut))
    }
}
