//! Type-erased spawning of Tokio tasks, to reduce binary size.
//!
//! Tokio's task implementation is generic over the future or closure, so rustc generates up to four copies
//! for every call site of `tokio::spawn` and `spawn_blocking`. These copies used to make up a fifth of the
//! daemon's code. With [`spawn`], [`spawn_blocking`] and [`boxed`], it is compiled at most once per output
//! type, at the cost of an allocation per task.
//!
//! The [`idle`] module signals when a burst of work has finished.
//!
//! # Examples
//!
//! ```
//! let runtime = tokio::runtime::Builder::new_current_thread().build()?;
//! let sum = runtime.block_on(async { gantry_task::spawn_blocking(|| 2 + 2).await })?;
//! assert_eq!(sum, 4);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod idle;

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::task::{JoinError, JoinHandle};

type Erased = Box<dyn Any + Send>;

/// Erases the type of a future, for `TaskTracker::spawn`, `JoinSet::spawn` and similar methods.
pub fn boxed<T>(future: impl Future<Output = T> + Send + 'static) -> Pin<Box<dyn Future<Output = T> + Send>> {
    Box::pin(future)
}

/// Spawns a boxed future, like [`tokio::spawn`].
///
/// # Panics
///
/// Panics outside a Tokio runtime.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(boxed(future))
}

/// Runs `work` on the blocking thread pool, like [`tokio::task::spawn_blocking`]. It is scheduled immediately
/// and keeps running if the returned future is dropped.
///
/// # Panics
///
/// Panics outside a Tokio runtime.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking(spawn_erased(Box::new(move || Box::new(work()))), PhantomData)
}

/// Runs `work`, which may take long and may borrow, after the other tasks have moved to another thread. On a
/// runtime with a single thread, it just runs `work`.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    use tokio::runtime::{Handle, RuntimeFlavor};
    if !Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread) {
        return work();
    }
    let (mut work, mut output) = (Some(work), None);
    tokio::task::block_in_place(&mut (|| output = work.take().map(|it| it())) as &mut dyn FnMut());
    output.expect("the closure has run once")
}

fn spawn_erased(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    tokio::task::spawn_blocking(work)
}

/// The future returned by [`spawn_blocking`]. Resolves to an error if the closure panics or the runtime shuts
/// down before it runs.
#[derive(Debug)]
pub struct Blocking<T>(JoinHandle<Erased>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let downcast = |output: Erased| {
            *output.downcast().expect("the task's output should have the return type of the spawned closure")
        };
        Pin::new(&mut self.0).poll(context).map_ok(downcast)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_value_or_its_panic() {
        assert_eq!(spawn_blocking(|| "done".to_owned()).await.unwrap(), "done");
        assert!(spawn_blocking::<()>(|| panic!("on purpose")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn blocking_work_runs_without_being_awaited() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(move || sender.send(7)));
        assert_eq!(receiver.await, Ok(7));
    }
}
