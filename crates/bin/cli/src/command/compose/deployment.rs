//! Submits deployments to the managers and follows their progress. All orchestration happens on the managers.

use super::project::{self, key};
use super::report::Report;
use super::transfers::Transfers;
use crate::command::service::converge;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::terminal::interrupted;
use crate::units;
use gantry_api::error::{ObjectKind, RefusedObject};
use gantry_compose::{Locations, Project};
use gantry_endpoints::applications::{
    CancelDeployment, CheckDeployment, GetSecretKey, InspectApplication, SubmitDeployment,
};
use gantry_model::pull_auth::PullAuth;
use gantry_resources::application::api::{DeployRequest, DeployResponse};
use gantry_resources::application::{
    ApplicationStatus, DeploymentState, DeploymentStatus, Failure, SecretKey,
};
use jiff::Timestamp;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Minimum and maximum polling interval. The interval grows with the deployment's duration.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_millis(3), Duration::from_millis(200)];
/// How long to keep polling while the managers are unavailable, for example during a leader election.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Action to take if another deployment of the application is already in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfRunning {
    /// Wait for the running deployment to finish.
    Wait,
    /// Return an error.
    Fail,
    /// Cancel the running deployment.
    Cancel,
}

/// The client for the deployments of one application.
pub struct Deployments<'a> {
    name: &'a str,
    context: &'a Context,
    is_quiet: bool,
    /// Source locations in the Compose files. Empty if no files were loaded.
    locations: Locations,
    /// Maps each network's key in the Compose files to its name in the cluster.
    networks: BTreeMap<String, String>,
}

impl<'a> Deployments<'a> {
    /// Creates a deployment client for application `name`, with no Compose files attached.
    pub fn new(name: &'a str, is_quiet: bool, context: &'a Context) -> Self {
        Self { name, context, is_quiet, locations: Locations::default(), networks: BTreeMap::new() }
    }

    /// Attaches a project so that errors include the Compose file and line.
    pub fn with_files(self, project: &Project) -> Self {
        let networks =
            project.networks.iter().map(|(key, network)| (key.clone(), network.name.clone())).collect();
        Self { locations: project.locations.clone(), networks, ..self }
    }

    /// Returns the application's secret key. If the application has no key yet, returns an empty key.
    pub async fn secret_key(&self) -> Result<SecretKey> {
        self.context.client.call(GetSecretKey { name: self.name.into() }).await
    }

    async fn status(&self) -> Result<ApplicationStatus> {
        match self.context.client.call(InspectApplication { name: self.name.into() }).await {
            Err(error) if error.is_not_found() => Ok(ApplicationStatus::default()),
            other => other,
        }
    }

    /// Fetches the application's status. Retries while the managers are unavailable, for example during a
    /// leader election or daemon restart.
    async fn poll(&self) -> Result<ApplicationStatus> {
        let begun = Instant::now();
        loop {
            match self.status().await {
                Err(Error::Daemon { status: 500.., .. } | Error::Connect { .. } | Error::Http { .. })
                    if begun.elapsed() < UNAVAILABLE_TIMEOUT =>
                {
                    tokio::time::sleep(POLL_INTERVALS[1]).await;
                }
                other => return other,
            }
        }
    }

    /// Returns the number of deployments that were submitted so far.
    pub async fn generation(&self) -> Result<u64> {
        Ok(self.status().await?.generation())
    }

    /// Returns whether a deployment is in progress.
    pub async fn is_running(&self) -> Result<bool> {
        Ok(self.status().await?.running().is_some())
    }

    /// Fails if a deployment was submitted after `generation`.
    pub async fn require_generation(&self, generation: u64) -> Result<()> {
        match self.status().await?.deployments.pop().filter(|last| last.generation > generation) {
            Some(last) => Err(Error::Stream(format!(
                "{} deployed {} while this command was running. Because of that newer deployment, the \
                 application's remaining resources were not removed",
                last.user, self.name
            ))),
            None => Ok(()),
        }
    }

    /// Ensures that no deployment is in progress, then returns the application's generation (the number of
    /// deployments submitted so far).
    ///
    /// If a deployment is running, `if_running` selects whether to wait for it, cancel it or return an error.
    pub async fn idle(&self, if_running: IfRunning) -> Result<u64> {
        let (name, mut status, mut has_said) = (self.name, self.status().await?, false);
        while let Some(running) = status.running() {
            let (user, ago) =
                (&running.user, units::ago(Timestamp::now(), Some(running.started_at)).to_lowercase());
            match if_running {
                IfRunning::Fail => {
                    return Err(Error::Stream(format!(
                        "application {name} is already being deployed: {user} started a deployment {ago}"
                    )));
                }
                IfRunning::Cancel => {
                    self.context.client.call(CancelDeployment { name: name.into() }).await?;
                    message!("canceled the deployment of {name} that {user} started {ago}");
                }
                IfRunning::Wait => {
                    if !std::mem::replace(&mut has_said, true) {
                        message!(
                            "waiting for the deployment of {name} that {user} started {ago}. To cancel \
                             that deployment instead of waiting, run `gantry up --replace`"
                        );
                    }
                    tokio::time::sleep(POLL_INTERVALS[1]).await;
                }
            }
            status = self.poll().await?;
        }
        Ok(status.generation())
    }

    /// Validates a deployment and returns its plan without applying it.
    pub async fn check(&self, request: &DeployRequest) -> Result<DeployResponse> {
        let answer =
            self.context.client.call(CheckDeployment { name: self.name.into(), body: request.clone() }).await;
        answer.map_err(|error| self.locate(error, request))
    }

    /// Submits a deployment with the user's registry credentials. Returns `None` if a concurrent deployment
    /// was submitted first.
    pub async fn submit(&self, mut request: DeployRequest) -> Result<Option<DeployResponse>> {
        for container in
            request.services.values_mut().flat_map(|it| &mut it.spec.task_template.container_spec)
        {
            container.pull_auth = self.context.config()?.header_for(&container.image)?.map(PullAuth::new);
        }
        (request.networks, request.secrets, request.configs) = Default::default();
        match self
            .context
            .client
            .call(SubmitDeployment { name: self.name.into(), body: request.clone() })
            .await
        {
            Ok(response) => {
                response.warnings.iter().for_each(|warning| message!("WARNING: {warning}"));
                Ok(Some(response))
            }
            Err(error @ Error::Daemon { status: 409, .. }) => {
                let status = self.status().await?;
                let is_late = status.running().is_some() || status.generation() != request.generation;
                if is_late { Ok(None) } else { Err(self.locate(error, &request)) }
            }
            Err(error) => Err(self.locate(error, &request)),
        }
    }

    /// Displays a deployment's progress until it finishes, and returns the keys of the changed services.
    pub async fn follow(&self, submitted: &DeployResponse) -> Result<BTreeSet<String>> {
        let ended = tokio::select! {
            ended = self.wait(submitted.generation) => ended,
            error = interrupted() => Err(error),
        };
        let ended = ended.inspect_err(|_| message!("If the deployment is still running, the managers will finish it. Run `gantry releases` to see the result."))?;
        if ended.state != DeploymentState::Succeeded {
            let error = self.explain(&ended).await;
            if submitted.moves_ports {
                message!(
                    "Published ports were moved between services. Run `gantry rollback` to restore the \
                     previous port assignments."
                );
            }
            return Err(error);
        }
        if !ended.changed.is_empty() {
            converge::settled(self.context).await?;
        }
        Ok(ended.changed)
    }

    /// Prints the result of a successful deployment, followed by `details`. The application only counts as
    /// deployed if none of its services awaits promotion.
    pub async fn report(&self, details: &str) -> Result<()> {
        let mut staged = project::services(self.name, self.context).await?;
        staged.retain(converge::awaits_promotion);
        message!("{} {}{details}", self.name, if staged.is_empty() { "deployed" } else { "staged" });
        for service in &staged {
            message!("{} is {}", key(service), service.text("UpdateStatus.Message"));
        }
        Ok(())
    }

    async fn wait(&self, generation: u64) -> Result<DeploymentStatus> {
        let (mut report, begun) = (Report::new(self.is_quiet), Instant::now());
        let mut transfers = Transfers::new(self.name, self.context);
        loop {
            let found = self.poll().await?.deployments.into_iter().find(|it| it.generation == generation);
            let deployment = found.ok_or_else(|| {
                Error::Stream(format!(
                    "cannot follow the deployment of {} because the deployment was removed or replaced",
                    self.name
                ))
            })?;
            deployment.down_nodes.iter().for_each(|host| {
                report.say(host, "is down. The node's containers will start when the node reconnects", true)
            });
            deployment
                .progress
                .iter()
                .for_each(|(key, progress)| report.say(key, &progress.message, progress.done));
            if deployment.state == DeploymentState::Succeeded {
                transfers.await_copies(&mut report).await;
            }
            if deployment.state != DeploymentState::Running {
                return Ok(deployment);
            }
            transfers.show(&mut report).await;
            tokio::time::sleep((begun.elapsed() / 10).clamp(POLL_INTERVALS[0], POLL_INTERVALS[1])).await;
        }
    }

    /// Prints the failed tasks' last output and returns an error describing the failed deployment.
    async fn explain(&self, ended: &DeploymentStatus) -> Error {
        let mut lines = Vec::new();
        for Failure { service, reason, task, .. } in &ended.failures {
            if !task.is_empty()
                && let Ok(output) = project::log_tail(task.as_str(), self.context).await
            {
                output.trim_end().lines().for_each(|line| message!("{service} | {line}"));
            }
            let place = self.locations.prefix(&self.locations.key_for_message(service, reason));
            lines.push(format!("{place}service {service}: {reason}"));
        }
        for (what, keys) in [("not started", &ended.not_started), ("not changed", &ended.not_updated)] {
            lines.extend(
                (!keys.is_empty())
                    .then(|| format!("{what} because a dependency failed: {}", keys.join(", "))),
            );
        }
        let new =
            ended.changed.iter().filter(|key| ended.failures.iter().all(|failure| failure.service != **key));
        let new: Vec<&str> = new.map(String::as_str).collect();
        if !new.is_empty() && ended.failures.iter().any(|failure| failure.rolled_back) {
            lines.push(format!(
                "these services were already updated: {}. To return all services to the last release, run \
                 `gantry rollback`",
                new.join(", ")
            ));
        }
        lines.extend((!ended.error.is_empty()).then(|| {
            format!(
                "failed to deploy {}: {}. Updates in progress will continue. To revert those updates, run \
                 `gantry rollback`",
                self.name, ended.error
            )
        }));
        Error::Stream(lines.join("\n"))
    }

    /// If `error` reports that the daemon rejected a service or network, rewrites the error to show where the
    /// Compose file defines that object. The location replaces the object's name.
    fn locate(&self, error: Error, request: &DeployRequest) -> Error {
        let Error::Daemon { status, kind, object: Some(object), .. } = &error else { return error };
        let RefusedObject { name, reason, .. } = &**object;
        let unnamed = Error::Daemon { status: *status, kind: *kind, message: reason.clone(), object: None };
        let located = match object.kind {
            ObjectKind::Service => {
                let service = request.services.iter().find(|(_, it)| it.spec.name == *name);
                service.map(|(key, _)| self.locate_service(key, unnamed))
            }
            ObjectKind::Network if self.networks.values().any(|known| known == name) => {
                Some(self.locate_network(name, unnamed))
            }
            _ => None,
        };
        located.unwrap_or(error)
    }

    fn locate_service(&self, service: &str, error: Error) -> Error {
        let key = self.locations.key_for_message(service, &error.sentence());
        match self.locations.find(&key) {
            Some(place) => error.about(&format!("{place}: {key}")),
            None => error.about(&format!("service {service}")),
        }
    }

    /// Prefixes an error with the Compose file location of network `name`.
    pub fn locate_network(&self, name: &str, error: Error) -> Error {
        let key =
            self.networks.iter().find(|(_, known)| *known == name).map(|(key, _)| format!("networks.{key}"));
        match key.and_then(|key| Some((self.locations.find(&key)?, key))) {
            Some((place, key)) => error.about(&format!("{place}: {key}")),
            None => error.about(&format!("network {name}")),
        }
    }
}

/// Summarizes the services that a deployment created, updated and removed. `before` holds the services that
/// existed beforehand.
pub fn summary(changed: &BTreeSet<String>, before: &[Value], removed: &[String]) -> String {
    /// Maximum number of services listed by name. A longer list is replaced by a count.
    const MAX_LISTED_SERVICES: usize = 5;
    let was_there = |name: &&str| before.iter().any(|service| key(service) == *name);
    let (updated, created): (Vec<&str>, Vec<&str>) = changed.iter().map(String::as_str).partition(was_there);
    let told = |(what, names): (&str, Vec<&str>)| match names.len() {
        0 => None,
        1..=MAX_LISTED_SERVICES => Some(format!("{what} {}", names.join(", "))),
        count => Some(format!("{what} {count} services")),
    };
    let gone = before.iter().filter(|service| removed.iter().any(|name| name == service.text("Spec.Name")));
    let parts = [("created", created), ("updated", updated), ("removed", gone.map(key).collect())];
    let parts: Vec<String> = parts.into_iter().filter_map(told).collect();
    if parts.is_empty() { "nothing has changed".to_owned() } else { parts.join("; ") }
}
