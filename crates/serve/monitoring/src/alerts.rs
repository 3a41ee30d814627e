//! What is wrong, why, and what to do about it.
//!
//! Each node looks at itself, and each manager at the cluster. The panel shows the alerts, `GET /gantry/alerts` lists them,
//! and web hooks are told when one begins and ends. Users change the rules in a file.

mod certificates;
mod cluster;
mod crash_loops;
mod custom;
mod node;
mod routes;
pub mod rules;
mod volumes;
mod webhook;

use crate::Monitor;
use gantry_endpoints::monitoring::{self as api, Severity};
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use rules::{ActiveRules, Rules};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time between two looks.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(5);

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    /// The rule, such as `DiskFull`.
    pub rule: Cow<'static, str>,
    /// How bad it is.
    pub severity: Severity,
    /// The node, service or container.
    pub about: String,
    /// What is wrong and why, in a sentence.
    pub summary: String,
    /// What to do. A command line at the end stands between backticks.
    pub advice: String,
    /// When it began.
    pub since: Timestamp,
    /// Whether every manager sees it.
    is_of_cluster: bool,
    /// For how long it must be so before anybody is told.
    pending_for: Duration,
}

impl From<Alert> for api::Alert {
    fn from(Alert { rule, severity, about, summary, advice, since, is_of_cluster, .. }: Alert) -> Self {
        Self {
            rule: rule.into_owned(),
            severity,
            about,
            summary,
            advice,
            since,
            is_of_cluster,
            node: String::new(),
        }
    }
}

impl Alert {
    fn new(rule: impl Into<Cow<'static, str>>, severity: Severity, about: impl Into<String>) -> Alert {
        Alert {
            rule: rule.into(),
            severity,
            about: about.into(),
            summary: String::new(),
            advice: String::new(),
            since: Timestamp::UNIX_EPOCH,
            is_of_cluster: false,
            pending_for: Duration::ZERO,
        }
    }

    fn summary(mut self, summary: impl Into<String>) -> Alert {
        self.summary = summary.into();
        self
    }

    fn advice(mut self, advice: impl Into<String>) -> Alert {
        self.advice = advice.into();
        self
    }

    /// Many things are wrong for a moment and then mend themselves.
    fn after(mut self, seconds: u64) -> Alert {
        self.pending_for = Duration::from_secs(seconds);
        self
    }

    fn is_due(&self, now: Timestamp) -> bool {
        now.duration_since(self.since).unsigned_abs() >= self.pending_for
    }
}

/// The present alerts, by rule and subject.
#[derive(Debug, Default)]
pub struct Alerts {
    all: Mutex<BTreeMap<(Cow<'static, str>, String), Alert>>,
    /// `None` before the first evaluation.
    baseline: Mutex<Option<Baseline>>,
    invalid_routes: Mutex<routes::InvalidRoutes>,
    crash_loops: Mutex<crash_loops::CrashLoops>,
}

/// The first evaluation since the daemon started, or since this node gained or lost a leader. Without a leader,
/// most rules of the cluster are not evaluated.
#[derive(Debug, Clone, Copy)]
struct Baseline {
    at: Timestamp,
    has_leader: bool,
}

/// What has changed between two looks.
#[derive(Debug, Default, PartialEq, Eq)]
struct AlertChanges {
    begun: Vec<Alert>,
    ended: Vec<Alert>,
}

impl Alerts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(Cow<'static, str>, String), Alert>> {
        self.all.lock()
    }

    /// Those that have lasted long enough, the worst first.
    pub fn current(&self) -> Vec<api::Alert> {
        let now = Timestamp::now();
        let mut due: Vec<api::Alert> =
            self.lock().values().filter(|alert| alert.is_due(now)).cloned().map(Into::into).collect();
        due.sort_by_key(|alert| (alert.severity, alert.since));
        due
    }

    /// The same; `None` before the first look.
    pub fn known(&self) -> Option<Vec<api::Alert>> {
        let is_evaluated = self.baseline.lock().is_some();
        is_evaluated.then(|| self.current())
    }

    /// Whether the absence of an alert can be trusted. It cannot while a condition that was already present at the
    /// baseline is pending, because that may have been firing before a restart or an election.
    pub(crate) fn is_settled(&self, has_leader: bool, now: Timestamp) -> bool {
        let baseline = *self.baseline.lock();
        baseline.is_some_and(|baseline| {
            baseline.has_leader == has_leader
                && self.lock().values().all(|alert| alert.since > baseline.at || alert.is_due(now))
        })
    }

    /// Records that an evaluation is complete.
    fn mark_evaluated(&self, has_leader: bool, now: Timestamp) {
        let mut baseline = self.baseline.lock();
        if baseline.is_none_or(|baseline| baseline.has_leader != has_leader) {
            *baseline = Some(Baseline { at: now, has_leader });
        }
    }

    /// Takes the result of a look.
    fn update(&self, found: Vec<Alert>, now: Timestamp, before: Timestamp) -> AlertChanges {
        let mut known = self.lock();
        let mut news = AlertChanges::default();
        let mut next = BTreeMap::new();
        for mut alert in found {
            let key = (alert.rule.clone(), alert.about.clone());
            // Two nodes may have one name.
            if next.contains_key(&key) {
                continue;
            }
            let old = known.remove(&key);
            alert.since = old.as_ref().map_or(now, |old| old.since);
            if alert.is_due(now) && old.is_none_or(|old| !old.is_due(before)) {
                news.begun.push(alert.clone());
            }
            next.insert(key, alert);
        }
        news.ended =
            std::mem::replace(&mut *known, next).into_values().filter(|old| old.is_due(before)).collect();
        news
    }
}

/// Looks again and again until the daemon stops.
pub async fn watch(monitor: Arc<Monitor>, stop: CancellationToken) {
    let mut before = Timestamp::now();
    let mut current = ActiveRules::default();
    while stop.run_until_cancelled(tokio::time::sleep(EVALUATION_INTERVAL)).await.is_some() {
        let now = Timestamp::now();
        let refused = current.refresh(monitor.settings.alert_rules.as_deref(), &monitor.name);
        let had_leader = monitor.cluster.has_leader();
        let found = evaluate(&monitor, &current.rules).into_iter().chain(refused).collect();
        let news = monitor.alerts.update(found, now, before);
        monitor.alerts.mark_evaluated(had_leader && monitor.cluster.has_leader(), now);
        before = now;
        for alert in &news.begun {
            tracing::warn!(rule = %alert.rule, about = alert.about, "{}", alert.summary);
        }
        for alert in &news.ended {
            tracing::info!(rule = %alert.rule, about = alert.about, "it is over: {}", alert.summary);
        }
        webhook::notify(&monitor, news.begun, news.ended, now);
    }
}

fn evaluate(monitor: &Monitor, rules: &Rules) -> Vec<Alert> {
    let mut found = cluster::evaluate(monitor, rules);
    found.extend(node::evaluate(monitor, rules));
    found.extend(custom::evaluate(monitor, rules));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_are_unsettled_after_a_start_and_after_an_election() {
        let alerts = Alerts::default();
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let evaluate = |services: &[&str], has_leader, second| {
            let pending = |name: &&str| Alert::new("TasksMissing", Severity::Critical, *name).after(30);
            alerts.update(services.iter().map(pending).collect(), at(second), at(second - 5));
            alerts.mark_evaluated(has_leader, at(second));
        };
        assert!(alerts.known().is_none() && !alerts.is_settled(false, at(0)));
        evaluate(&[], false, 5);
        assert!(alerts.is_settled(false, at(5)));
        assert!(!alerts.is_settled(true, at(6)), "the cluster was not evaluated");
        evaluate(&["old"], true, 10);
        assert!(!alerts.is_settled(true, at(10)), "it may have been firing before");
        evaluate(&["old", "new"], true, 40);
        assert!(alerts.is_settled(true, at(40)));
    }

    #[test]
    fn an_alert_is_told_once_and_only_if_it_lasts() {
        let alerts = Alerts::default();
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let short = || vec![Alert::new("Short", Severity::Warning, "web").after(10); 2];
        assert_eq!(alerts.update(short(), at(100), at(95)), AlertChanges::default());
        assert_eq!(alerts.update(short(), at(105), at(100)), AlertChanges::default());
        let begun = alerts.update(short(), at(110), at(105)).begun;
        assert_eq!((begun.len(), begun[0].since), (1, at(100)));
        assert_eq!(alerts.update(short(), at(115), at(110)), AlertChanges::default());
        assert_eq!(alerts.update(Vec::new(), at(120), at(115)).ended.len(), 1);
        assert_eq!(alerts.update(short(), at(125), at(120)), AlertChanges::default());
        assert_eq!(
            alerts.update(Vec::new(), at(130), at(125)),
            AlertChanges::default(),
            "nobody had heard of it"
        );
    }
}
