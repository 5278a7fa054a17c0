//! Tasks that the thread that wakes them may run itself, instead of waking the mesh thread.
//!
//! Sending a frame takes two tasks: the lane's writer and QUIC's connection driver. For a small frame, waking the mesh
//! thread costs about as much as running both, and delays the frame. Inside [`run_woken`], the caller runs them.
//! Receiving is similar, with QUIC's endpoint, the connection driver and the lane's reader.
//!
//! Invariants:
//! - Every wake-up is followed by a poll, on the waking thread or on the mesh thread.
//! - The caller of [`run_woken`] stays within a [`Budget`], and skips a task that another thread is polling. A panic
//!   ends only the task, as it does on the mesh thread.
//! - The future is dropped when its [`InlineTask`] is, even while wakers exist.

mod deferred;

use std::{
    cell::RefCell,
    collections::VecDeque,
    io,
    net::UdpSocket,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::Instant,
};

use parking_lot::Mutex;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use smallvec::SmallVec;
use tokio::runtime::Handle;

pub use self::deferred::Transmitter;
use crate::Timers;

/// The most polls of one [`run_woken`], in all and per task.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    polls: usize,
    polls_per_task: usize,
}

/// Enough for every lane of twelve links, whose frames then share a packet. One poll of a link sends about twenty
/// packets at most, so large transfers and sends to many peers continue on the mesh thread.
pub(crate) const SENDING: Budget = Budget { polls: 60, polls_per_task: 1 };
/// Enough for a batch of packets from different peers. The endpoint yields after a large batch, and a link may have to
/// return flow control credit, so a task gets a second poll.
pub(crate) const RECEIVING: Budget = Budget { polls: 96, polls_per_task: 2 };

type Boxed = Pin<Box<dyn Future<Output = ()> + Send>>;

thread_local! {
    /// The tasks that this thread has woken inside `run_woken`; `None` outside it.
    static WOKEN: RefCell<Option<VecDeque<Arc<Shared>>>> = const { RefCell::new(None) };
}

/// Calls `work`, then polls the inline tasks that it woke, and those that they wake. Not reentrant.
pub(crate) fn run_woken<T>(budget: Budget, work: impl FnOnce() -> T) -> T {
    let _scope = Scope::enter();
    let result = work();
    let mut polled = SmallVec::<_, { SENDING.polls }>::new();
    while let Some(task) = WOKEN.with_borrow_mut(|woken| woken.as_mut()?.pop_front()) {
        let poll = || task.future.try_lock().is_some_and(|mut future| task.poll(&mut future).is_pending());
        let earlier_polls = polled.iter().filter(|earlier| **earlier == Arc::as_ptr(&task)).count();
        let may_poll = polled.len() < budget.polls && earlier_polls < budget.polls_per_task;
        if may_poll && catch_unwind(AssertUnwindSafe(poll)).unwrap_or(false) {
            polled.push(Arc::as_ptr(&task));
        } else {
            task.wake_host();
        }
    }
    result
}

/// The time during which this thread collects the tasks that it wakes. Those left at its end go to the mesh thread.
struct Scope;

impl Scope {
    fn enter() -> Scope {
        let outer = WOKEN.replace(Some(VecDeque::new()));
        debug_assert!(outer.is_none(), "run_woken is not reentrant");
        Scope
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        WOKEN.take().iter().flatten().for_each(|task| task.wake_host());
    }
}

/// A future that [`run_woken`] may poll too. It must be spawned on the mesh thread, which handles all other wake-ups.
pub(crate) struct InlineTask(Arc<Shared>);

struct Shared {
    /// `None` once the future has completed or was dropped.
    future: Mutex<Option<Boxed>>,
    /// Wakes the task on the mesh thread.
    host: Mutex<Waker>,
}

impl InlineTask {
    pub(crate) fn new(future: Boxed) -> InlineTask {
        InlineTask(Arc::new(Shared { future: Mutex::new(Some(future)), host: Mutex::new(Waker::noop().clone()) }))
    }
}

impl Future for InlineTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.host.lock().clone_from(cx.waker());
        self.0.poll(&mut self.0.future.lock())
    }
}

impl Drop for InlineTask {
    fn drop(&mut self) {
        self.0.future.lock().take();
    }
}

/// Makes a wake-up inside [`run_woken`] wait until the task that causes it has been polled. QUIC wakes a stream's reader
/// under the connection's lock, on which a reader on another thread would block at once.
pub(crate) struct DeferredWaker(Arc<Shared>);

impl DeferredWaker {
    pub(crate) fn new() -> DeferredWaker {
        DeferredWaker(Arc::new(Shared { future: Mutex::new(None), host: Mutex::new(Waker::noop().clone()) }))
    }

    /// The waker to register in place of `waker`.
    pub(crate) fn wrap(&self, waker: &Waker) -> Waker {
        self.0.host.lock().clone_from(waker);
        self.0.clone().into()
    }
}

impl std::fmt::Debug for DeferredWaker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DeferredWaker").finish_non_exhaustive()
    }
}

impl Shared {
    fn poll(self: &Arc<Self>, future: &mut Option<Boxed>) -> Poll<()> {
        // Taken out meanwhile, so that a future that panics is never polled again.
        let Some(mut running) = future.take() else { return Poll::Ready(()) };
        let polled = running.as_mut().poll(&mut Context::from_waker(&Waker::from(self.clone())));
        *future = polled.is_pending().then_some(running);
        polled
    }

    fn wake_host(&self) {
        // Wake a clone, outside the lock: the woken thread may run at once, and needs the lock to register its waker
        // again.
        let host = self.host.lock().clone();
        host.wake();
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        let is_collected = WOKEN.try_with(|woken| woken.borrow_mut().as_mut().map(|it| it.push_back(self.clone())));
        if is_collected != Ok(Some(())) && !deferred::defer(&self) {
            self.wake_host();
        }
    }
}

/// The runtime for quinn. Its tasks are inline tasks, and its timers belong to the mesh thread wherever they are made.
#[derive(Debug)]
pub(crate) struct InlineRuntime {
    mesh_thread: Handle,
    timers: Arc<dyn Timers>,
}

impl InlineRuntime {
    pub(crate) fn new(mesh_thread: Handle, timers: Arc<dyn Timers>) -> InlineRuntime {
        InlineRuntime { mesh_thread, timers }
    }
}

impl Runtime for InlineRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        self.timers.new_timer(at)
    }

    fn spawn(&self, future: Boxed) {
        self.mesh_thread.spawn(InlineTask::new(future));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let _entered = self.mesh_thread.enter();
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use tokio::sync::mpsc;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    /// A started task that adds up the numbers sent to it, and its host's wake-ups.
    struct Adder {
        task: InlineTask,
        numbers: mpsc::UnboundedSender<usize>,
        sum: Arc<AtomicUsize>,
        host: Arc<Count>,
    }

    impl Adder {
        fn start() -> Adder {
            let ((numbers, mut received), sum) = (mpsc::unbounded_channel(), Arc::<AtomicUsize>::default());
            let total = sum.clone();
            let task = InlineTask::new(Box::pin(async move {
                while let Some(number) = received.recv().await {
                    total.fetch_add(number, Relaxed);
                }
            }));
            let mut adder = Adder { task, numbers, sum, host: Arc::default() };
            assert!(adder.poll_on_host().is_pending());
            adder
        }

        fn poll_on_host(&mut self) -> Poll<()> {
            Pin::new(&mut self.task).poll(&mut Context::from_waker(&Waker::from(self.host.clone())))
        }

        fn sum_and_wakeups(&self) -> (usize, usize) {
            (self.sum.load(Relaxed), self.host.0.load(Relaxed))
        }
    }

    #[test]
    fn a_task_runs_on_the_waking_thread_only_inside_run_woken() {
        let adder = Adder::start();
        run_woken(SENDING, || adder.numbers.send(1).unwrap());
        assert_eq!(adder.sum_and_wakeups(), (1, 0));
        adder.numbers.send(2).unwrap();
        assert_eq!(adder.sum_and_wakeups(), (1, 1));
    }

    #[test]
    fn a_transmitter_runs_the_tasks_that_its_thread_has_woken_and_leaves_the_last_to_their_host() {
        let (adder, mut transmitter, woken) = (Adder::start(), Transmitter::default(), Arc::<Count>::default());
        let waker = Waker::from(woken.clone());
        let mut transmit = || assert!(Pin::new(&mut transmitter).poll(&mut Context::from_waker(&waker)).is_pending());
        transmit();
        [1, 2].into_iter().for_each(|number| adder.numbers.send(number).unwrap());
        assert_eq!((adder.sum_and_wakeups(), woken.0.load(Relaxed)), ((0, 0), 1));
        transmit();
        assert_eq!(adder.sum_and_wakeups(), (3, 0));
        adder.numbers.send(4).unwrap();
        drop(transmitter);
        assert_eq!(adder.sum_and_wakeups(), (3, 1));
    }

    #[test]
    fn tasks_beyond_the_limit_go_to_their_host() {
        let adders: Vec<Adder> = (0..SENDING.polls + 2).map(|_| Adder::start()).collect();
        run_woken(SENDING, || adders.iter().for_each(|adder| adder.numbers.send(1).unwrap()));
        let states: Vec<_> = adders.iter().map(Adder::sum_and_wakeups).collect();
        assert_eq!(states, [vec![(1, 0); SENDING.polls], vec![(0, 1); 2]].concat());
    }

    #[test]
    fn a_task_that_another_thread_is_polling_goes_to_its_host() {
        let adder = Adder::start();
        let _polling = adder.task.0.future.lock();
        run_woken(SENDING, || adder.numbers.send(1).unwrap());
        assert_eq!(adder.sum_and_wakeups(), (0, 1));
    }

    #[test]
    fn the_host_completes_after_a_task_has_completed_inline() {
        let mut adder = Adder::start();
        run_woken(SENDING, || adder.numbers = mpsc::unbounded_channel().0);
        assert_eq!((adder.sum_and_wakeups(), adder.poll_on_host()), ((0, 1), Poll::Ready(())));
    }

    #[test]
    fn a_task_that_yields_or_panics_goes_to_its_host() {
        for panics in [false, true] {
            let ((start, started), host) = (tokio::sync::oneshot::channel(), Arc::<Count>::default());
            let mut task = InlineTask::new(Box::pin(async move {
                started.await.unwrap();
                assert!(!panics, "planned");
                tokio::task::yield_now().await;
                std::future::pending::<()>().await;
            }));
            let waker = Waker::from(host.clone());
            let mut poll_on_host = || Pin::new(&mut task).poll(&mut Context::from_waker(&waker));
            assert!(poll_on_host().is_pending());
            run_woken(SENDING, || start.send(()).unwrap());
            assert_eq!((host.0.load(Relaxed), poll_on_host().is_ready()), (1, panics));
        }
    }

    #[test]
    fn dropping_a_task_drops_its_future_although_it_holds_its_own_waker() {
        let Adder { task, numbers, .. } = Adder::start();
        drop(task);
        assert!(numbers.is_closed());
    }
}
