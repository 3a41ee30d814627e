//! Records the timeline and sends notifications. `gantry_planner::history` makes the decisions.
//!
//! The leader sends all messages, each in its own task. The only exception is the loss of quorum, which a
//! manager reports on its own.

mod email;
mod error;
mod quorum;
mod requests;
mod text;

pub(crate) use quorum::QuorumLoss;

use crate::Monitor;
use crate::status::advice_for;
use error::DeliveryError;
use gantry_cluster::controller::{Controller, Step, Tasks, Term, Watched};
use gantry_cluster::{Error, Result};
use gantry_http_client::Config;
use gantry_model::history::{Event, Severity};
use gantry_model::id::{NodeId, ResourceId};
use gantry_model::node::NodeRole;
use gantry_planner::history::{AlertReport, Observation, Recorder};
use gantry_planner::notification::{Message, Outcome, record_test};
use gantry_planner::resource::Typed;
use gantry_planner::{Ids, State};
use gantry_resources::Resource;
use gantry_resources::application::Application;
use gantry_resources::channel::{Channel, ChannelType, Delivery, is_scoped};
use gantry_resources::release::Release;
use jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use text::Sender;
use tokio::sync::watch;

/// The time limit of one attempt to send a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(20);
/// Lets one step cover many deployments.
const DEBOUNCE: Duration = Duration::from_millis(250);

/// The controller of the timeline and the channels.
pub struct NotificationController {
    monitor: Arc<Monitor>,
    recorder: Recorder,
    /// The alerts of the leader's evaluations.
    reports: watch::Receiver<Vec<AlertReport>>,
    is_evaluated: bool,
    sending: Tasks<ResourceId, Outcome>,
}

impl NotificationController {
    /// Creates the controller for one term.
    pub fn new(monitor: Arc<Monitor>) -> Self {
        let reports = monitor.alerts.reports.subscribe();
        Self {
            monitor,
            recorder: Recorder::default(),
            reports,
            is_evaluated: false,
            sending: Tasks::default(),
        }
    }

    fn alerts(&mut self, term: &Term) -> Vec<AlertReport> {
        let own = (self.monitor.cluster.info().node_id, self.reports.borrow_and_update().clone());
        let state = term.state();
        let all = term.take_alert_reports().into_iter().chain([own]);
        all.flat_map(|(node, reports)| attributed(&state, &node, reports)).collect()
    }
}

/// Names the node that has raised the alerts. A worker cannot speak for the managers or for another node.
fn attributed(state: &State, id: &NodeId, mut reports: Vec<AlertReport>) -> Vec<AlertReport> {
    let is_manager = state.node(id).is_some_and(|node| node.spec.role == NodeRole::Manager);
    for AlertReport { event, .. } in reports.iter_mut().filter(|it| !is_manager || !it.event.node.is_empty())
    {
        state.hostname(id).clone_into(&mut event.node);
        if state.nodes().len() > 1 {
            event.advice = advice_for(&event.node, &event.rule, &event.advice);
        }
    }
    reports
}

impl Controller for NotificationController {
    const NAME: &'static str = "notifications";
    type Observation = (Observation, Ids);
    type Effect = Message;

    async fn observe(&mut self, term: &Term) -> Result<(Observation, Ids)> {
        let ids = term.ids()?;
        let is_evaluated =
            std::mem::take(&mut self.is_evaluated) || self.reports.has_changed().unwrap_or_default();
        let alerts = is_evaluated.then(|| self.alerts(term));
        let outcomes = self.sending.take_finished().into_iter().map(|(_, outcome)| outcome).collect();
        Ok((Observation { alerts, outcomes, sending: self.sending.running().cloned().collect() }, ids))
    }

    fn plan(
        &mut self,
        state: &State,
        (observation, mut ids): (Observation, Ids),
        now: Timestamp,
    ) -> Step<Message> {
        let step = self.recorder.plan(state, observation, now, &mut ids);
        Step { changes: step.changes, effects: step.messages, wake_at: step.wake_at }
    }

    async fn apply(&mut self, term: &Term, messages: Vec<Message>) -> Result<()> {
        for message in messages {
            let (monitor, secret) = (Arc::clone(&self.monitor), secret(&term.state(), &message.channel));
            self.sending.spawn(message.metadata.id.clone(), async move {
                message.outcome(deliver(&monitor, &message, secret).await)
            });
        }
        Ok(())
    }

    /// The other events can wait for the next evaluation. The result of a deployment cannot, because it is
    /// removed with its application.
    fn watches(&self) -> &'static [Watched] {
        &[
            Watched::Resource(Application::KIND),
            Watched::Resource(Release::KIND),
            Watched::Resource(Channel::KIND),
        ]
    }

    fn debounce(&self) -> Duration {
        DEBOUNCE
    }

    async fn notified(&mut self) {
        tokio::select! {
            Ok(()) = self.reports.changed() => self.is_evaluated = true,
            () = self.sending.wait() => {}
        }
    }
}

/// Sends a test message from this node, and records the result in the channel's status.
///
/// # Errors
///
/// Fails if the result cannot be recorded. A failed delivery is a result.
pub async fn test(monitor: &Monitor, state: &State, channel: Typed<'_, Channel>) -> Result<Delivery, Error> {
    let (name, now) = (&channel.metadata.name, monitor.cluster.now());
    let event = Event {
        time: now,
        rule: "Test".to_owned(),
        severity: Some(channel.spec.severity.unwrap_or(Severity::Warning)),
        about: name.clone(),
        message: format!("This is a test of channel {name}. Nothing is wrong."),
        ..Event::default()
    };
    let delivery = deliver(monitor, &Message::new(channel, vec![event]), secret(state, channel.spec)).await;
    let record = |id: &ResourceId, status: &mut _| {
        record_test(status, &delivery);
        *id == channel.metadata.id
    };
    monitor.cluster.update_status::<Channel>(name, record).await?;
    Ok(delivery)
}

/// Returns the content of a channel's secret without surrounding whitespace, or an empty string if it has no
/// secret.
fn secret(state: &State, channel: &Channel) -> Result<String, DeliveryError> {
    if channel.secret.is_empty() {
        return Ok(String::new());
    }
    let text = state.secret_named(&channel.secret).and_then(|it| String::from_utf8(it.spec.content()?).ok());
    let text = text.map(|it| it.trim().to_owned()).filter(|it| !it.is_empty());
    text.ok_or_else(|| DeliveryError::Secret(channel.secret.clone()))
}

/// Makes one attempt to send a message.
async fn deliver(monitor: &Monitor, message: &Message, secret: Result<String, DeliveryError>) -> Delivery {
    let settings = &monitor.settings;
    let config =
        Config { is_public_only: is_scoped(&message.metadata.labels), ..Config::clone(&settings.http) };
    let of_cluster = monitor.cluster.known_state().and_then(|state| state.ingress_config()?.dashboard.url());
    let dashboard_url = of_cluster.as_deref().or(settings.dashboard_url.as_deref());
    let sender = Sender { node: &monitor.name, dashboard_url };
    let error = match secret {
        Ok(secret) => {
            let send = async {
                match message.channel.r#type {
                    ChannelType::Email => email::send(message, &secret, sender, &config).await,
                    _ => requests::send(message, &secret, sender, &config).await,
                }
            };
            let sent = tokio::time::timeout(SEND_TIMEOUT, send).await;
            sent.unwrap_or(Err(DeliveryError::Timeout(SEND_TIMEOUT)))
                .err()
                .map(|error| error.describe(&secret))
        }
        Err(error) => Some(error.to_string()),
    };
    Delivery { time: monitor.cluster.now(), error: error.unwrap_or_default() }
}
