//! Lists, searches and retains the logs of the containers of services.

use super::Processes;
use super::logs::Log;
use super::logs::retention::{RetainedLog, describe, eviction_order};
use super::logs::search::{Filter, FoundLine, LogSearch, Searcher};
use crate::container::Container;
use crate::context::blocking;
use crate::error::Result;
use crate::record::LogChoice;
use crate::request::{LogOptions, ResultStream};
use futures_util::{StreamExt, stream};
use gantry_model::id::ContainerId;
use gantry_model::service_log::ServiceLog;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// The result of a bounded part of a search.
#[derive(Debug, Default)]
pub struct SearchStep {
    /// The lines that were found. There may be none.
    pub lines: Vec<FoundLine>,
    /// How long the step has occupied a thread.
    pub cost: Duration,
}

impl Processes {
    /// Lists the logs of the containers of services on this node, including removed containers.
    ///
    /// # Errors
    ///
    /// Fails if the engine is closing.
    pub async fn service_logs(&self) -> Result<Vec<Arc<ServiceLog>>> {
        // A log is retained before its container leaves the index, so this order misses none.
        let existing = Vec::from_iter(self.index.all().iter().filter_map(|it| describe(&it.record())));
        let retention = Arc::clone(&self.retention);
        let retained = blocking("listing logs", move || Ok(retention.list())).await?;
        let all = retained.into_iter().map(|log| log.source).chain(existing.into_iter().map(Arc::new));
        Ok(BTreeMap::from_iter(all.map(|log| (log.container_id.clone(), log))).into_values().collect())
    }

    /// Lists the logs of removed containers, in the order in which they should give way to other data.
    ///
    /// # Errors
    ///
    /// Fails if the engine is closing.
    pub async fn retained_logs(&self) -> Result<Vec<RetainedLog>> {
        let retention = Arc::clone(&self.retention);
        blocking("listing logs", move || Ok(eviction_order(retention.list()).collect())).await
    }

    /// Deletes the log of a removed container, if there is one.
    ///
    /// # Errors
    ///
    /// Fails if its files cannot be deleted.
    pub async fn remove_retained_log(&self, id: ContainerId) -> Result<()> {
        let retention = Arc::clone(&self.retention);
        blocking("deleting a log", move || retention.remove(&id)).await
    }

    /// Retains the log of a container that is about to be removed. A failure is only logged, so that a full
    /// disk does not prevent the removal.
    pub(crate) async fn retain_log(&self, container: &Container) {
        if describe(&container.record()).is_none() {
            return;
        }
        let (record, retention) = (container.record().clone(), Arc::clone(&self.retention));
        let path = self.context.log_path(&container.id);
        let kept = blocking("retaining a log", move || retention.keep(&record, &path, Timestamp::now()));
        if let Err(error) = kept.await {
            tracing::warn!(container = container.id.short(), error = error.full_message(), "a log is lost");
        }
    }

    /// Searches the log of an existing or removed container. The result is empty if the log has expired.
    ///
    /// # Errors
    ///
    /// Fails if the log driver does not support reading, or the files cannot be opened.
    pub async fn search_log(&self, id: &ContainerId, search: LogSearch) -> Result<ResultStream<SearchStep>> {
        let LogSearch { since, until, tail, .. } = search;
        let options = LogOptions { stdout: true, stderr: true, since, until, tail, follow: false };
        if let Ok(container) = self.index.find(id.as_str()) {
            let choice = container.record().log.clone();
            let LogChoice::JsonFile { max_file, .. } = choice else {
                return self.search_plugin(&container, options, search).await;
            };
            let reader =
                Log { path: self.context.log_path(id), max_file, monitor: None }.open(&options).await;
            // If the container was removed meanwhile, some files may have been missed.
            if self.index.find(id.as_str()).is_ok() {
                return Ok(steps(Searcher::new(reader?, search)));
            }
        }
        let (retention, id) = (Arc::clone(&self.retention), id.clone());
        match blocking("opening a log", move || Ok(retention.log(&id))).await? {
            Some(log) => Ok(steps(Searcher::new(log.open(&options).await?, search))),
            None => Ok(Box::pin(stream::empty())),
        }
    }

    async fn search_plugin(
        &self,
        container: &Container,
        options: LogOptions,
        search: LogSearch,
    ) -> Result<ResultStream<SearchStep>> {
        let lines = self.logs_of_plugin(container, options).await?.map(Some).chain(stream::iter([None]));
        Ok(Box::pin(stream::try_unfold((lines, Filter::new(search)), |(mut lines, mut filter)| async move {
            let Some(line) = lines.next().await.map(Option::transpose).transpose()? else { return Ok(None) };
            let (step, filter) = run_step(move || {
                let is_end = line.map(|line| filter.push(line)).is_none();
                Ok((Some(filter.take(is_end)), filter))
            })
            .await?;
            Ok(step.map(|step| (step, (lines, filter))))
        })))
    }
}

fn steps(searcher: Searcher) -> ResultStream<SearchStep> {
    Box::pin(stream::try_unfold(searcher, |mut searcher| async move {
        let (step, searcher) = run_step(move || Ok((searcher.step()?, searcher))).await?;
        Ok(step.map(|step| (step, searcher)))
    }))
}

/// Runs a step on a blocking thread. All searches together use at most one thread per CPU, and take turns.
async fn run_step<T: Send + 'static>(
    step: impl FnOnce() -> Result<(Option<Vec<FoundLine>>, T)> + Send + 'static,
) -> Result<(Option<SearchStep>, T)> {
    static CPUS: LazyLock<Semaphore> =
        LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));
    let permit = CPUS.acquire().await;
    blocking("searching a log", move || {
        let (_permit, start) = (permit, Instant::now());
        let (lines, state) = step()?;
        Ok((lines.map(|lines| SearchStep { lines, cost: start.elapsed() }), state))
    })
    .await
}
