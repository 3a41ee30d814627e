//! Builds a fault's report from its recorded events.

use super::StoredFault;
use gantry_model::duration;
use gantry_model::fault::{Entry, FaultEvent, FaultState, HealthRow, Report, RequestRow};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// Aggregates the entries from all nodes and checks the fault's expectations.
pub fn report(stored: &StoredFault, mut entries: Vec<Entry>, now: Timestamp) -> Report {
    entries.sort_by_key(|entry| entry.time);
    let fault = stored.view(now);
    let mut report = Report {
        requests: requests(&entries),
        health: health(&entries, fault.ends_at.min(now)),
        fault,
        ..Report::default()
    };
    entries.retain(|entry| !matches!(entry.what, FaultEvent::Requests { .. }));
    report.entries = entries;
    report.unmet = unmet(stored, &report);
    report
}

fn requests(entries: &[Entry]) -> Vec<RequestRow> {
    let mut rows = BTreeMap::<&String, RequestRow>::new();
    for entry in entries {
        let FaultEvent::Requests { subject, in_round, tally } = &entry.what else { continue };
        let row = rows
            .entry(subject)
            .or_insert_with(|| RequestRow { subject: subject.clone(), ..RequestRow::default() });
        if *in_round { &mut row.in_rounds } else { &mut row.otherwise }.add(*tally);
    }
    rows.into_values().collect()
}

fn health(entries: &[Entry], end: Timestamp) -> Vec<HealthRow> {
    let mut rows = BTreeMap::<&String, (HealthRow, Timestamp)>::new();
    let pass = |row: &mut HealthRow, from: Timestamp, to: Timestamp| {
        if row.last < row.desired {
            row.seconds_short += to.duration_since(from).as_secs_f64().max(0.0);
        }
    };
    for entry in entries {
        let FaultEvent::Health { subject, healthy, desired } = &entry.what else { continue };
        let first = HealthRow { subject: subject.clone(), lowest: *healthy, ..HealthRow::default() };
        let (row, since) = rows.entry(subject).or_insert((first, entry.time));
        pass(row, *since, entry.time);
        (row.desired, row.last, row.lowest, *since) =
            (*desired, *healthy, row.lowest.min(*healthy), entry.time);
    }
    rows.values_mut().for_each(|(row, since)| pass(row, *since, end));
    rows.into_values().map(|(row, _)| row).collect()
}

fn unmet(stored: &StoredFault, report: &Report) -> Vec<String> {
    let (policy, state) = (&stored.policy, report.fault.state);
    let given = |key: &str| stored.spec.settings.0.get(key).map(|values| values.concat()).unwrap_or_default();
    let mut unmet = Vec::new();
    // A fault that injected nothing must not count as passed.
    if state.is_over() && !report.entries.iter().any(|entry| matches!(entry.what, FaultEvent::Began { .. })) {
        unmet.push("the fault did not affect any target".to_owned());
    }
    if let Some(most) = policy.expectations.max_failed {
        if state.is_over() && report.requests.iter().all(|row| row.in_rounds.count == 0) {
            unmet
                .push("cannot check max-failed: no requests were recorded during fault injection".to_owned());
        }
        for RequestRow { subject, in_rounds, .. } in
            report.requests.iter().filter(|row| row.in_rounds.failed_share() > most)
        {
            let (failed, count, percent) = (in_rounds.failed, in_rounds.count, in_rounds.failed_percent());
            unmet.push(format!("{failed} of {count} requests ({percent}) to {subject} failed during fault injection, exceeding max-failed={}", given("max-failed")));
        }
    }
    for row in &report.requests {
        let slowest = Duration::from_millis((row.in_rounds.slowest.max(row.otherwise.slowest) * 1e3) as u64);
        if policy.expectations.max_answer_time.is_some_and(|most| slowest > most) {
            unmet.push(format!(
                "a request to {} took {}, exceeding max-answer-time={}",
                row.subject,
                duration::format(slowest),
                given("max-answer-time")
            ));
        }
    }
    if state == FaultState::Done && !policy.schedule.recovery.is_zero() {
        for HealthRow { subject, last, desired, .. } in
            report.health.iter().filter(|row| row.last < row.desired)
        {
            unmet
                .push(format!("{subject} did not recover: only {last} of {desired} healthy at the end of the recovery period"));
        }
    }
    unmet
}
