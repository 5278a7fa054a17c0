//! Tracks the calls into a volume, so that one that does not return is detected and its thread can be abandoned.
//!
//! Invariants:
//! - The age of a call is counted in ticks of the supervisor, not in time. A process that was suspended sees no stall.
//! - After [`Watchdog::fence`] no further call starts. A call in progress may still complete, which is harmless: it
//!   concerns files that the next session never appends to.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use crate::{error::Fault, signal::lock, volume::Progress};

/// The calls in progress on one volume.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    /// Age and name by call number.
    calls: Mutex<BTreeMap<u64, (u32, &'static str)>>,
    next_call: AtomicU64,
    fenced: AtomicBool,
    /// Rises with every write, sync or other step of work that completes.
    progress: Arc<AtomicU64>,
}

impl Watchdog {
    pub(crate) fn new(progress: Arc<AtomicU64>) -> Watchdog {
        Watchdog { progress, ..Watchdog::default() }
    }

    /// Runs a monitored call, and counts its success as progress.
    pub(crate) fn run<T, E: Into<Fault>>(
        &self,
        name: &'static str,
        call: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, Fault> {
        self.run_steps(name, |progress| {
            let value = call().map_err(Into::into)?;
            progress().map(|()| value)
        })
    }

    /// Runs a monitored call that reports its own progress, if any, through the callback.
    pub(crate) fn run_steps<T>(
        &self,
        name: &'static str,
        call: impl FnOnce(Progress<'_>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        self.check()?;
        let number = self.next_call.fetch_add(1, Ordering::Relaxed);
        lock(&self.calls).insert(number, (0, name));
        let outcome = call(&|| {
            self.progress.fetch_add(1, Ordering::Relaxed);
            lock(&self.calls).insert(number, (0, name));
            self.check()
        });
        lock(&self.calls).remove(&number);
        outcome
    }

    /// Ages all calls by one tick, and returns the age and name of the oldest.
    pub(crate) fn tick(&self) -> Option<(u32, &'static str)> {
        let mut calls = lock(&self.calls);
        calls.values_mut().for_each(|(age, _)| *age += 1);
        calls.values().max().copied()
    }

    pub(crate) fn fence(&self) {
        self.fenced.store(true, Ordering::SeqCst);
    }

    pub(crate) fn check(&self) -> Result<(), Fault> {
        if self.fenced.load(Ordering::SeqCst) { Err(Fault::Abandoned) } else { Ok(()) }
    }
}
