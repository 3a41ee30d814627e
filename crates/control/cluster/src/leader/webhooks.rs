//! Notifies job webhooks of failed runs.
//!
//! Pending notifications are recorded in the store so that a new leader can resume them. Delivery may
//! therefore be duplicated.

use crate::controller::{Controller, Step, Tasks, Term, Watched};
use crate::error::Result;
use crate::manager::writes;
use gantry_model::backoff::Backoff;
use gantry_model::id::ServiceId;
use gantry_model::job::{Run, RunId};
use gantry_planner::{Change, Object, State};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Polling interval for pending notifications.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for one webhook request.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::from_millis(1_000, 3_600_000);
/// Time limit for delivering a notification, measured from the end of the job run. After that, the
/// notification is dropped.
const MAX_MESSAGE_AGE: Duration = Duration::from_secs(600);

/// Controller that delivers notifications, one at a time per job.
#[derive(Default)]
pub struct JobWebhooks(Tasks<ServiceId>);

impl Controller for JobWebhooks {
    const NAME: &'static str = "job-webhooks";
    /// Jobs with a webhook call in flight.
    type Observation = BTreeSet<ServiceId>;
    type Effect = Arc<Run>;

    async fn observe(&mut self, _: &Term) -> Result<BTreeSet<ServiceId>> {
        self.0.take_finished();
        Ok(self.0.running().cloned().collect())
    }

    fn plan(&mut self, state: &State, mut busy: BTreeSet<ServiceId>, now: Timestamp) -> Step<Arc<Run>> {
        let mut runs: Vec<Arc<Run>> = state.unnotified_runs().cloned().collect();
        runs.sort_unstable_by_key(|run| run.number);
        runs.retain(|run| !state.is_recovering() && busy.insert(run.job_id.clone()));
        Step::polling(runs, now, POLL_INTERVAL)
    }

    async fn apply(&mut self, term: &Term, runs: Vec<Arc<Run>>) -> Result<()> {
        for run in runs {
            let term = term.clone();
            self.0.spawn(run.job_id.clone(), async move {
                notify(&term, &run).await;
                while mark_notified(&term, &run.id).await.is_err() {
                    tokio::time::sleep(BACKOFF.initial).await;
                }
            });
        }
        Ok(())
    }

    fn watches(&self) -> &'static [Watched] {
        &[]
    }

    async fn notified(&mut self) {
        self.0.wait().await;
    }
}

async fn notify(term: &Term, run: &Run) {
    let store = &term.manager.store;
    // Chat systems display the `text` field.
    let text =
        format!("Run {} of job {} finished with state {}: {}", run.number, run.job, run.state, run.reason);
    let message =
        serde_json::json!({"text": text, "Run": Run { unnotified: false, ..run.clone() }}).to_string();
    let address = || store.read().settings(&run.job_id).valid_job().map(|job| job.webhook.clone());
    let is_fresh =
        || run.ended_at.is_some_and(|end| store.now().duration_since(end).unsigned_abs() < MAX_MESSAGE_AGE);
    // Drop old notifications so that they cannot pile up behind a hung webhook. A new leader still tries each
    // one once.
    if !is_fresh() && term.since.elapsed() > MAX_MESSAGE_AGE {
        return tracing::warn!(job = run.job, run = run.number, "dropping an expired webhook notification");
    }
    let mut pause = BACKOFF.initial;
    while let Some(address) = address().filter(|address| !address.is_empty()) {
        let told =
            tokio::time::timeout(SEND_TIMEOUT, term.manager.executor.send_webhook(&address, message.clone()));
        let error = match told.await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "request timed out".to_owned(),
        };
        if !is_fresh() {
            return tracing::warn!(
                job = run.job,
                run = run.number,
                error,
                "failed to deliver a job failure webhook"
            );
        }
        tokio::time::sleep(pause).await;
        pause = BACKOFF.after(pause);
    }
}

async fn mark_notified(term: &Term, id: &RunId) -> crate::Result<()> {
    writes::commit(&term.manager, |state| {
        let told =
            state.run(id).map(|run| Object::Run(Box::new(Run { unnotified: false, ..Run::clone(run) })));
        Ok((told.map(Change::replace).into_iter().collect(), ()))
    })
    .await
}
