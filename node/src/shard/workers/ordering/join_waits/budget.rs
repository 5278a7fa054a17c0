//! Limits the memory that a shard uses for joins that await stored events, and for the events kept for them.

use std::{cell::Cell, rc::Rc};

const BYTES_MAX: usize = 64 << 20;

/// The bytes in use on one shard.
#[derive(Default)]
pub(super) struct Budget(Rc<Cell<usize>>);

impl Budget {
    pub(super) fn used(&self) -> usize {
        self.0.get()
    }

    pub(super) fn is_full(&self) -> bool {
        self.used() > BYTES_MAX
    }

    pub(super) fn charge(&self, bytes: usize) -> Charge {
        self.0.set(self.used() + bytes);
        Charge { total: self.0.clone(), bytes }
    }
}

/// Bytes that count towards `BYTES_MAX` until this is dropped.
pub(super) struct Charge {
    total: Rc<Cell<usize>>,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.bytes);
    }
}
