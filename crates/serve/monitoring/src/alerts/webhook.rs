//! Sends alert notifications in the Prometheus Alertmanager webhook format (version 4).

use super::Alert;
use crate::Monitor;
use bytes::Bytes;
use gantry_model::error::chain;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of delivery attempts per notification.
const MAX_ATTEMPTS: u32 = 5;
/// The delay before the first retry. It doubles after each attempt.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);

/// Notifies every webhook of the firing and resolved alerts in the background.
pub fn notify(monitor: &Monitor, begun: Vec<Alert>, ended: Vec<Alert>, now: Timestamp) {
    let hooks = &monitor.settings.alert_webhooks;
    // A drill must not page anyone.
    if hooks.is_empty() || monitor.cluster.known_state().is_some_and(|state| state.is_recovering()) {
        return;
    }
    // Every manager sees the cluster alerts, but only the leader sends them. If there is no leader, all
    // managers do.
    let speaks = monitor.cluster.is_leader() || !monitor.cluster.has_leader();
    for (mut alerts, status) in [(begun, "firing"), (ended, "resolved")] {
        alerts.retain(|alert| speaks || !alert.is_of_cluster);
        if alerts.is_empty() {
            continue;
        }
        let message = Bytes::from(message(&alerts, status, &monitor.name, now).to_string());
        for hook in hooks {
            gantry_task::spawn(send(hook.clone(), message.clone(), Arc::clone(&monitor.settings.http)));
        }
    }
}

async fn send(hook: String, message: Bytes, config: Arc<gantry_http_client::Config>) {
    let mut pause = INITIAL_BACKOFF;
    for left in (0..MAX_ATTEMPTS).rev() {
        match gantry_http_client::post_json(&hook, message.clone(), &config).await {
            Ok(()) => return,
            Err(error) if left == 0 => {
                tracing::warn!(error = chain(&error), "failed to send an alert notification to a webhook");
            }
            Err(_) => tokio::time::sleep(pause).await,
        }
        pause *= 2;
    }
}

fn message(alerts: &[Alert], status: &str, node: &str, now: Timestamp) -> Value {
    let one = |alert: &Alert| {
        json!({
            "status": status,
            "labels": labels(alert, node),
            "annotations": {"summary": alert.summary, "description": alert.advice},
            "startsAt": alert.since.to_string(),
            "endsAt": if status == "resolved" { now.to_string() } else { "0001-01-01T00:00:00Z".to_owned() },
            "generatorURL": "",
            "fingerprint": format!("{}/{}", alert.rule, alert.about),
        })
    };
    json!({
        "version": "4",
        "groupKey": format!("gantry/{node}"),
        "truncatedAlerts": 0,
        "status": status,
        "receiver": "gantry",
        "groupLabels": {},
        "commonLabels": {"node": node},
        "commonAnnotations": {},
        "externalURL": "",
        "alerts": alerts.iter().map(one).collect::<Vec<Value>>(),
    })
}

fn labels(alert: &Alert, node: &str) -> Value {
    json!({"alertname": alert.rule, "severity": alert.severity, "about": alert.about, "node": node})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::Severity;

    #[test]
    fn a_message_is_what_receivers_of_alertmanager_expect() {
        let alert = Alert::new("DiskFull", Severity::Critical, "node1")
            .summary("It is full.")
            .since(Some(Timestamp::UNIX_EPOCH));
        let message = message(&[alert], "firing", "node1", Timestamp::UNIX_EPOCH);
        assert_eq!(message["version"], "4");
        let alert = &message["alerts"][0];
        assert_eq!(alert["labels"]["alertname"], "DiskFull");
        assert_eq!(alert["labels"]["severity"], "critical");
        assert_eq!(alert["startsAt"], "1970-01-01T00:00:00Z");
    }
}
