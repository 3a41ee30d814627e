//! The history and the notifications, with a leader that is replaced and channels that fail.

use crate::world::{World, replicated, set_image};
use gantry_model::history::{Event, EventStatus, EventType, Severity};
use gantry_model::service::LABEL_STACK;
use gantry_planner::history::{self, AlertReport, MAX_SIZE, Observation, RETENTION, Recorder};
use gantry_planner::notification::Outcome;
use gantry_resources::channel::{Channel, ChannelType, Delivery};
use gantry_resources::silence::Silence;
use jiff::SignedDuration;

/// A leader that evaluates its rules every five seconds.
struct Leader {
    world: World,
    recorder: Recorder,
    /// The conditions that hold.
    alerts: Vec<AlertReport>,
    outcomes: Vec<Outcome>,
    /// The answer of the receivers.
    error: &'static str,
    /// The delivered messages, each as `STATUS SUBJECT` of its events.
    delivered: Vec<Vec<String>>,
    attempts: usize,
}

impl Leader {
    fn new() -> Self {
        let mut world = World::new(3);
        world.put_spec("ops", &Channel { url: "https://example.org".to_owned(), ..Channel::default() });
        let (recorder, alerts, outcomes, delivered) = Default::default();
        Self { world, recorder, alerts, outcomes, error: "", delivered, attempts: 0 }
    }

    fn elect(&mut self) {
        (self.recorder, self.outcomes) = Default::default();
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds / 5 {
            self.world.now += SignedDuration::from_secs(5);
            self.evaluate();
            self.alerts.iter_mut().for_each(|it| it.pending_seconds = it.pending_seconds.saturating_sub(5));
        }
    }

    fn evaluate(&mut self) {
        let (mut alerts, now) = (Some(self.alerts.clone()), self.world.now);
        for _ in 0..100 {
            let outcomes = std::mem::take(&mut self.outcomes);
            let observation = Observation { alerts: alerts.take(), outcomes, ..Observation::default() };
            let step = self.recorder.plan(&self.world.state, observation, now, &mut self.world.ids);
            if step.changes.is_empty() && step.messages.is_empty() {
                return;
            }
            self.world.apply(&step.changes);
            for message in step.messages {
                let events = message.events.iter().map(|it| format!("{} {}", it.status, it.about));
                self.delivered.extend(self.error.is_empty().then(|| events.collect()));
                self.outcomes.push(message.outcome(Delivery { time: now, error: self.error.to_owned() }));
                self.attempts += 1;
            }
        }
        panic!("the recorder does not come to rest");
    }

    fn raise(&mut self, about: &str, application: &str, pending_seconds: u32) -> &mut Event {
        let event = Event {
            time: self.world.now,
            rule: "Broken".to_owned(),
            severity: Some(Severity::Warning),
            about: about.to_owned(),
            team: if application.is_empty() { "" } else { "default" }.to_owned(),
            application: application.to_owned(),
            ..Event::default()
        };
        self.alerts.push(AlertReport { event, pending_seconds, is_sent: false });
        &mut self.alerts.last_mut().expect("the alert").event
    }

    fn events(&self, r#type: EventType) -> Vec<&Event> {
        history::all(&self.world.state, self.world.now).filter(|it| it.r#type == r#type).collect()
    }
}

#[test]
fn a_lost_node_with_sixty_services_is_one_message_and_its_return_is_another() {
    let mut leader = Leader::new();
    leader.raise("n3", "", 0);
    for number in 0..60 {
        leader.raise("web", &format!("shop{number}"), 30);
    }
    leader.run(120);
    assert_eq!(
        Vec::from_iter(leader.delivered.iter().map(|it| (it[0].as_str(), it.len()))),
        [("firing n3", 61)]
    );
    leader.alerts.remove(0);
    leader.run(10);
    leader.alerts.clear();
    leader.run(120);
    assert_eq!(Vec::from_iter(leader.delivered.iter().map(Vec::len)), [61, 61]);
    assert!(leader.events(EventType::Alert).iter().all(|it| it.status == EventStatus::Resolved));
}

#[test]
fn a_message_is_retried_by_the_next_leader_which_neither_repeats_nor_resolves_the_alert() {
    let mut leader = Leader::new();
    leader.error = "connection refused";
    leader.raise("db", "shop", 0);
    leader.run(3600);
    assert!((12..20).contains(&leader.attempts), "{} attempts", leader.attempts);
    leader.elect();
    // The new leader finds the condition a little later, and must wait for it again.
    let alerts = std::mem::take(&mut leader.alerts);
    leader.run(10);
    (leader.alerts, leader.error) = (vec![AlertReport { pending_seconds: 60, ..alerts[0].clone() }], "");
    leader.run(400);
    assert_eq!(leader.delivered, [["firing db"]]);
    leader.elect();
    leader.alerts.clear();
    leader.run(60);
    assert_eq!(leader.delivered, [["firing db"], ["resolved db"]]);
    assert_eq!(leader.events(EventType::Alert).len(), 1);
}

#[test]
fn an_alert_is_sent_when_its_silence_ends_and_again_when_it_becomes_critical() {
    let mut leader = Leader::new();
    let ends_at = (leader.world.now + SignedDuration::from_secs(100)).into();
    let (comment, created_by) = Default::default();
    leader.world.put_spec("s", &Silence { matcher: "Broken".to_owned(), ends_at, comment, created_by });
    leader.raise("db", "shop", 0);
    leader.raise("short", "shop", 0);
    leader.run(30);
    leader.alerts.pop();
    leader.run(60);
    assert_eq!((leader.delivered.len(), leader.events(EventType::Alert).len()), (0, 2));
    leader.run(60);
    leader.alerts[0].event.severity = Some(Severity::Critical);
    leader.run(60);
    leader.alerts[0].event.severity = Some(Severity::Warning);
    leader.run(60);
    assert_eq!(leader.delivered, [["firing db"], ["firing db"]]);
}

#[test]
fn the_alert_of_a_node_is_not_resolved_while_the_node_is_down() {
    let mut leader = Leader::new();
    let node = leader.world.state.hostname(&crate::world::node(2)).to_owned();
    leader.raise("disk", "", 0).node = node;
    leader.run(20);
    leader.alerts.clear();
    leader.world.lose(2);
    leader.run(300);
    assert_eq!(leader.delivered, [["firing disk"]]);
    leader.world.regain(2);
    leader.run(60);
    assert_eq!(leader.delivered, [["firing disk"], ["resolved disk"]]);
}

#[test]
fn a_heartbeat_is_sent_every_minute_without_events() {
    let mut leader = Leader::new();
    let url = "https://example.org".to_owned();
    leader.world.put_spec("ops", &Channel { r#type: ChannelType::Heartbeat, url, ..Channel::default() });
    leader.raise("db", "shop", 0);
    leader.run(300);
    assert_eq!(leader.delivered, [[""; 0]; 5]);
}

#[test]
fn a_crash_loop_is_one_event_however_often_the_leader_changes() {
    let mut leader = Leader::new();
    let mut spec = replicated("web", 2);
    spec.labels.insert(LABEL_STACK.to_owned(), "shop".to_owned());
    set_image(&mut spec, "broken");
    leader.world.broken.insert("broken".to_owned());
    leader.world.create(spec);
    let mut failed = std::collections::BTreeSet::new();
    for second in 0..90 {
        leader.world.step();
        failed.extend(
            leader.world.state.tasks().iter().filter(|it| it.ended_at.is_some()).map(|it| it.id.clone()),
        );
        // A step whose write is lost.
        leader.recorder.plan(
            &leader.world.state,
            Observation::default(),
            leader.world.now,
            &mut leader.world.ids,
        );
        if second % 7 == 0 {
            leader.elect();
        }
        leader.evaluate();
    }
    let events = leader.events(EventType::Restart);
    assert!(failed.len() > 4);
    let counted = Vec::from_iter(events.iter().map(|it| (it.application.as_str(), it.repeats as usize + 1)));
    assert_eq!(counted, [("shop", failed.len())]);
}

#[test]
fn a_noisy_application_pushes_out_only_its_own_history_and_all_of_it_expires() {
    let mut leader = Leader::new();
    leader.raise("web", "quiet", 0);
    leader.raise("firing", "old", 0);
    leader.run(5);
    leader.alerts.remove(0);
    for number in 0..8000 {
        let event = leader.raise(&number.to_string(), "noisy", 0);
        (event.message, event.advice) = ("m".repeat(600), "a".repeat(600));
    }
    leader.run(5);
    leader.alerts.truncate(1);
    leader.run(30);
    let count = |leader: &Leader, name: &str| {
        leader.events(EventType::Alert).iter().filter(|it| it.application == name).count()
    };
    assert_eq!(count(&leader, "quiet"), 1);
    assert!(
        (MAX_SIZE / 1500..MAX_SIZE / 1400).contains(&count(&leader, "noisy")),
        "{}",
        count(&leader, "noisy")
    );
    leader.world.now += RETENTION;
    leader.run(5);
    assert_eq!(leader.world.state.resources().of_kind("history-page").len(), 1);
    assert_eq!(count(&leader, "old"), 1);
}
