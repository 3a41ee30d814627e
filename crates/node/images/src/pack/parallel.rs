//! A parallel map that yields its results in order.

use std::sync::mpsc::sync_channel;

/// Number of results that each thread may buffer.
const QUEUE_DEPTH: usize = 2;
/// Maximum number of worker threads. A single thread consumes all results, so additional workers would sit
/// idle while using memory.
const MAX_THREADS: usize = 8;

/// Runs `work` on the items in parallel. Calls `take` with each result on the calling thread, in the order of
/// `items`. Stops as soon as `take` returns an error.
pub(super) fn in_order<I: Sync, T: Send, E>(
    items: &[I],
    work: impl Fn(&I) -> T + Sync,
    mut take: impl FnMut(&I, T) -> Result<(), E>,
) -> Result<(), E> {
    if items.len() < 2 {
        return items.iter().try_for_each(|item| take(item, work(item)));
    }
    let threads =
        std::thread::available_parallelism().map_or(1, usize::from).min(items.len()).min(MAX_THREADS);
    std::thread::scope(|scope| {
        let start = |first| {
            let (done, results) = sync_channel(QUEUE_DEPTH);
            let work = &work;
            // Sending fails only after `take` has failed.
            scope.spawn(move || {
                items.iter().skip(first).step_by(threads).all(|item| done.send(work(item)).is_ok())
            });
            results
        };
        let results: Vec<_> = (0..threads).map(start).collect();
        for (item, results) in items.iter().zip(results.iter().cycle()) {
            // The thread panicked. The scope will propagate the panic.
            let Ok(result) = results.recv() else { break };
            take(item, result)?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_come_in_order_and_an_error_ends_the_work() {
        let (items, mut taken): (Vec<u32>, _) = ((0..1000).collect(), Vec::new());
        let take = |item: &u32, double| {
            taken.push(double);
            if *item == 499 { Err("enough") } else { Ok(()) }
        };
        assert_eq!(in_order(&items, |item| item * 2, take), Err("enough"));
        assert!(taken.into_iter().eq((0..1000).step_by(2)));
    }
}
