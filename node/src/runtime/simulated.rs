//! The clocks, timers and random numbers of a thread that runs a simulation. Other threads get the real ones.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use xxhash_rust::xxh3::xxh3_64;

const WALL_START_US: u64 = 1_800_000_000_000_000;

thread_local! {
    static NOW: Cell<Option<Instant>> = const { Cell::new(None) };
    static WALL_US: Cell<u64> = const { Cell::new(WALL_START_US) };
    static RANDOM: Cell<u64> = const { Cell::new(0) };
    static NEXT_TIMER: Cell<u64> = const { Cell::new(0) };
    static TIMERS: RefCell<BTreeMap<(Instant, u64), Waker>> = const { RefCell::new(BTreeMap::new()) };
}

/// Stops this thread's clocks.
pub(crate) fn begin(seed: u64, now: Instant) {
    NOW.set(Some(now));
    RANDOM.set(seed);
}

/// Advances the clocks, and wakes the tasks whose timers are due.
pub(crate) fn advance(millis: u64) {
    let now = NOW.get().unwrap() + Duration::from_millis(millis);
    NOW.set(Some(now));
    WALL_US.set(WALL_US.get() + 1_000 * millis);
    let pop = || TIMERS.with_borrow_mut(|timers| Some(timers.first_entry().filter(|it| it.key().0 <= now)?.remove()));
    std::iter::from_fn(pop).for_each(Waker::wake);
}

pub(crate) fn now() -> Option<Instant> {
    NOW.get()
}

pub(super) fn wall_us() -> Option<u64> {
    NOW.get().map(|_| WALL_US.get())
}

/// Returns false outside a simulation.
pub(super) fn fill(bytes: &mut [u8]) -> bool {
    for chunk in bytes.chunks_mut(8) {
        RANDOM.set(xxh3_64(&RANDOM.get().to_le_bytes()));
        chunk.copy_from_slice(&RANDOM.get().to_le_bytes()[..chunk.len()]);
    }
    NOW.get().is_some()
}

/// An entry of `TIMERS`, until it is dropped.
struct Timer((Instant, u64));

impl Drop for Timer {
    fn drop(&mut self) {
        drop(TIMERS.try_with(|timers| timers.borrow_mut().remove(&self.0)));
    }
}

pub(crate) fn sleep(duration: Duration) -> impl Future<Output = ()> {
    let deadline = NOW.get().map(|now| now + duration);
    async move {
        let Some(deadline) = deadline else { return tokio::time::sleep(duration).await };
        let timer = Timer((deadline, NEXT_TIMER.replace(NEXT_TIMER.get() + 1)));
        let poll = |waker: &Waker| {
            if NOW.get() >= Some(deadline) {
                return Poll::Ready(());
            }
            TIMERS.with_borrow_mut(|timers| timers.insert(timer.0, waker.clone()));
            Poll::Pending
        };
        poll_fn(|context| poll(context.waker())).await;
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Elapsed;

pub(crate) fn timeout<F: Future>(limit: Duration, future: F) -> impl Future<Output = Result<F::Output, Elapsed>> {
    let elapsed = sleep(limit);
    async move {
        tokio::select! {
            biased;
            output = future => Ok(output),
            () = elapsed => Err(Elapsed),
        }
    }
}
