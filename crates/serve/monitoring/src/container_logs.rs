//! Exports container output as OpenTelemetry logs. Only output written since the daemon started is exported.

use crate::EXPORTED_LABELS;
use crate::Monitor;
use futures_util::StreamExt;
use gantry_engine::{ContainerView, LogOptions, StdStream};
use gantry_model::container::ContainerStatus;
use gantry_telemetry::message::{Log, Source};
use jiff::Timestamp;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The interval for polling for new containers.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Follows and exports the logs of all running containers until `stop` is canceled.
pub async fn follow_all(monitor: Arc<Monitor>, stop: CancellationToken) {
    let first = Timestamp::now();
    let mut followed: HashMap<String, JoinHandle<Timestamp>> = HashMap::new();
    // Where to continue if a container runs again.
    let mut known: HashMap<String, Timestamp> = HashMap::new();
    loop {
        for (id, task) in Vec::from_iter(followed.extract_if(|_, task| task.is_finished())) {
            known.insert(id, task.await.unwrap_or_else(|_| Timestamp::now()));
        }
        let all = monitor.engine.containers.list();
        let here: HashSet<&str> = all.iter().map(|view| view.id.as_str()).collect();
        known.retain(|id, _| here.contains(id.as_str()));
        for view in &all {
            let id = view.id.to_string();
            if view.state.status == ContainerStatus::Running && !followed.contains_key(&id) {
                // The previous daemon exported everything before this one started. Read a new container from
                // its creation, because its first output may predate its recorded start time.
                let begun = known.remove(&id).unwrap_or_else(|| view.created.max(first));
                let (monitor, attributes) = (Arc::clone(&monitor), attributes(&monitor, view));
                followed.insert(id.clone(), gantry_task::spawn(follow(monitor, id, begun, attributes)));
            }
        }
        if stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            return followed.into_values().for_each(|task| task.abort());
        }
    }
}

fn attributes(monitor: &Monitor, view: &ContainerView) -> Arc<[(&'static str, String)]> {
    let labels = &view.spec.program.labels;
    let service = labels.get("com.docker.swarm.service.name").unwrap_or(&view.name);
    let mut all = vec![
        ("service.name", service.clone()),
        ("container.id", view.id.to_string()),
        ("container.name", view.name.clone()),
        ("container.image.name", monitor.engine.image_name(view)),
        ("host.name", monitor.name.clone()),
    ];
    all.extend(
        EXPORTED_LABELS.iter().filter_map(|(label, _, name)| Some((*name, labels.get(*label)?.clone()))),
    );
    all.into()
}

/// Exports a log until its container exits. Returns the time just after the last line.
async fn follow(
    monitor: Arc<Monitor>,
    id: String,
    mut since: Timestamp,
    attributes: Arc<[(&'static str, String)]>,
) -> Timestamp {
    let options = LogOptions { since: Some(since), follow: true, ..LogOptions::default() };
    // The container may have been removed, or may not have a readable log.
    let Ok(mut lines) = monitor.engine.processes.logs(&id, options).await else { return since };
    while let Some(Ok(line)) = lines.next().await {
        let text = String::from_utf8_lossy(&line.bytes).trim_end_matches('\n').to_owned();
        let stream = if line.stream == StdStream::Stderr { "stderr" } else { "stdout" };
        let fields = vec![("log.iostream", stream.to_owned())];
        let log = Log {
            time: line.time,
            level: "",
            text,
            fields,
            source: Source::Container(Arc::clone(&attributes)),
            span_context: None,
        };
        // Backpressure is safe here, because the log is stored on disk.
        if !gantry_telemetry::log(log).await {
            break;
        }
        since = line.time + Duration::from_nanos(1);
    }
    since
}
