//! Figures of the front door: requests that this node's router has passed on, for each service.

use super::{Figure, number};
use crate::daemon::Daemon;
use gantry_router::protocol::Figures;
use std::sync::Arc;

/// All of them.
pub async fn figures(daemon: &Daemon) -> Vec<Figure> {
    let front = Arc::clone(&daemon.front);
    let all = gantry_task::spawn_blocking(move || front.figures()).await.unwrap_or_default();
    // The agent knows the names, also on a worker.
    let name = |one: &Figures| daemon.front.name_of(&one.service).unwrap_or_else(|| one.service.to_string());
    let mut answers =
        Figure::counter("gantry_front_requests", "Requests by host name, by the first digit of their status");
    let mut seconds =
        Figure::counter("gantry_front_request_seconds", "Time until these requests were answered");
    let mut at_once = Figure::gauge("gantry_front_requests_at_once", "Requests that are being answered");
    for one in &all {
        let name = name(one);
        for (digit, count) in (1..).zip(one.answers) {
            let labels = vec![("service", name.clone()), ("code", format!("{digit}xx"))];
            answers.values.push((labels, number(count)));
        }
        seconds.values.push((vec![("service", name.clone())], one.seconds));
        at_once.values.push((vec![("service", name)], number(one.at_once)));
    }
    vec![answers, seconds, at_once]
}
