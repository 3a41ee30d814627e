//! The order in which the services of an application are made: each one after those that it needs. Pure.

use super::service_status::ServiceStatus;
use gantry_compose::Service;
use gantry_compose::application::LABEL_NEEDS;
use gantry_compose::model::{Condition, Dependency, Requirement};
use gantry_model::service::ServiceSpec;
use std::collections::{BTreeMap, BTreeSet};

/// The text of that label.
pub fn needs_text(service: &Service) -> String {
    let needs = service.depends_on.iter();
    let needs = needs.map(|(name, on)| format!("{name}:{}:{}", on.condition.as_str(), on.restart));
    needs.collect::<Vec<_>>().join(",")
}

/// Whether a service says in that label that it starts again with one of these.
pub fn restarts_with(needs: &str, others: &BTreeSet<String>) -> bool {
    let follows = needs.split(',').filter_map(|need| need.strip_suffix(":true")?.split(':').next());
    follows.into_iter().any(|name| others.contains(name))
}

/// A deployment that is under way.
#[derive(Debug)]
pub struct Deployment {
    services: BTreeMap<String, Step>,
}

#[derive(Debug, Default)]
struct Step {
    /// The services that it waits for, and until when.
    needs: BTreeMap<String, Condition>,
    /// Those of them without which it can go on.
    optional: BTreeSet<String>,
    /// Those of them that must be healthy. To have ended well is not enough.
    checked: BTreeSet<String>,
    /// Services whose change restarts this one.
    follows: BTreeSet<String>,
    is_sent: bool,
}

/// Why a deployment can't go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The service that failed.
    pub service: String,
    /// Why.
    pub reason: String,
    /// The task whose output may say more.
    pub task: String,
}

impl Deployment {
    /// The deployment of these services. What is not among them is there already, and so is what a provider makes.
    pub fn new(services: &BTreeMap<String, Service>) -> Deployment {
        let services: BTreeMap<&String, &Service> =
            services.iter().filter(|(_, service)| service.provider.is_none()).collect();
        // Who starts again with another one waits until its update is over.
        let until = |on: &Dependency| match on.condition {
            Condition::Started if on.restart => Condition::Healthy,
            condition => condition,
        };
        let step = |service: &Service| {
            let on = service.depends_on.iter().filter(|(name, _)| services.contains_key(*name));
            Step {
                needs: on.clone().map(|(name, on)| (name.clone(), until(on))).collect(),
                optional: on
                    .clone()
                    .filter(|(_, on)| on.required == Requirement::Optional)
                    .map(|(name, _)| name.clone())
                    .collect(),
                checked: on
                    .clone()
                    .filter(|(_, on)| on.condition == Condition::Healthy)
                    .map(|(name, _)| name.clone())
                    .collect(),
                follows: on.filter(|(_, on)| on.restart).map(|(name, _)| name.clone()).collect(),
                is_sent: false,
            }
        };
        Deployment {
            services: services.iter().map(|(name, service)| ((*name).clone(), step(service))).collect(),
        }
    }

    /// The deployment of services that have run before. Their labels say what they wait for.
    pub fn again(services: &BTreeMap<String, ServiceSpec>) -> Deployment {
        let need = |text: &str| {
            let (name, rest) = text.split_once(':')?;
            let condition = match rest.split(':').next()? {
                "service_healthy" => Condition::Healthy,
                "service_completed_successfully" => Condition::Completed,
                _ => Condition::Started,
            };
            services.contains_key(name).then(|| (name.to_owned(), condition))
        };
        let step = |spec: &ServiceSpec| {
            let needs = spec.labels.get(LABEL_NEEDS).map(String::as_str).unwrap_or_default();
            Step { needs: needs.split(',').filter_map(need).collect(), ..Step::default() }
        };
        Deployment { services: services.iter().map(|(name, spec)| (name.clone(), step(spec))).collect() }
    }

    /// A deployment of services that were changed already.
    pub fn at_once(services: impl Iterator<Item = String>) -> Deployment {
        Deployment { services: services.map(|name| (name, Step::default())).collect() }
    }

    /// All services.
    pub fn services(&self) -> impl Iterator<Item = &String> {
        self.services.keys()
    }

    /// All services, each after those that it needs.
    pub fn order(&self) -> Vec<&String> {
        let (mut order, mut placed) = (Vec::new(), BTreeSet::new());
        loop {
            let is_due = |(name, step): &(&String, &Step)| {
                !placed.contains(*name) && step.needs.keys().all(|needed| placed.contains(needed))
            };
            let due: Vec<&String> = self.services.iter().filter(is_due).map(|(name, _)| name).collect();
            if due.is_empty() {
                return order;
            }
            placed.extend(due.iter().copied());
            order.extend(due);
        }
    }

    /// The services whose turn it is. They count as sent.
    pub fn next(&mut self, seen: &BTreeMap<String, ServiceStatus>) -> Vec<String> {
        let is_met = |name: &String, condition: &Condition| {
            let is_sent = self.services.get(name).is_some_and(|step| step.is_sent);
            is_sent && seen.get(name).is_some_and(|seen| meets(seen, *condition))
        };
        let lost = self.lost(seen);
        let goes_without = |step: &Step, name: &String| step.optional.contains(name) && lost.contains(name);
        let is_due = |step: &Step| {
            !step.is_sent
                && step.needs.iter().all(|(name, on)| {
                    (is_met(name, on) && !(step.checked.contains(name) && lost.contains(name)))
                        || goes_without(step, name)
                })
        };
        let due: Vec<String> =
            self.services.iter().filter(|(_, step)| is_due(step)).map(|(name, _)| name.clone()).collect();
        for name in &due {
            if let Some(step) = self.services.get_mut(name) {
                step.is_sent = true;
            }
        }
        due
    }

    /// Whether a service starts again because one of these was changed.
    pub fn follows(&self, name: &str, changed: &BTreeSet<String>) -> bool {
        self.services.get(name).is_some_and(|step| !step.follows.is_disjoint(changed))
    }

    /// What a service waits for before its turn.
    pub fn waits_for(&self, name: &str, seen: &BTreeMap<String, ServiceStatus>) -> Vec<&str> {
        let Some(step) = self.services.get(name).filter(|step| !step.is_sent) else { return Vec::new() };
        let missing =
            step.needs.iter().filter(|(name, on)| !seen.get(*name).is_some_and(|seen| meets(seen, **on)));
        missing.map(|(name, _)| name.as_str()).collect()
    }

    /// Whether there is nothing to wait for any more: all services run, have failed, or need one that has failed.
    pub fn is_over(&self, seen: &BTreeMap<String, ServiceStatus>) -> bool {
        let is_settled = |name: &String| seen.get(name).is_some_and(ServiceStatus::is_settled);
        let lost = self.lost(seen);
        self.services.iter().all(|(name, step)| lost.contains(name) || (step.is_sent && is_settled(name)))
    }

    /// The services that have failed for good.
    pub fn failures(&self, seen: &BTreeMap<String, ServiceStatus>) -> Vec<Failure> {
        let sent = self.services.iter().filter(|(_, step)| step.is_sent);
        let failure = |(name, _): (&String, &Step)| {
            let Some(state) = seen.get(name) else {
                let reason = "somebody has removed it".to_owned();
                return Some(Failure { service: name.clone(), reason, task: String::new() });
            };
            let ended = || {
                let mut waiting =
                    self.services.iter().filter(|(_, step)| !step.is_sent && step.checked.contains(name));
                let (other, _) =
                    waiting.next().filter(|_| state.ended > 0 && state.running == 0 && state.is_settled())?;
                Some(format!("it has ended, and {other} waits until it is healthy"))
            };
            Some(Failure {
                service: name.clone(),
                reason: state.failure().or_else(ended)?,
                task: state.task.clone(),
            })
        };
        sent.filter_map(failure).collect()
    }

    /// The services that have failed, and those that wait for one of them in vain.
    fn lost(&self, seen: &BTreeMap<String, ServiceStatus>) -> BTreeSet<String> {
        let mut lost: BTreeSet<String> =
            self.failures(seen).into_iter().map(|failure| failure.service).collect();
        loop {
            let waits = |(name, step): &(&String, &Step)| {
                let mut needs = step.needs.keys().filter(|needed| !step.optional.contains(*needed));
                !step.is_sent && !lost.contains(*name) && needs.any(|needed| lost.contains(needed))
            };
            let more: Vec<String> =
                self.services.iter().filter(waits).map(|(name, _)| name.clone()).collect();
            if more.is_empty() {
                return lost;
            }
            lost.extend(more);
        }
    }

    /// The services that never had their turn.
    pub fn left_out(&self) -> Vec<&str> {
        self.services.iter().filter(|(_, step)| !step.is_sent).map(|(name, _)| name.as_str()).collect()
    }
}

/// Whether a service is as far as another one needs it.
fn meets(seen: &ServiceStatus, condition: Condition) -> bool {
    match condition {
        Condition::Started => seen.started + seen.ended >= seen.wanted,
        Condition::Healthy => seen.is_settled(),
        Condition::Completed => seen.ended >= seen.wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_compose::model::Dependency;

    fn service(needs: &[(&str, Condition)]) -> Service {
        let on = |condition: &Condition| Dependency {
            condition: *condition,
            required: Requirement::Required,
            ..Dependency::default()
        };
        let depends_on = needs.iter().map(|(name, condition)| ((*name).to_owned(), on(condition))).collect();
        Service { depends_on, ..Service::default() }
    }

    #[test]
    fn the_label_says_who_starts_again_with_others() {
        let mut web = service(&[("db", Condition::Started), ("cache", Condition::Healthy)]);
        web.depends_on.get_mut("db").expect("db").restart = true;
        let changed = |name: &str| BTreeSet::from([name.to_owned()]);
        assert!(restarts_with(&needs_text(&web), &changed("db")));
        assert!(!restarts_with(&needs_text(&web), &changed("cache")));
    }

    fn shop() -> Deployment {
        let services = BTreeMap::from([
            ("db".to_owned(), service(&[])),
            ("migrate".to_owned(), service(&[("db", Condition::Healthy)])),
            ("web".to_owned(), service(&[("migrate", Condition::Completed), ("db", Condition::Started)])),
        ]);
        Deployment::new(&services)
    }

    fn seen(name: &str, started: usize, running: usize, ended: usize) -> (String, ServiceStatus) {
        (name.to_owned(), ServiceStatus { wanted: 1, started, running, ended, ..ServiceStatus::default() })
    }

    #[test]
    fn each_service_has_its_turn_when_the_others_are_ready() {
        let mut shop = shop();
        assert_eq!(shop.next(&BTreeMap::new()), ["db"]);
        let mut known = BTreeMap::from([seen("db", 1, 0, 0)]);
        assert!(shop.next(&known).is_empty(), "it runs, but is not healthy yet");
        assert_eq!(shop.waits_for("migrate", &known), ["db"]);
        known.extend([seen("db", 1, 1, 0)]);
        assert_eq!(shop.next(&known), ["migrate"]);
        known.extend([seen("migrate", 1, 1, 0)]);
        assert!(shop.next(&known).is_empty());
        known.extend([seen("migrate", 0, 0, 1)]);
        assert_eq!(shop.next(&known), ["web"]);
        known.extend([seen("web", 1, 0, 0)]);
        assert!(!shop.is_over(&known));
        known.extend([seen("web", 1, 1, 0)]);
        assert!(shop.is_over(&known));
    }

    #[test]
    fn the_order_is_known_from_labels_too() {
        let web = service(&[("db", Condition::Healthy), ("old", Condition::Started)]);
        let spec = |service: &Service| {
            let labels = [(LABEL_NEEDS.to_owned(), needs_text(service))].into();
            ServiceSpec { labels, ..ServiceSpec::default() }
        };
        let specs = BTreeMap::from([("db".to_owned(), spec(&service(&[]))), ("web".to_owned(), spec(&web))]);
        let mut again = Deployment::again(&specs);
        assert_eq!(again.next(&BTreeMap::new()), ["db"]);
        assert_eq!(
            again.next(&BTreeMap::from([seen("db", 1, 1, 0)])),
            ["web"],
            "nobody waits for what is gone"
        );
    }

    #[test]
    fn a_service_that_has_ended_is_not_healthy() {
        let mut shop = shop();
        shop.next(&BTreeMap::new());
        let known = BTreeMap::from([seen("db", 0, 0, 1)]);
        assert!(shop.next(&known).is_empty() && shop.is_over(&known));
        assert_eq!(shop.failures(&known)[0].reason, "it has ended, and migrate waits until it is healthy");
    }

    #[test]
    fn a_state_from_before_does_not_count() {
        let mut shop = shop();
        let known = BTreeMap::from([seen("db", 1, 1, 0), seen("migrate", 0, 0, 1), seen("web", 1, 1, 0)]);
        assert_eq!(shop.next(&known), ["db"], "the database may be changed first");
    }

    #[test]
    fn a_failure_holds_up_only_those_that_wait_for_it() {
        let mut services: BTreeMap<String, Service> = BTreeMap::new();
        services.insert("db".to_owned(), service(&[]));
        services.insert("job".to_owned(), service(&[]));
        services.insert("web".to_owned(), service(&[("db", Condition::Healthy)]));
        services.insert("after".to_owned(), service(&[("job", Condition::Completed)]));
        let mut all = Deployment::new(&services);
        assert_eq!(all.next(&BTreeMap::new()), ["db", "job"]);
        let broken = ServiceStatus {
            wanted: 1,
            is_over: true,
            reason: "exit 1".to_owned(),
            ..ServiceStatus::default()
        };
        let mut known = BTreeMap::from([seen("db", 1, 0, 0), ("job".to_owned(), broken)]);
        assert!(!all.is_over(&known), "the database is still starting");
        known.extend([seen("db", 1, 1, 0)]);
        assert_eq!(all.next(&known), ["web"]);
        known.extend([seen("web", 1, 1, 0)]);
        assert!(all.is_over(&known));
        let failures = all.failures(&known);
        assert_eq!((failures[0].service.as_str(), failures[0].reason.as_str()), ("job", "exit 1"));
        assert_eq!((failures.len(), all.left_out()), (1, vec!["after"]));
    }

    #[test]
    fn a_service_goes_on_without_what_it_only_likes_to_have() {
        let mut web = service(&[("cache", Condition::Healthy)]);
        web.depends_on.values_mut().for_each(|on| on.required = Requirement::Optional);
        let services = BTreeMap::from([("cache".to_owned(), service(&[])), ("web".to_owned(), web)]);
        let mut all = Deployment::new(&services);
        assert_eq!(all.next(&BTreeMap::new()), ["cache"]);
        let broken = ServiceStatus { wanted: 1, is_over: true, ..ServiceStatus::default() };
        let known = BTreeMap::from([("cache".to_owned(), broken)]);
        assert!(!all.is_over(&known));
        assert_eq!(all.next(&known), ["web"]);
    }
}
