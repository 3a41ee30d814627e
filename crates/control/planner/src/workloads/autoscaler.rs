//! Computes a service's replica count from its load. Decisions depend only on recorded observations and the
//! time passed in.
//!
//! The policy is stored in service labels, so any Docker client can set it. The spec's replica count is the
//! initial value and is never modified.

mod policy;

pub use policy::{InvalidPolicy, InvalidWindow, Policy};

use gantry_model::duration;
use gantry_model::id::NodeId;
use gantry_model::load::{ServiceLoad, TaskUsage};
use gantry_model::service::{Scale, Service, ServiceMode};
use jiff::Timestamp;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::time::Duration;

/// Window for the policy's scaling rate limits.
const MINUTE: Duration = Duration::from_secs(60);
/// Margin by which CPU or memory usage may exceed the target without triggering a scale-up. The margin is a
/// fraction of the target for one task.
const TOLERANCE: f64 = 0.1;

/// The current load of a service. `E` is the error type for fetching its custom metric.
#[derive(Debug)]
pub struct Observation<'s, E> {
    /// Latest load report from each node, with its timestamp.
    pub loads: &'s [(NodeId, Timestamp, ServiceLoad)],
    /// Result of fetching the custom metric, if the policy has one.
    pub metric: Option<&'s Result<f64, E>>,
    /// Whether all nodes have reported. If not, the service is not scaled down.
    pub is_whole: bool,
}

/// A node's load report, with rates derived from the previous report.
#[derive(Debug, Default)]
struct Report {
    at: Timestamp,
    load: ServiceLoad,
    at_once: f64,
    rate: f64,
    /// CPU usage in cores, as `[this report, previous report]`.
    cpus: [f64; 2],
    /// Whether any task has received a connection since the previous report.
    is_called: bool,
}

impl Report {
    fn new(at: Timestamp, load: &ServiceLoad) -> Self {
        Self { at, load: load.clone(), at_once: load.at_once as f64, ..Self::default() }
    }

    /// Builds a new report from a node's latest `load`. `self` is the node's previous report, which serves as
    /// the baseline for computing rates.
    fn next(&self, at: Timestamp, load: &ServiceLoad) -> Self {
        let (old, seconds) = (&self.load, since(self.at, at).as_secs_f64().max(0.001));
        let before = |task: &TaskUsage| old.tasks.iter().find(|old| old.task == task.task);
        // Counters reset when the reverse proxy restarts.
        let answers = load.answers.saturating_sub(old.answers) as f64;
        let busy = (load.seconds - old.seconds).max(0.0) / seconds;
        // A new task has no baseline until its second report.
        let used = |task: &TaskUsage| Some((task.processor - before(task)?.processor).max(0.0));
        let called = |task: &TaskUsage| {
            task.traffic.is_called_since(before(task).map(|old| old.traffic).unwrap_or_default())
        };
        Self {
            at,
            at_once: busy.max(load.at_once as f64),
            rate: answers / seconds,
            cpus: [load.tasks.iter().filter_map(used).sum::<f64>() / seconds, self.cpus[0]],
            is_called: load.tasks.iter().any(called),
            load: load.clone(),
        }
    }
}

/// Autoscaling history for one service.
#[derive(Debug, Default)]
pub struct Autoscaler {
    /// The last report of each node.
    seen: BTreeMap<NodeId, Report>,
    /// History of the required replica count, going back as far as the scale-down delay.
    needed: VecDeque<(Timestamp, u64)>,
    /// Actual replica counts over the last minute.
    present: VecDeque<(Timestamp, u64)>,
    busy: Option<Timestamp>,
    /// Time of the first observation. A new leader starts without history.
    begun: Option<Timestamp>,
}

/// A service's load, summed over all nodes.
#[derive(Debug, Default, PartialEq)]
struct Demand {
    waiting: u64,
    at_once: f64,
    rate: f64,
    is_called: bool,
    cpus: f64,
    memory: u64,
}

impl Autoscaler {
    /// Returns the service's new scale, or `None` to leave it unchanged.
    pub fn decide(
        &mut self,
        service: &Service,
        policy: &Policy,
        seen: Observation<'_, impl Display>,
        now: Timestamp,
    ) -> Option<Scale> {
        if service.spec.is_stopped() {
            // Time spent stopped must not count as idle time.
            *self = Self::default();
            return None;
        }
        let present = service.replicas()?;
        let demand = self.demand(seen.loads);
        let figure = seen.metric.and_then(|metric| metric.as_ref().ok().copied());
        let is_busy = demand.is_busy() || service.is_updating() || figure.is_some_and(|figure| figure > 0.0);
        let busy = *self.busy.get_or_insert(now);
        if is_busy {
            self.busy = Some(now);
        }
        let (needed, cause) = needed(service, policy, &demand, figure);
        remember(&mut self.needed, (now, needed), policy.calm);
        remember(&mut self.present, (now, present), MINUTE);
        let lately = self.needed.iter().map(|(_, needed)| *needed).max().unwrap_or(needed);
        let window =
            policy.windows.iter().filter(|window| window.is_open(now)).max_by_key(|window| window.min);
        let least = policy.min.max(window.map_or(0, |window| window.min));
        let mut wanted = lately.clamp(least.max(1), policy.max);
        let mut reason = if lately > needed {
            format!(
                "the current load requires a replica count of only {needed}, but the recent peak load \
                 required {lately} replicas"
            )
        } else {
            cause
        };
        if let Some(window) = window.filter(|window| window.min == wanted && lately < wanted) {
            reason = format!("schedule {} is active", window.text);
        } else if least == 0 && !is_busy && (present == 0 || since(busy, now) >= policy.idle) {
            wanted = 0;
            reason = format!("no requests for {}", duration::human(policy.idle));
        } else if present == 0 && is_busy {
            reason = format!("request received, {reason}");
        }
        let wanted = self.within_speed(wanted, policy);
        let trouble = seen.metric.and_then(|metric| metric.as_ref().err());
        if let Some(trouble) = trouble.filter(|_| wanted <= present) {
            // Report once why scaling is suspended.
            let reason = format!("not scaling because the metric is unavailable: {trouble}");
            let is_said = service.scale.as_ref().is_some_and(|scale| scale.is_metric_unknown);
            return (!is_said).then(|| Scale {
                replicas: present,
                reason,
                is_metric_unknown: true,
                since: Some(now.into()),
            });
        }
        let has_scale = service.scale.as_ref().is_some_and(|scale| scale.replicas == present);
        let knows_metric = policy.metric.is_none() || seen.metric.is_some();
        let is_sure =
            seen.is_whole && knows_metric && since(*self.begun.get_or_insert(now), now) >= policy.calm;
        if wanted == present && has_scale || wanted < present && !is_sure {
            return None;
        }
        Some(Scale { replicas: wanted, reason, is_metric_unknown: false, since: Some(now.into()) })
    }

    /// Clamps `wanted` to the policy's scaling rate limits.
    fn within_speed(&self, wanted: u64, policy: &Policy) -> u64 {
        let lately = || self.present.iter().map(|(_, present)| *present);
        let most = policy.up.zip(lately().min()).map_or(u64::MAX, |(up, from)| from.saturating_add(up));
        let least = policy.down.zip(lately().max()).map_or(0, |(down, from)| from.saturating_sub(down));
        wanted.min(most).max(least.min(policy.max))
    }

    /// Aggregates the latest reports from all nodes.
    fn demand(&mut self, loads: &[(NodeId, Timestamp, ServiceLoad)]) -> Demand {
        self.seen.retain(|node, _| loads.iter().any(|(other, ..)| other == node));
        let mut demand = Demand::default();
        for (node, at, load) in loads {
            let report = match self.seen.remove(node) {
                None => Report::new(*at, load),
                Some(same) if same.at == *at => same,
                Some(before) => before.next(*at, load),
            };
            demand.waiting += load.waiting;
            demand.at_once += report.at_once;
            demand.rate += report.rate;
            // Take the lower of two samples so that a startup CPU spike does not trigger scaling.
            demand.cpus += report.cpus[0].min(report.cpus[1]);
            demand.memory += load.tasks.iter().map(|task| task.memory).sum::<u64>();
            demand.is_called |= report.is_called || load.tasks.iter().any(|task| task.connections > 0);
            self.seen.insert(node.clone(), report);
        }
        demand
    }
}

impl Demand {
    fn is_busy(&self) -> bool {
        self.waiting > 0 || self.is_called || self.at_once > 0.0 || self.rate > 0.0
    }
}

/// Appends a sample and drops those older than `span`.
fn remember(numbers: &mut VecDeque<(Timestamp, u64)>, number: (Timestamp, u64), span: Duration) {
    numbers.push_back(number);
    while numbers.front().is_some_and(|(then, _)| since(*then, number.0) > span) {
        numbers.pop_front();
    }
}

fn since(then: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(then)).unwrap_or_default()
}

/// Returns the required replica count and the reason for it.
fn needed(service: &Service, policy: &Policy, demand: &Demand, figure: Option<f64>) -> (u64, String) {
    let each = policy.each;
    let tasks = |amount: f64, each: f64| (amount / each).ceil() as u64;
    let used = |amount: f64, each: f64| (amount / each - TOLERANCE).ceil() as u64;
    let by_count = each.at_once.map(|each| {
        let amount = demand.at_once + demand.waiting as f64;
        (tasks(amount, each), format!("concurrent requests: {amount:.0}, target {each} per task"))
    });
    let by_rate = each.rate.map(|each| {
        (tasks(demand.rate, each), format!("{:.0} requests/s, target {each} per task", demand.rate))
    });
    let by_processor = each.cpu.map(|each| {
        let amount = demand.cpus;
        (used(amount, each), format!("{amount:.2} CPUs in use, target {each:.2} per task"))
    });
    let by_memory = each.memory.map(|each| {
        let [all, own] = [demand.memory as f64, each].map(|bytes| bytes / f64::from(1 << 20));
        let reason = format!("{all:.0} MiB of memory in use, target {own:.0} MiB per task");
        (used(demand.memory as f64, each), reason)
    });
    let by_metric = each.metric.zip(figure).map(|(each, figure)| {
        (tasks(figure.max(0.0), each), format!("metric is {}, target {each} per task", figure.max(0.0)))
    });
    let all = [by_count, by_rate, by_processor, by_memory, by_metric];
    let most = all.into_iter().flatten().max_by_key(|(tasks, _)| *tasks);
    // Without a target, the service switches between its configured replica count and zero.
    most.unwrap_or_else(|| match service.spec.mode {
        ServiceMode::Replicated { replicas } => {
            (replicas.max(1), format!("configured replica count is {}", replicas.max(1)))
        }
        _ => (1, String::new()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::http_ingress::SCALE_PREFIX as PREFIX;
    use gantry_model::load::Traffic;
    use gantry_model::service::ServiceSpec;

    pub fn service(labels: &[(&str, &str)], replicas: u64, present: Option<u64>) -> Service {
        let labels = labels.iter().map(|(key, value)| (format!("{PREFIX}{key}"), (*value).to_owned()));
        let spec = ServiceSpec {
            labels: labels.collect(),
            mode: ServiceMode::Replicated { replicas },
            ..ServiceSpec::default()
        };
        let scale = present.map(|replicas| Scale { replicas, ..Scale::default() });
        Service { spec, scale, ..Service::default() }
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).expect("a time")
    }

    fn load(second: i64, at_once: u64, waiting: u64) -> Vec<(NodeId, Timestamp, ServiceLoad)> {
        let load = ServiceLoad { at_once, waiting, ..ServiceLoad::default() };
        vec![(NodeId::default(), at(second), load)]
    }

    fn whole(loads: &[(NodeId, Timestamp, ServiceLoad)]) -> Observation<'_, String> {
        Observation { loads, metric: None, is_whole: true }
    }

    fn policy(service: &Service) -> Policy {
        Policy::from_spec(&service.spec).expect("right labels").expect("a policy")
    }

    #[test]
    fn it_grows_at_once_and_shrinks_when_it_was_calm() {
        let labels = [("max", "10"), ("at-once", "20"), ("calm", "30s")];
        let mut mind = Autoscaler::default();
        let mut present = 1;
        for (second, at_once, expected) in
            [(0, 0, 1), (5, 100, 5), (10, 500, 10), (15, 100, 10), (30, 100, 10), (41, 100, 5), (80, 0, 1)]
        {
            let service = service(&labels, 1, Some(present));
            let loads = load(second, at_once, 0);
            let decided = mind.decide(&service, &policy(&service), whole(&loads), at(second));
            present = decided.map_or(present, |scale| scale.replicas);
            assert_eq!(present, expected, "after {second} s");
        }
    }

    #[test]
    fn without_requests_it_has_no_task_and_the_first_request_brings_one() {
        let labels = [("min", "0"), ("max", "3"), ("idle", "10s"), ("calm", "0s")];
        let mut mind = Autoscaler::default();
        let decide = |mind: &mut Autoscaler, present, second, at_once, waiting, is_whole| {
            let service = service(&labels, 2, Some(present));
            let loads = load(second, at_once, waiting);
            let seen = Observation { is_whole, ..whole(&loads) };
            let decided = mind.decide(&service, &policy(&service), seen, at(second));
            decided.map(|scale| (scale.replicas, scale.reason))
        };
        assert_eq!(decide(&mut mind, 2, 0, 1, 0, true), None);
        assert_eq!(decide(&mut mind, 2, 9, 0, 0, true), None);
        assert_eq!(decide(&mut mind, 2, 12, 0, 0, false), None, "a node is silent");
        assert_eq!(decide(&mut mind, 2, 13, 0, 0, true), Some((0, "no requests for 10 seconds".to_owned())));
        assert_eq!(decide(&mut mind, 0, 14, 0, 0, true), None);
        let woken = decide(&mut mind, 0, 15, 0, 1, false).expect("it is woken");
        assert!(woken.0 == 2 && woken.1.contains("request received"), "{woken:?}");
    }

    #[test]
    fn neither_a_request_nor_the_minimum_starts_a_stopped_service() {
        let loads = load(0, 0, 1);
        let decide = |service: &Service| {
            let scale = Autoscaler::default().decide(service, &policy(service), whole(&loads), at(0));
            scale.map(|scale| scale.replicas)
        };
        for min in ["0", "1"] {
            let mut service = service(&[("min", min), ("max", "2"), ("at-once", "10")], 0, None);
            assert_eq!(decide(&service), Some(1), "0 replicas are only the initial number");
            service.spec.task_template.placement.is_stopped = true;
            assert_eq!(decide(&service), None);
        }
    }

    #[test]
    fn rates_follow_from_counts() {
        let service = service(&[("max", "10"), ("rate", "50")], 1, Some(1));
        let mut mind = Autoscaler::default();
        let load = |second, answers| {
            vec![(NodeId::default(), at(second), ServiceLoad { answers, ..ServiceLoad::default() })]
        };
        assert_eq!(mind.decide(&service, &policy(&service), whole(&load(0, 1000)), at(0)), None);
        let scale = mind.decide(&service, &policy(&service), whole(&load(5, 2000)), at(5)).expect("a change");
        assert_eq!((scale.replicas, scale.reason.as_str()), (4, "200 requests/s, target 50 per task"));
    }

    /// Runs one decision per sample. Returns the replica counts and the last reason.
    fn play(labels: &[(&str, &str)], moments: &[(i64, Result<f64, String>)]) -> (Vec<u64>, String) {
        let (mut mind, mut stored) = (Autoscaler::default(), Scale { replicas: 1, ..Scale::default() });
        let mut numbers = Vec::new();
        for (second, metric) in moments {
            let service = Service { scale: Some(stored.clone()), ..service(labels, 1, None) };
            let seen = Observation { metric: Some(metric), ..whole(&[]) };
            if let Some(scale) = mind.decide(&service, &policy(&service), seen, at(*second)) {
                stored = scale;
            }
            numbers.push(stored.replicas);
        }
        (numbers, stored.reason)
    }

    #[test]
    fn a_figure_of_the_user_decides_and_without_it_nothing_is_removed() {
        let labels = [("max", "9"), ("metric", "http://a/"), ("metric-each", "10"), ("calm", "0s")];
        let lost = || Err("it does not answer".to_owned());
        let (numbers, reason) = play(
            &labels,
            &[(0, Ok(45.0)), (5, lost()), (6, lost()), (70, Ok(12.0)), (75, Ok(0.0)), (80, lost())],
        );
        assert_eq!(numbers, [5, 5, 5, 2, 1, 1]);
        assert!(reason.contains("it does not answer"), "{reason}");
    }

    #[test]
    fn an_unknown_metric_is_reported_once() {
        let labels = [("max", "9"), ("metric", "http://a/"), ("metric-each", "10")];
        let (_, reason) = play(&labels, &[(0, Err("first".to_owned())), (5, Err("second".to_owned()))]);
        assert_eq!(reason, "not scaling because the metric is unavailable: first");
    }

    #[test]
    fn it_is_no_faster_than_it_may_be() {
        let labels = [
            ("max", "99"),
            ("metric", "http://a/"),
            ("metric-each", "1"),
            ("calm", "0s"),
            ("up", "4"),
            ("down", "2"),
        ];
        let (numbers, _) = play(
            &labels,
            &[(0, Ok(50.0)), (30, Ok(50.0)), (61, Ok(50.0)), (122, Ok(1.0)), (150, Ok(1.0)), (190, Ok(1.0))],
        );
        assert_eq!(numbers, [5, 5, 9, 7, 7, 5]);
    }

    #[test]
    fn cpus_and_memory_count_over_all_tasks() {
        let service = service(&[("max", "9"), ("cpu", "0.5"), ("memory", "100m")], 1, Some(2));
        let mut mind = Autoscaler::default();
        let load = |second: i64, used: [f64; 2], memory: u64| {
            let task = |(name, processor): (&str, f64)| TaskUsage {
                task: gantry_model::id::TaskId::parse(name).expect("an id"),
                processor,
                memory,
                ..TaskUsage::default()
            };
            let tasks = ["a", "b"].into_iter().zip(used).map(task).collect();
            vec![(NodeId::default(), at(second), ServiceLoad { tasks, ..ServiceLoad::default() })]
        };
        let mut decide = |second, used, memory| {
            let loads = load(second, used, memory);
            mind.decide(&service, &policy(&service), whole(&loads), at(second))
        };
        assert_eq!(decide(0, [100.0, 7.0], 50 << 20), None);
        assert_eq!(decide(10, [105.0, 12.2], 50 << 20), None, "a little more than its share is no reason");
        assert_eq!(decide(20, [115.0, 22.2], 50 << 20), None, "perhaps they only start");
        let more = decide(30, [125.0, 32.2], 50 << 20).expect("a change");
        assert_eq!((more.replicas, more.reason.as_str()), (4, "2.00 CPUs in use, target 0.50 per task"));
        let more = decide(40, [125.0, 32.2], 250 << 20).expect("a change");
        assert_eq!(
            (more.replicas, more.reason.as_str()),
            (5, "500 MiB of memory in use, target 100 MiB per task")
        );
    }

    #[test]
    fn the_last_report_of_each_node_counts_until_the_next_one() {
        let service = service(&[("max", "9"), ("rate", "10"), ("calm", "0s")], 1, Some(4));
        let mut mind = Autoscaler::default();
        let nodes = ["a", "b"].map(|name| NodeId::parse(name).expect("an id"));
        let load = |answers| ServiceLoad { answers, ..ServiceLoad::default() };
        let mut decide = |second, reports: [(i64, u64); 2]| {
            let loads: Vec<_> =
                (0..2).map(|n| (nodes[n].clone(), at(reports[n].0), load(reports[n].1))).collect();
            let scale = mind.decide(&service, &policy(&service), whole(&loads), at(second));
            scale.map_or(4, |scale| scale.replicas)
        };
        decide(0, [(0, 0), (0, 0)]);
        // Each node serves 20 requests per second, and their reports alternate.
        assert_eq!(decide(5, [(5, 100), (5, 100)]), 4);
        assert_eq!(decide(8, [(10, 200), (5, 100)]), 4);
        assert_eq!(decide(10, [(10, 200), (10, 200)]), 4);
        assert_eq!(decide(11, [(10, 200), (10, 200)]), 4);
    }

    #[test]
    fn a_service_that_others_call_stays_awake_and_checks_from_inside_do_not_count() {
        let labels = [("min", "0"), ("max", "3"), ("idle", "10s"), ("calm", "0s")];
        let play = |step: Traffic| {
            let mut mind = Autoscaler::default();
            (0..8)
                .filter_map(|n: u32| {
                    let service = service(&labels, 1, Some(1));
                    let n64 = u64::from(n);
                    let traffic = Traffic {
                        accepted: step.accepted * n64,
                        made: step.made * n64,
                        inner: step.inner * n64,
                    };
                    let tasks = vec![TaskUsage { traffic, ..TaskUsage::default() }];
                    let now = at(5 * i64::from(n));
                    let loads =
                        vec![(NodeId::default(), now, ServiceLoad { tasks, ..ServiceLoad::default() })];
                    mind.decide(&service, &policy(&service), whole(&loads), now)
                })
                .last()
                .map(|scale| scale.replicas)
        };
        assert_eq!(play(Traffic { accepted: 1, made: 0, inner: 0 }), None, "clients come");
        assert_eq!(play(Traffic { accepted: 1, made: 1, inner: 0 }), None, "and it asks others for them");
        assert_eq!(play(Traffic { accepted: 1, made: 1, inner: 9 }), Some(0), "it is checked");
        assert_eq!(play(Traffic::default()), Some(0));
    }
}
