//! Cluster events for `docker events`. Each manager derives them locally by diffing consecutive states.

use super::Manager;
use crate::request::Request;
use gantry_model::job::Run;
use gantry_model::node::Node;
use gantry_model::plan::PlanState;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::Service;
use gantry_planner::kinds::KINDS;
use gantry_planner::resource::StoredResource;
use gantry_planner::{Changed, Keyed, State};
use gantry_resources::Resource;
use gantry_resources::history::HistoryPage;
use std::sync::Arc;
use tokio::sync::broadcast;

/// How many events a slow reader may fall behind.
pub const BACKLOG: usize = 1024;

/// A change to a cluster object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterEvent {
    /// Object type: `service`, `node`, `network`, `secret`, `config`, `job` or a resource kind.
    pub kind: &'static str,
    /// Event action: `create`, `update`, `remove` or the new state of a job run.
    pub action: &'static str,
    /// Object ID, or the name for a resource.
    pub id: String,
    /// Object name.
    pub name: String,
    /// Attributes describing an update, with keys such as `replicas.old` and `replicas.new`.
    pub changes: Vec<(String, String)>,
}

/// Publishes events to subscribers until the manager stops.
pub async fn run(manager: Manager, sender: broadcast::Sender<ClusterEvent>) {
    let stopped = manager.stopped();
    tokio::select! {
        () = until_current(&manager) => {}
        () = stopped.cancelled() => return,
    }
    let mut changes = manager.store.watch();
    let mut old: Option<Arc<State>> = None;
    loop {
        changes.borrow_and_update();
        let state = manager.store.read();
        // Skip diffing when there are no subscribers. The first state is only a baseline, so a new manager
        // emits no events for existing objects.
        if sender.receiver_count() == 0 || state.cluster().is_none() {
            old = None;
        } else if let Some(before) = old.replace(Arc::clone(&state)) {
            for event in compare(&before, &state) {
                drop(sender.send(event));
            }
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            // Poll so that a baseline is captured for a subscriber that arrives while the store is idle.
            () = tokio::time::sleep(manager.timing.debounce), if old.is_none() => {}
            () = stopped.cancelled() => return,
        }
    }
}

/// Waits until this manager has caught up with the leader. Without this wait, replaying the log would emit
/// events for old changes.
async fn until_current(manager: &Manager) {
    while manager.write(Request::Read).await.is_err() {
        tokio::time::sleep(manager.timing.debounce).await;
    }
}

/// Returns the events that describe the changes from `old` to `new`. The running time is proportional to the
/// number of changes.
fn compare(old: &State, new: &State) -> Vec<ClusterEvent> {
    let mut events = Events::default();
    events.add("network", new.networks().changes(old.networks()), |n| &n.network.spec.name, |_, _| None);
    let secret = |a: &Secret, b: &Secret| (a.version != b.version).then(Differences::default);
    events.add("secret", new.secrets().changes(old.secrets()), |s| &s.spec.name, secret);
    let config = |a: &Config, b: &Config| (a.version != b.version).then(Differences::default);
    events.add("config", new.configs().changes(old.configs()), |c| &c.spec.name, config);
    events.add("node", new.nodes().changes(old.nodes()), |n| &n.description.hostname, node_changes);
    events.add("service", new.services().changes(old.services()), |s| &s.spec.name, service_changes);
    // The history only repeats what has happened.
    for kind in KINDS.iter().filter(|kind| kind.name != HistoryPage::KIND) {
        let changes = new.resources().changes(old.resources(), kind.name);
        events.add(kind.name, changes, |stored| &stored.raw.metadata.name, resource_changes);
    }
    events.0.extend(new.runs().changes(old.runs()).into_iter().filter_map(run_event));
    events.0
}

/// Returns an event if a run changed state.
fn run_event(Changed { before, now }: Changed<'_, Run>) -> Option<ClusterEvent> {
    let run = now.filter(|run| before.is_none_or(|before| before.state != run.state))?;
    let reason = (!run.reason.is_empty()).then(|| ("reason".to_owned(), run.reason.clone()));
    let changes = [("run".to_owned(), run.number.to_string())].into_iter().chain(reason).collect();
    Some(ClusterEvent {
        kind: "job",
        action: run.state.as_str(),
        id: run.job_id.to_string(),
        name: run.job.clone(),
        changes,
    })
}

/// Returns `Some` if a resource's spec or labels changed. Returns `None` for a status-only update, which
/// produces no event.
fn resource_changes(old: &StoredResource, new: &StoredResource) -> Option<Differences> {
    (old.raw.spec != new.raw.spec || old.raw.metadata.labels != new.raw.metadata.labels)
        .then(Differences::default)
}

fn node_changes(old: &Node, new: &Node) -> Option<Differences> {
    let mut changes = Differences::default();
    let (a, b) = (&old.spec, &new.spec);
    changes.add("availability", Some(old.availability()), Some(new.availability()));
    changes.add("role", Some(a.role), Some(b.role));
    changes.add("state", Some(old.status.state), Some(new.status.state));
    (a != b || !changes.0.is_empty()).then_some(changes)
}

fn service_changes(old: &Service, new: &Service) -> Option<Differences> {
    fn image(service: &Service) -> Option<&String> {
        service.spec.task_template.container_spec.as_ref().map(|container| &container.image)
    }
    let state = |service: &Service| service.update_status.as_ref().map(|status| status.state);
    let mut changes = Differences::default();
    changes.add("image", image(old), image(new));
    changes.add("replicas", old.replicas(), new.replicas());
    if let Some(scale) = new.scale.as_ref().filter(|_| old.replicas() != new.replicas()) {
        changes.0.push(("reason".to_owned(), scale.reason.clone()));
    }
    changes.add("updatestate", state(old), state(new));
    for plan in new.plans.iter().filter(|plan| plan.state != PlanState::Idle) {
        let before = old.plan(&plan.name).map(|plan| plan.state).unwrap_or_default();
        changes.add(&format!("plan.{}", plan.name), Some(before), Some(plan.state));
    }
    // A plan writes its service at every step.
    let is_progress =
        old.spec_since == new.spec_since && (old.plans != new.plans || old.members != new.members);
    (old.updated_at != new.updated_at && !is_progress || !changes.0.is_empty()).then_some(changes)
}

/// Attributes describing an update, with keys such as `replicas.old` and `replicas.new`.
#[derive(Default)]
struct Differences(Vec<(String, String)>);

impl Differences {
    fn add<V: PartialEq + ToString>(&mut self, name: &str, old: Option<V>, new: Option<V>) {
        if old != new {
            let of = |which: &str, value: Option<V>| Some((format!("{name}.{which}"), value?.to_string()));
            self.0.extend(of("old", old));
            self.0.extend(of("new", new));
        }
    }
}

#[derive(Default)]
struct Events(Vec<ClusterEvent>);

impl Events {
    /// Adds an event for each changed object. For an updated object, the `update` callback supplies the
    /// event's attributes. If the callback returns `None`, no event is added for that object.
    fn add<T: Keyed>(
        &mut self,
        kind: &'static str,
        changes: Vec<Changed<'_, T>>,
        name: impl Fn(&T) -> &str,
        update: impl Fn(&T, &T) -> Option<Differences>,
    ) {
        for Changed { before, now } in changes {
            let (action, changes) = match (before, now) {
                (Some(before), Some(now)) => ("update", update(before, now)),
                (None, _) => ("create", Some(Differences::default())),
                (_, None) => ("remove", Some(Differences::default())),
            };
            let (Some(object), Some(Differences(changes))) = (now.or(before), changes) else { continue };
            let (id, name) = (object.key().to_owned(), name(object).to_owned());
            self.0.push(ClusterEvent { kind, action, id, name, changes });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::ConfigId;
    use gantry_planner::{Change, Object, Precondition};
    use jiff::Timestamp;

    #[test]
    fn created_updated_and_removed_objects_are_told_apart() {
        let config = |name: &str, label: &str| {
            let mut config = Config { id: ConfigId::parse(name).expect("an id"), ..Config::default() };
            config.spec.name = name.to_owned();
            config.spec.labels.insert("label".to_owned(), label.to_owned());
            Object::Config(Box::new(config))
        };
        let after = |state: &State, index: u64, changes: &[Change]| {
            let mut next = state.clone();
            next.apply(index, Timestamp::UNIX_EPOCH, changes).expect("fits");
            next
        };
        let put =
            |name: &str, label: &str| Change::Put { object: config(name, label), expect: Precondition::Any };
        let old = after(&State::default(), 1, &[put("a", "1"), put("b", "1"), put("c", "1")]);
        let delete = Change::Delete { object: config("c", "1").reference(), expect: Precondition::Any };
        let new = after(&old, 2, &[delete, put("b", "2"), put("d", "1")]);
        let told = compare(&old, &new);
        let mut told: Vec<(&str, &str)> = told.iter().map(|e| (e.action, e.name.as_str())).collect();
        told.sort_unstable();
        assert_eq!(told, [("create", "d"), ("remove", "c"), ("update", "b")]);
    }
}
