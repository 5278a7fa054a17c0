//! Lets a thread send what its tasks have written to pipes, once all its ready tasks have run. Their writes then share
//! packets, and wake no other thread.
//!
//! Invariant: a deferred task is polled by the thread's [`Transmitter`], or goes to the mesh thread when that ends.

use std::{
    cell::RefCell,
    convert::Infallible,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use super::{SENDING, Shared, run_woken};

thread_local! {
    /// The inline tasks that this thread has woken outside `run_woken`, and the waker of its [`Transmitter`].
    static DEFERRED: RefCell<Option<(Vec<Arc<Shared>>, Waker)>> = const { RefCell::new(None) };
}

/// Leaves a woken task to this thread's [`Transmitter`]. Returns false if the thread has none.
pub(super) fn defer(task: &Arc<Shared>) -> bool {
    let push = |deferred: &RefCell<Option<(Vec<_>, Waker)>>| {
        let mut deferred = deferred.borrow_mut();
        let (tasks, transmitter) = deferred.as_mut()?;
        tasks.push(task.clone());
        transmitter.wake_by_ref();
        Some(())
    };
    DEFERRED.try_with(push) == Ok(Some(()))
}

/// A future that transmits what the other tasks of its thread have written to the mesh, in place of the mesh thread. It
/// never completes. A thread may run only one, and must not block while it does.
#[derive(Debug, Default)]
pub struct Transmitter {
    /// It must stay on the thread whose tasks it serves.
    _local: PhantomData<*const ()>,
}

impl Future for Transmitter {
    type Output = Infallible;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Infallible> {
        if let Some((tasks, _)) = DEFERRED.replace(Some((Vec::new(), cx.waker().clone()))) {
            run_woken(SENDING, || tasks.into_iter().for_each(Wake::wake));
        }
        Poll::Pending
    }
}

impl Drop for Transmitter {
    fn drop(&mut self) {
        DEFERRED.take().into_iter().flat_map(|(tasks, _)| tasks).for_each(|task| task.wake_host());
    }
}
