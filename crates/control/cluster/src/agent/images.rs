//! Reports this node's images to the tracker, and fetches those that the tracker asks for.
//!
//! A node reports when its images change, in each new session, and every second during a transfer. The reply
//! lists all open requests, so a lost message is made up for by the next.

use super::{Agent, ConnectionState};
use gantry_planner::image_distribution::{Call, Report, Requests};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};

/// Interval for reporting progress, and for retrying a report.
const INTERVAL: Duration = Duration::from_secs(1);
/// Lets a burst of changes share one report.
const MIN_INTERVAL: Duration = Duration::from_millis(20);

/// Runs until the agent stops.
pub async fn run(agent: Agent) {
    agent.shared.stop.run_until_cancelled(report(&agent)).await;
}

async fn report(agent: &Agent) {
    let executor = &agent.shared.config.executor;
    let (Some(mut changes), mut link) = (executor.watch_images(), agent.shared.link.subscribe()) else {
        return;
    };
    let (mut tasks, mut started) = (JoinSet::new(), BTreeMap::<String, AbortHandle>::new());
    let (mut reported, mut results) = (None, BTreeMap::new());
    loop {
        if link.has_changed().unwrap_or(false) {
            reported = None;
        }
        if link.wait_for(|link| *link == ConnectionState::Up).await.is_err() {
            return;
        }
        changes.mark_unchanged();
        // A transfer that ends in between is then listed twice, and not at neither place.
        let (transfers, images) = (executor.image_transfers(), executor.images());
        let is_receiving = !transfers.is_empty();
        let changed = (reported.take().as_ref() != Some(&images)).then(|| images.clone());
        let call = Call::Report(Report { images: changed, transfers, results: results.clone() });
        match agent.tracker().call::<Requests>(&call).await {
            Err(error) => tracing::debug!(%error, "failed to report this node's images"),
            Ok(requests) => {
                reported = Some(images);
                results.retain(|name, _| requests.contains_key(name));
                started
                    .extract_if(.., |name, _| !requests.contains_key(name))
                    .for_each(|(_, task)| task.abort());
                for (name, spec) in requests {
                    let executor = Arc::clone(executor);
                    started.entry(name.clone()).or_insert_with(|| {
                        tasks.spawn(gantry_task::boxed(
                            async move { (name, executor.ensure_images(&spec).await) },
                        ))
                    });
                }
            }
        }
        tokio::time::sleep(MIN_INTERVAL).await;
        tokio::select! {
            Some(ended) = tasks.join_next() => if let Ok((name, result)) = ended {
                let error = result.err().map(|error| error.to_string());
                error.iter().for_each(|error| tracing::warn!(request = name, error, "failed to fetch an image in advance"));
                results.insert(name, error);
            },
            Ok(()) = changes.changed() => {}
            Ok(()) = link.changed() => reported = None,
            () = agent.shared.image_request.notified() => {}
            () = tokio::time::sleep(INTERVAL), if is_receiving || reported.is_none() => {}
        }
    }
}
