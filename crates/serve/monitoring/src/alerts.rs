//! Alert evaluation. Each alert states a problem, its cause and a remedy.
//!
//! Every node evaluates its local rules, and managers also evaluate the cluster rules. Alerts appear in the
//! dashboard and in `GET /gantry/alerts`, and the leader gets them for the timeline and the channels. A rules
//! file customizes the rules.

mod application_metrics;
mod certificates;
mod channels;
mod cluster;
mod crash_loops;
mod custom;
mod fleet;
mod git;
mod http_errors;
mod image_updates;
mod node;
mod plans;
mod reboot;
mod routes;
pub mod rules;
mod subnets;
mod volumes;

pub use cluster::evaluate_cluster;

use crate::Monitor;
use crate::notifications::QuorumLoss;
use gantry_endpoints::monitoring::{self as api, Severity};
use gantry_model::history::Event;
use gantry_model::time::Time;
use gantry_planner::history::AlertReport;
use gantry_resources::silence::Silences;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use rules::{ActiveRules, Rules};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Sender;
use tokio_util::sync::CancellationToken;

/// The interval between rule evaluations.
pub const EVALUATION_INTERVAL: Duration = Duration::from_secs(5);
/// How long a node waits for the leader to take its alerts. A worker then uses the silences that it has.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A pending or firing alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    /// The rule, such as `DiskFull`.
    pub rule: Cow<'static, str>,
    /// The alert's urgency.
    pub severity: Severity,
    /// The name of the affected node, service or container.
    pub about: String,
    /// The labels that name the team and application, if the alert is about a service or container.
    owner: Option<BTreeMap<String, String>>,
    /// A short description of the problem and its cause.
    pub summary: String,
    /// The suggested remedy. It may end with a command in backticks.
    pub advice: String,
    /// The time at which the alert condition began. If the rule cannot determine that time, this is when the
    /// condition was first observed.
    pub since: Timestamp,
    /// When this daemon first observed the condition.
    first_seen: Timestamp,
    /// Whether this is a cluster-wide alert, which every manager raises.
    is_of_cluster: bool,
    /// How long the condition must persist before the alert fires.
    pending_for: Duration,
    /// Whether the daemon has logged that the alert fires. If so, it also logs its end.
    is_logged: bool,
}

impl From<Alert> for api::Alert {
    fn from(
        Alert { rule, severity, about, owner, summary, advice, since, is_of_cluster, .. }: Alert,
    ) -> Self {
        Self {
            rule: rule.into_owned(),
            severity,
            about,
            owner,
            summary,
            advice,
            since,
            is_of_cluster,
            node: String::new(),
            silenced_by: Vec::new(),
        }
    }
}

impl Alert {
    fn new(rule: impl Into<Cow<'static, str>>, severity: Severity, about: impl Into<String>) -> Alert {
        Alert {
            rule: rule.into(),
            severity,
            about: about.into(),
            owner: None,
            summary: String::new(),
            advice: String::new(),
            since: Timestamp::MAX,
            first_seen: Timestamp::MAX,
            is_of_cluster: false,
            pending_for: Duration::ZERO,
            is_logged: false,
        }
    }

    /// Shows the alert to those who may read the service or container with these labels.
    fn owned_by(mut self, labels: &BTreeMap<String, String>) -> Alert {
        self.owner = Some(gantry_model::team::owner_labels(labels));
        self
    }

    /// Like [`Self::owned_by`], for the service or job that the alert is about.
    fn of_service(self, state: &gantry_planner::State) -> Alert {
        match state.service_named(&self.about) {
            Some(service) => self.owned_by(&service.spec.labels),
            None => self,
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

    /// Sets the time at which the alert condition began. Callers read this time from the cluster state, so
    /// that a daemon restart or a leader election does not reset the alert's age.
    fn since(mut self, since: Option<impl Into<Time>>) -> Alert {
        self.since = since.map_or(Timestamp::MAX, |since| since.into().timestamp());
        self
    }

    /// Delays firing until the condition has lasted this long, to ignore transient problems.
    fn after(mut self, seconds: u64) -> Alert {
        self.pending_for = Duration::from_secs(seconds);
        self
    }

    /// Returns for how long the condition must still last.
    fn remaining(&self, now: Timestamp) -> Duration {
        self.pending_for.saturating_sub(now.duration_since(self.first_seen).unsigned_abs())
    }

    fn is_due(&self, now: Timestamp) -> bool {
        self.remaining(now).is_zero()
    }

    /// Returns the alert as the leader records it. `node` is the name of this node.
    fn report(&self, node: &str, now: Timestamp) -> AlertReport {
        let event = Event {
            time: self.since,
            rule: self.rule.to_string(),
            severity: Some(self.severity),
            about: self.about.clone(),
            node: if self.is_of_cluster { String::new() } else { node.to_owned() },
            message: self.summary.clone(),
            advice: self.advice.clone(),
            ..Event::default()
        };
        let event = self.owner.iter().fold(event, Event::owned_by);
        let pending_seconds =
            u32::try_from(self.remaining(now).as_millis().div_ceil(1000)).unwrap_or(u32::MAX);
        AlertReport { event, pending_seconds, is_sent: false }
    }
}

/// The pending and firing alerts, keyed by rule and subject.
#[derive(Debug, Default)]
pub struct Alerts {
    all: Mutex<BTreeMap<(Cow<'static, str>, String), Alert>>,
    /// The first rule evaluation after the most recent of these events: the daemon started, the cluster
    /// gained a leader, or the cluster lost its leader. `None` until the rules have been evaluated.
    baseline: Mutex<Option<Baseline>>,
    silences: Mutex<Silences>,
    routes: Mutex<routes::RouteRules>,
    crash_loops: Mutex<crash_loops::CrashLoops>,
    certificates: Mutex<certificates::CertificateCache>,
    /// The alerts from the last scrape of the containers' own metrics.
    scraped: Mutex<Vec<Alert>>,
    /// The service counts from the last cluster evaluation, or `None` before the first evaluation.
    service_counts: Mutex<Option<ServiceCounts>>,
    /// On the leader, the result of each evaluation.
    pub(crate) reports: Sender<Vec<AlertReport>>,
}

/// Service counts from the last evaluation.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ServiceCounts {
    /// Services that a user has stopped. The other counts exclude them.
    pub(crate) stopped: usize,
    pub(crate) all: usize,
    /// Services whose desired tasks are all running or finished.
    pub(crate) complete: usize,
}

/// The time of the first rule evaluation, and whether the cluster had a leader at that time. Most cluster
/// rules are skipped while there is no leader. A new baseline is therefore recorded whenever this node sees a
/// leader appear or disappear.
#[derive(Debug, Clone, Copy)]
struct Baseline {
    at: Timestamp,
    has_leader: bool,
}

/// The alerts that fired or resolved in one evaluation.
#[derive(Debug, Default, PartialEq, Eq)]
struct AlertChanges {
    begun: Vec<Alert>,
    ended: Vec<Alert>,
}

impl Alerts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(Cow<'static, str>, String), Alert>> {
        self.all.lock()
    }

    /// Returns the firing alerts, most urgent first.
    pub fn current(&self) -> Vec<api::Alert> {
        let now = Timestamp::now();
        let mut due: Vec<api::Alert> =
            self.lock().values().filter(|alert| alert.is_due(now)).cloned().map(Into::into).collect();
        self.mark_and_sort(&mut due, now);
        due
    }

    pub(crate) fn service_counts(&self) -> Option<ServiceCounts> {
        *self.service_counts.lock()
    }

    pub(crate) fn set_silences(&self, silences: Silences) {
        *self.silences.lock() = silences;
    }

    /// Returns the names of the silences that mute an alert.
    fn silenced_by(&self, rule: &str, about: &str, now: Timestamp) -> Vec<String> {
        let silences = self.silences.lock();
        let matching = silences.iter().filter(|(_, it)| it.matches(rule, about) && !it.is_expired(now));
        matching.map(|(name, _)| name.clone()).collect()
    }

    /// Marks the silenced alerts, and puts the most urgent ones first.
    pub(crate) fn mark_and_sort(&self, alerts: &mut [api::Alert], now: Timestamp) {
        for alert in &mut *alerts {
            alert.silenced_by = self.silenced_by(&alert.rule, &alert.about, now);
        }
        alerts.sort_by_key(|alert| (alert.is_silenced(), alert.severity, alert.since));
    }

    /// Like [`Alerts::current`], but `None` before the first evaluation.
    pub fn known(&self) -> Option<Vec<api::Alert>> {
        let is_evaluated = self.baseline.lock().is_some();
        is_evaluated.then(|| self.current())
    }

    /// Returns whether the list of firing alerts is known to be complete.
    ///
    /// After a restart or a leader election, an alert that was already firing must wait through its pending
    /// period again. Until that period ends, the alert is missing from the list. The list is complete once no
    /// alert found by the first evaluation is still pending.
    pub(crate) fn is_settled(&self, has_leader: bool, now: Timestamp) -> bool {
        let baseline = *self.baseline.lock();
        baseline.is_some_and(|baseline| {
            baseline.has_leader == has_leader
                && self.lock().values().all(|alert| alert.first_seen > baseline.at || alert.is_due(now))
        })
    }

    /// Returns the pending and firing alerts, most urgent first.
    fn reports(&self, node: &str, now: Timestamp) -> Vec<AlertReport> {
        let mut reports = Vec::from_iter(self.lock().values().map(|alert| alert.report(node, now)));
        reports.sort_by_key(|it| (it.pending_seconds > 0, it.event.severity));
        reports
    }

    /// Records that an evaluation is complete.
    fn mark_evaluated(&self, has_leader: bool, now: Timestamp) {
        let mut baseline = self.baseline.lock();
        if baseline.is_none_or(|baseline| baseline.has_leader != has_leader) {
            *baseline = Some(Baseline { at: now, has_leader });
        }
    }

    /// Stores an evaluation's results, and returns the alerts that fired or resolved.
    fn update(&self, found: Vec<Alert>, now: Timestamp) -> AlertChanges {
        let mut known = self.lock();
        let mut news = AlertChanges::default();
        let mut next = BTreeMap::new();
        for mut alert in found {
            let key = (alert.rule.clone(), alert.about.clone());
            // Keys can collide, because two nodes may have the same name.
            if next.contains_key(&key) {
                continue;
            }
            let old = known.remove(&key);
            alert.first_seen = old.as_ref().map_or(now, |old| old.first_seen);
            alert.since = alert.since.min(old.as_ref().map_or(now, |old| old.since));
            alert.is_logged = old.is_some_and(|old| old.is_logged);
            if !alert.is_logged
                && alert.is_due(now)
                && self.silenced_by(&alert.rule, &alert.about, now).is_empty()
            {
                alert.is_logged = true;
                news.begun.push(alert.clone());
            }
            next.insert(key, alert);
        }
        news.ended = std::mem::replace(&mut *known, next).into_values().filter(|old| old.is_logged).collect();
        news
    }
}

/// Evaluates the rules periodically and reports the alerts until `stop` is canceled.
pub async fn watch(monitor: Arc<Monitor>, stop: CancellationToken) {
    // Scraping is separate, so that a slow container cannot delay the other alerts.
    let scraping = stop.run_until_cancelled(application_metrics::watch(&monitor));
    tokio::join!(scraping, evaluate_periodically(Arc::clone(&monitor), &stop));
}

async fn evaluate_periodically(monitor: Arc<Monitor>, stop: &CancellationToken) {
    let mut current = ActiveRules::default();
    let mut http_errors = http_errors::HttpErrors::default();
    let mut quorum_loss = QuorumLoss::default();
    let rebooted_at = reboot::detect(&monitor);
    while stop.run_until_cancelled(tokio::time::sleep(EVALUATION_INTERVAL)).await.is_some() {
        let containers = monitor.engine.containers.clone();
        drop(gantry_task::spawn_blocking(move || containers.poll_oom_kills()).await);
        let now = Timestamp::now();
        let refused = current.refresh(monitor.settings.alert_rules.as_deref(), &monitor.name);
        let mut found = http_errors.evaluate(&monitor, current.rules.limits.http_errors).await;
        found.extend(reboot::alert(&monitor.name, rebooted_at, now));
        found.extend(monitor.alerts.scraped.lock().iter().cloned());
        found.retain(|alert| current.rules.has(&alert.rule));
        let had_leader = monitor.cluster.has_leader();
        // The rules read the whole cluster, and some read files.
        let (shared, rules) = (Arc::clone(&monitor), current.rules.clone());
        let Ok(evaluated) = gantry_task::spawn_blocking(move || evaluate(&shared, &rules)).await else {
            tracing::error!("the evaluation of the alert rules has panicked");
            continue;
        };
        found.extend(evaluated.into_iter().chain(refused));
        if let Some(state) = monitor.cluster.known_state() {
            monitor.alerts.set_silences(gantry_planner::silence::all(&state));
        }
        let news = monitor.alerts.update(found, now);
        monitor.alerts.mark_evaluated(had_leader && monitor.cluster.has_leader(), now);
        for alert in &news.begun {
            tracing::warn!(rule = %alert.rule, about = alert.about, "{}", alert.summary);
        }
        for alert in &news.ended {
            tracing::info!(rule = %alert.rule, about = alert.about, "alert resolved: {}", alert.summary);
        }
        report(&monitor, &mut quorum_loss, now).await;
    }
}

/// Gives the result of an evaluation to the leader.
async fn report(monitor: &Arc<Monitor>, quorum_loss: &mut QuorumLoss, now: Timestamp) {
    let Monitor { cluster, alerts, name, .. } = &**monitor;
    let mut reports = alerts.reports(name, now);
    let ended_loss = quorum_loss.observe(monitor, &reports);
    // The leader evaluates the cluster rules itself.
    reports.retain(|it| cluster.is_leader() || !it.event.node.is_empty());
    reports.splice(..0, ended_loss);
    if cluster.is_leader() {
        alerts.reports.send_replace(reports);
        return;
    }
    // A healthy node puts no load on the leader.
    if !reports.is_empty()
        && let Ok(Ok(silences)) = tokio::time::timeout(REPORT_TIMEOUT, cluster.report_alerts(&reports)).await
    {
        alerts.set_silences(silences);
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
            alerts.update(services.iter().map(pending).collect(), at(second));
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
    fn a_silenced_alert_is_marked_and_announced_only_when_the_silence_expires() {
        let alerts = Alerts::default();
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let silence = gantry_resources::silence::Silence {
            matcher: "TaskFails/web".to_owned(),
            ends_at: at(10).into(),
            comment: String::new(),
            created_by: String::new(),
        };
        alerts.set_silences([("s1".to_owned(), silence)].into());
        let found = || Vec::from(["web", "db"].map(|name| Alert::new("TaskFails", Severity::Critical, name)));
        let begun =
            |second| Vec::from_iter(alerts.update(found(), at(second)).begun.into_iter().map(|it| it.about));
        assert_eq!(begun(5), ["db"]);
        let mut listed: Vec<api::Alert> = found().into_iter().map(Into::into).collect();
        alerts.mark_and_sort(&mut listed, at(5));
        assert_eq!((listed[0].is_silenced(), listed[1].silenced_by.concat()), (false, "s1".to_owned()));
        assert_eq!(begun(10), ["web"]);
    }

    #[test]
    fn an_alert_keeps_the_earliest_start_time_that_its_rule_knows() {
        let alerts = Alerts::default();
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let found =
            |since| vec![Alert::new("Missing", Severity::Warning, "web").since(Some(at(since))).after(10)];
        assert_eq!(alerts.update(found(1), at(100)), AlertChanges::default(), "the delay still applies");
        assert_eq!(alerts.update(found(50), at(110)).begun[0].since, at(1));
    }

    #[test]
    fn an_alert_is_told_once_and_only_if_it_lasts() {
        let alerts = Alerts::default();
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let short = || vec![Alert::new("Short", Severity::Warning, "web").after(10); 2];
        assert_eq!(alerts.update(short(), at(100)), AlertChanges::default());
        assert_eq!(alerts.update(short(), at(105)), AlertChanges::default());
        let begun = alerts.update(short(), at(110)).begun;
        assert_eq!((begun.len(), begun[0].since), (1, at(100)));
        assert_eq!(alerts.update(short(), at(115)), AlertChanges::default());
        assert_eq!(alerts.update(Vec::new(), at(120)).ended.len(), 1);
        assert_eq!(alerts.update(short(), at(125)), AlertChanges::default());
        assert_eq!(alerts.update(Vec::new(), at(130)), AlertChanges::default(), "nobody had heard of it");
    }
}
