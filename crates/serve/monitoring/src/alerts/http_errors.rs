//! Alerts on per-service 5xx error rates at this node's reverse proxy.

use super::{Alert, Severity};
use crate::Monitor;
use gantry_model::id::ServiceId;
use gantry_router::protocol::Metrics;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// The number of evaluations in the sliding window, which spans one minute.
const WINDOW_SAMPLES: usize = 12;
/// The number of consecutive evaluations without HTTP errors after which a service counts as recovered. The
/// service must also have handled at least `MIN_REQUESTS` requests during those evaluations.
const RECOVERY_SAMPLES: usize = 3;
/// The minimum number of requests for a meaningful error rate.
const MIN_REQUESTS: u64 = 10;
/// The error percentage at which the alert becomes critical.
const CRITICAL_PERCENT: u64 = 50;

/// The recent responses of each service.
#[derive(Debug, Default)]
pub struct HttpErrors(HashMap<ServiceId, Samples>);

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    requests: u64,
    errors: u64,
}

#[derive(Debug)]
struct Samples {
    /// The reverse proxy's cumulative response counts at the last evaluation.
    total: Counts,
    /// The response counts for each interval between evaluations, newest first.
    recent: VecDeque<Counts>,
}

impl HttpErrors {
    /// Reads the reverse proxy's counters and returns alerts for services with an error rate of at least
    /// `limit` percent.
    pub async fn evaluate(&mut self, monitor: &Monitor, limit: u64) -> Vec<Alert> {
        let ingress = Arc::clone(&monitor.http_ingress);
        self.observe(gantry_task::spawn_blocking(move || ingress.metrics()).await.unwrap_or_default());
        self.0
            .iter()
            .filter_map(|(id, samples)| {
                let service = monitor.http_ingress.service(id)?;
                Some(samples.alert(&service.name, limit)?.owned_by(&service.owner_labels()))
            })
            .collect()
    }

    fn observe(&mut self, metrics: Vec<Metrics>) {
        let mut known = std::mem::take(&mut self.0);
        for Metrics { service, answers, .. } in metrics {
            let total = Counts { requests: answers.iter().sum(), errors: answers[4] };
            // The reverse proxy outlives the daemon, so the first sample only serves as a baseline.
            let Samples { total: before, mut recent } =
                known.remove(&service).unwrap_or(Samples { total, recent: VecDeque::new() });
            // The counters reset when the reverse proxy restarts.
            let before = if total.requests < before.requests { Counts::default() } else { before };
            recent.push_front(Counts {
                requests: total.requests - before.requests,
                errors: total.errors.saturating_sub(before.errors),
            });
            recent.truncate(WINDOW_SAMPLES);
            self.0.insert(service, Samples { total, recent });
        }
    }
}

impl Samples {
    fn alert(&self, name: &str, limit: u64) -> Option<Alert> {
        let requests: u64 = self.recent.iter().map(|counts| counts.requests).sum();
        let errors: u64 = self.recent.iter().map(|counts| counts.errors).sum();
        let clean = self.recent.iter().position(|counts| counts.errors > 0)?;
        let successes: u64 = self.recent.iter().take(clean).map(|counts| counts.requests).sum();
        let has_recovered = clean >= RECOVERY_SAMPLES && successes >= MIN_REQUESTS;
        if requests < MIN_REQUESTS || has_recovered {
            return None;
        }
        let percent = errors * 100 / requests;
        let severity = if percent >= CRITICAL_PERCENT { Severity::Critical } else { Severity::Warning };
        (percent >= limit).then(|| {
            let summary = format!("{errors} of {requests} requests to service {name} failed with a 5xx status in the last minute.");
            let advice = format!("Check the service's logs: `gantry service logs --tail 50 {name}`");
            Alert::new("HttpErrors", severity, name).summary(summary).advice(advice)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the alert severity after one evaluation per pair of success and error counters.
    fn severity(counters: &[(u64, u64)]) -> Option<Severity> {
        let mut all = HttpErrors::default();
        for &(successes, errors) in counters {
            all.observe(vec![Metrics { answers: [0, successes, 0, 0, errors], ..Metrics::default() }]);
        }
        all.0[&ServiceId::default()].alert("web", 10).map(|alert| alert.severity)
    }

    #[test]
    fn an_error_rate_needs_enough_recent_requests() {
        assert_eq!(severity(&[(0, 500), (0, 509)]), None);
        assert_eq!(severity(&[(0, 0), (95, 5)]), None);
        assert_eq!(severity(&[(0, 0), (90, 10)]), Some(Severity::Warning));
        assert_eq!(severity(&[(900, 0), (0, 10)]), Some(Severity::Critical), "the router has restarted");
    }

    #[test]
    fn an_error_rate_ends_with_successes_or_after_a_minute() {
        let after = |more: &[(u64, u64)]| severity(&[&[(0, 0), (0, 100)][..], more].concat());
        assert_eq!(after(&[(0, 100); 11]), Some(Severity::Critical));
        assert_eq!(after(&[(0, 100); 12]), None);
        assert_eq!(after(&[(10, 100); 3]), None);
    }
}
