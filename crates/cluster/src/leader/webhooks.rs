//! Tells the web hooks of jobs about runs that have failed. The run says in the store that this is still to do, so the next
//! leader does what this one could not. A hook may therefore be told twice.

use super::Term;
use crate::control;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gantry_model::job::{JobSpec, Run, RunId};
use gantry_planner::{Change, Object};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How often to look for such runs.
const LOOK: Duration = Duration::from_millis(500);
/// How long a hook may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// The first pause after a refusal. Each later one is twice as long.
const PAUSE: Duration = Duration::from_secs(1);
/// How long after the end of its run a message is given up.
const LONGEST: Duration = Duration::from_secs(600);

pub async fn run(term: Term) {
    let (mut telling, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        tokio::select! {
            Some(job) = telling.next() => drop(busy.remove(&job)),
            () = tokio::time::sleep(LOOK) => {}
            () = term.end.cancelled() => return,
        }
        let mut untold: Vec<Arc<Run>> = term.manager.store.read().untold_runs().cloned().collect();
        // Each hook gets one message at a time, the oldest first.
        untold.sort_unstable_by_key(|run| run.number);
        for run in untold.into_iter().filter(|run| busy.insert(run.job_id.clone())) {
            let term = &term;
            telling.push(async move {
                tell(term, &run).await;
                while mark_told(term, &run.id).await.is_err() && term.pause(PAUSE).await {}
                run.job_id.clone()
            });
        }
    }
}

async fn tell(term: &Term, run: &Run) {
    let store = &term.manager.store;
    // Chat systems show the field `text`.
    let text = format!("Run {} of job {} has ended as {}: {}", run.number, run.job, run.state, run.reason);
    let message = serde_json::json!({"text": text, "Run": Run { untold: false, ..run.clone() }}).to_string();
    let address = || Some(JobSpec::of(&store.read().service(&run.job_id)?.spec).ok()??.webhook);
    let is_fresh =
        || run.ended_at.is_some_and(|end| store.now().duration_since(end).unsigned_abs() < LONGEST);
    // Otherwise messages could pile up faster than a hook that hangs lets them go. A new leader gives each one a try.
    if !is_fresh() && term.since.elapsed() > LONGEST {
        return tracing::warn!(job = run.job, run = run.number, "a web hook is too far behind to be told");
    }
    let mut pause = PAUSE;
    while let Some(address) = address().filter(|address| !address.is_empty()) {
        let told = tokio::time::timeout(PATIENCE, term.manager.executor.tell(&address, message.clone()));
        let error = match told.await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it does not answer".to_owned(),
        };
        if !is_fresh() {
            return tracing::warn!(job = run.job, run = run.number, error, "tell a web hook about a failure");
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}

async fn mark_told(term: &Term, id: &RunId) -> crate::Result<()> {
    control::commit(&term.manager, |state| {
        let told = state.run(id).map(|run| Object::Run(Box::new(Run { untold: false, ..Run::clone(run) })));
        Ok((told.map(Change::replace).into_iter().collect(), ()))
    })
    .await
}
