//! Timers that wake their thread only once, when they are due. They replace Tokio's on the threads that run while a
//! node is idle.
//!
//! Tokio's timer wheel wakes a thread a second time for each timer longer than 64 ms. It wakes it again when another
//! thread moves a timer to an earlier time, as QUIC does for most packets. Wake-ups are most of the CPU cost of a node
//! with little traffic.
//!
//! Invariant: while a task waits for a timer, the thread's *alarm* (the one timer that wakes it) is set no later than
//! that timer's deadline, rounded up to a millisecond.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use futures_util::future::Either;
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};

use super::clock;
use crate::platform::Alarm;

/// The thread's alarm is not reset if it would fire at most this many milliseconds before the first timer. A timer that
/// each packet postpones then does not cost a system call each time.
const EARLY_MS_MAX: u64 = 2;

thread_local! {
    static STARTED: RefCell<Option<(runtime::Id, Timers)>> = const { RefCell::new(None) };
}

/// Completes after `duration`, but waits at least a millisecond, so that a loop cannot spin. It uses Tokio's timer if
/// [`Timers::start`] has not been called on the current runtime.
pub(crate) fn sleep(duration: Duration) -> impl Future<Output = ()> {
    let started = STARTED.with_borrow(Clone::clone).filter(|(id, _)| *id == Handle::current().id());
    match started.zip(clock::now().checked_add(duration.max(Duration::from_millis(1)))) {
        Some(((_, timers), deadline)) => Either::Left(timers.at(deadline)),
        None => Either::Right(tokio::time::sleep(duration)),
    }
}

/// The timer queue of one Tokio runtime. One alarm wakes the runtime's thread when the first timer is due.
#[derive(Clone, Debug)]
pub(crate) struct Timers(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    alarm: Alarm,
    /// The queue stores deadlines as whole milliseconds since this instant, so that timers with almost equal deadlines
    /// expire together.
    origin: Instant,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The wakers of the pending timers, keyed by deadline in milliseconds and by a serial number.
    wakers: BTreeMap<(u64, u64), Waker>,
    serial: u64,
    alarm_ms: Option<u64>,
}

impl Timers {
    /// Starts the timers of the current runtime, which must be single-threaded.
    pub(crate) fn start() -> io::Result<Timers> {
        let shared = Shared { alarm: Alarm::new()?, origin: clock::now(), queue: Mutex::default() };
        let (timers, runtime) = (Timers(Arc::new(shared)), Handle::current());
        runtime.spawn(timers.clone().wake_when_due());
        STARTED.set(Some((runtime.id(), timers.clone())));
        Ok(timers)
    }

    pub(crate) fn at(&self, deadline: Instant) -> Timer {
        Timer { shared: self.0.clone(), deadline, key: None }
    }

    async fn wake_when_due(self) {
        let mut due = Vec::new();
        loop {
            self.0.alarm.expired().await;
            {
                let (mut queue, now) = (self.0.queue.lock(), clock::now());
                while let Some(first) = queue.wakers.first_entry().filter(|it| self.0.instant(it.key().0) <= now) {
                    due.push(first.remove());
                }
                queue.alarm_ms = None;
                self.0.set_alarm(&mut queue);
            }
            due.drain(..).for_each(Waker::wake);
        }
    }
}

impl Shared {
    fn instant(&self, ms: u64) -> Instant {
        self.origin + Duration::from_millis(ms)
    }

    /// Sets the alarm to the earliest deadline in the queue, unless it is already set at most `EARLY_MS_MAX` before
    /// that.
    fn set_alarm(&self, queue: &mut Queue) {
        let Some((&(first, _), _)) = queue.wakers.first_key_value() else { return };
        if queue.alarm_ms.is_none_or(|alarm| first < alarm || first - alarm > EARLY_MS_MAX) {
            queue.alarm_ms = Some(first);
            self.alarm.set(self.instant(first).saturating_duration_since(clock::now()));
        }
    }
}

/// A future that completes at a deadline. Any thread may poll or reset it.
#[derive(Debug)]
pub(crate) struct Timer {
    shared: Arc<Shared>,
    deadline: Instant,
    /// The key under which the last poll has put its waker into the queue.
    key: Option<(u64, u64)>,
}

impl Timer {
    /// Changes the deadline, which takes effect at the next poll.
    pub(crate) fn reset(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Timer { shared, deadline, key } = self.get_mut();
        if *deadline <= clock::now() {
            return Poll::Ready(());
        }
        let ms = u64::try_from((*deadline - shared.origin).as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        let mut queue = shared.queue.lock();
        if let Some(waker) = key.filter(|key| key.0 == ms).and_then(|key| queue.wakers.get_mut(&key)) {
            waker.clone_from(cx.waker());
            return Poll::Pending;
        }
        queue.serial += 1;
        let new_key = (ms, queue.serial);
        if let Some(old_key) = key.replace(new_key) {
            queue.wakers.remove(&old_key);
        }
        queue.wakers.insert(new_key, cx.waker().clone());
        shared.set_alarm(&mut queue);
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let Some(key) = self.key else { return };
        let mut queue = self.shared.queue.lock();
        if queue.wakers.remove(&key).is_some() {
            self.shared.set_alarm(&mut queue);
        }
    }
}

impl mesh::Timers for Timers {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn mesh::AsyncTimer>> {
        Box::pin(self.at(deadline))
    }
}

impl mesh::AsyncTimer for Timer {
    fn reset(self: Pin<&mut Self>, deadline: Instant) {
        self.get_mut().reset(deadline);
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        Future::poll(self, cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
    use tokio::time::timeout;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);
    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn each_timer_completes_and_none_before_its_deadline() {
        let (timers, start) = (Timers::start().unwrap(), clock::now());
        let deadlines = [90, 0, 20, 21, 20, 70].map(|ms| start + Duration::from_millis(ms));
        let lateness = |deadline| timers.at(deadline).map(move |()| clock::now().checked_duration_since(deadline));
        let all = FuturesUnordered::from_iter(deadlines.map(lateness)).collect::<Vec<_>>();
        assert!(timeout(LIMIT, all).await.unwrap().iter().all(Option::is_some));
        assert!(timers.0.queue.lock().wakers.is_empty());
    }

    #[tokio::test]
    async fn a_sleep_uses_the_timers_only_of_its_own_runtime() {
        timeout(LIMIT, sleep(Duration::ZERO)).await.unwrap();
        let (timers, mut sleeping) = (Timers::start().unwrap(), Box::pin(sleep(HOUR)));
        assert_eq!(((&mut sleeping).now_or_never(), timers.0.queue.lock().wakers.len()), (None, 1));
        let other = runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let mut elsewhere = Box::pin({
            let _entered = other.enter();
            sleep(HOUR)
        });
        assert_eq!(((&mut elsewhere).now_or_never(), timers.0.queue.lock().wakers.len()), (None, 1));
        other.shutdown_background();
    }

    #[tokio::test]
    async fn another_thread_can_move_a_timer_to_an_earlier_time() {
        let mut timer = Timers::start().unwrap().at(clock::now() + HOUR);
        assert!((&mut timer).now_or_never().is_none());
        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            timer.reset(clock::now() + Duration::from_millis(20));
            runtime::Builder::new_current_thread().build().unwrap().block_on(timer);
            sender.send(())
        });
        timeout(LIMIT, receiver).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn the_alarm_follows_a_postponed_or_dropped_timer() {
        let (timers, start) = (Timers::start().unwrap(), clock::now());
        let alarm_hours = || timers.0.queue.lock().alarm_ms.unwrap() / 3_600_000;
        let [mut first, mut second] = [1, 3].map(|hours| timers.at(start + HOUR * hours));
        assert_eq!([(&mut first).now_or_never(), (&mut second).now_or_never()], [None; 2]);
        assert_eq!(alarm_hours(), 1);
        first.reset(start + HOUR * 2);
        assert_eq!(((&mut first).now_or_never(), alarm_hours()), (None, 2));
        drop(first);
        assert_eq!(alarm_hours(), 3);
    }
}
