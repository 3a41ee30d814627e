//! Submits deployments to the managers and follows their progress. All orchestration happens on the managers.

use super::ports::Addresses;
use super::project::{self, key};
use super::report::Report;
use super::transfers::Transfers;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::event::{Operation, Status};
use crate::units;
use gantry_api::error::{ErrorKind, ObjectKind, RefusedObject};
use gantry_client::client::Watch;
use gantry_compose::application::LABEL_KEY;
use gantry_compose::{Locations, Project};
use gantry_endpoints::applications::{
    CancelDeployment, CheckDeployment, GetSecretKey, InspectApplication, SubmitDeployment,
};
use gantry_model::operation_status::OperationState;
use gantry_model::pull_auth::PullAuth;
use gantry_model::secret::DataSpec;
use gantry_resources::application::api::{DeployRequest, DeployResponse, ObjectName, ServiceChange};
use gantry_resources::application::{ApplicationStatus, DeploymentStatus, Failure, SecretKey, Stage};
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often a request is repeated while a removal is in its way.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of bytes of secret and config data in one request. This is half of the daemon's limit.
const MAX_DATA_SIZE: usize = 4 << 20;

/// Action to take if another deployment of the application is already in progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IfRunning {
    /// Wait for the running deployment to finish.
    #[default]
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
    /// Source locations in the Compose files. Empty if no files were loaded.
    locations: Locations,
    /// The key in the Compose files of each network and secret, by its name in the cluster.
    keys: BTreeMap<ObjectName, String>,
}

impl<'a> Deployments<'a> {
    /// Creates a deployment client for application `name`, with no Compose files attached.
    pub fn new(name: &'a str, context: &'a Context) -> Self {
        Self { name, context, locations: Locations::default(), keys: BTreeMap::new() }
    }

    /// Attaches a project so that errors include the Compose file and line.
    pub fn with_files(self, project: &Project) -> Self {
        let networks =
            project.networks.iter().map(|(key, it)| (ObjectName::Network(it.name.clone()), key.clone()));
        let secrets =
            project.secrets.iter().map(|(key, it)| (ObjectName::Secret(it.name.clone()), key.clone()));
        Self { locations: project.locations.clone(), keys: networks.chain(secrets).collect(), ..self }
    }

    /// Returns the application's secret key. If the application has no key yet, returns an empty key.
    pub async fn secret_key(&self) -> Result<SecretKey> {
        self.context.client.call(GetSecretKey { name: self.name.into() }).await
    }

    pub(crate) async fn status(&self) -> Result<ApplicationStatus> {
        or_absent(self.context.client.call(InspectApplication { name: self.name.into() }).await)
    }

    fn watch(&self) -> Watch<'a, ApplicationStatus> {
        self.context.client.watch(InspectApplication { name: self.name.into() })
    }

    /// Returns the number of deployments that were submitted so far.
    pub async fn generation(&self) -> Result<u64> {
        Ok(self.status().await?.generation())
    }

    /// Calls `submit` until no other deployment or removal is in its way.
    pub async fn when_due<T>(
        &self,
        if_running: IfRunning,
        mut submit: impl AsyncFnMut() -> Result<T>,
    ) -> Result<T> {
        let mut previous = String::new();
        let mut has_said = false;
        loop {
            let message = match submit().await {
                Err(Error::Daemon { kind: Some(ErrorKind::DeploymentConflict), message, .. }) => message,
                result => return result,
            };
            // The managers cancel a deployment themselves, once they have admitted the next one.
            if if_running != IfRunning::Cancel {
                self.idle(if_running).await?;
            }
            // A conflict that outlasts the deployments is with a removal.
            if previous == message {
                if if_running == IfRunning::Fail {
                    return Err(Error::Stream(message));
                }
                if !std::mem::replace(&mut has_said, true) {
                    self.context.notice(format!("waiting because {message}"));
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            previous = message;
        }
    }

    /// Ensures that no deployment is in progress, then returns the application's generation (the number of
    /// deployments submitted so far).
    ///
    /// If a deployment is running, `if_running` selects whether to wait for it, cancel it or return an error.
    pub async fn idle(&self, if_running: IfRunning) -> Result<u64> {
        let (name, mut status, mut has_said) = (self.name, self.status().await?, false);
        let mut watch = self.watch();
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
                    // The old watch may have versions from before the cancellation.
                    watch = self.watch();
                    self.context
                        .notice(format!("canceled the deployment of {name} that {user} started {ago}"));
                }
                IfRunning::Wait => {
                    if !std::mem::replace(&mut has_said, true) {
                        self.context.notice(format!(
                            "waiting for the deployment of {name} that {user} started {ago}. To cancel \
                             that deployment instead of waiting, run `gantry up --replace`"
                        ));
                    }
                }
            }
            status = or_absent(watch.next().await)?;
        }
        Ok(status.generation())
    }

    /// Validates a deployment and returns its plan without applying it.
    pub async fn check(&self, request: &DeployRequest) -> Result<DeployResponse> {
        let answer =
            self.context.client.call(CheckDeployment { name: self.name.into(), body: request.clone() }).await;
        answer.map_err(|error| self.locate(error, request))
    }

    /// Returns the user's credentials for the registry of an image.
    pub fn credentials(&self, image: &str) -> Result<Option<PullAuth>> {
        Ok(self.context.config()?.header_for(image)?.map(PullAuth::new))
    }

    /// Submits a deployment with the user's registry credentials.
    pub async fn submit(&self, mut request: DeployRequest) -> Result<DeployResponse> {
        for container in
            request.services.values_mut().flat_map(|it| &mut it.spec.task_template.container_spec)
        {
            container.pull_auth = self.credentials(&container.image)?;
        }
        let submit = SubmitDeployment { name: self.name.into(), body: request.clone() };
        let response =
            self.context.client.call(submit).await.map_err(|error| self.locate(error, &request))?;
        response.created.iter().for_each(|object| Operation::Create.report_object(object, self.context));
        Ok(response)
    }

    /// Stores the `contents` that `plan` would create, each part in a deployment without services. `base`
    /// has the generation and secret key. Returns the new generation.
    pub async fn upload(
        &self,
        contents: &Contents,
        plan: &DeployResponse,
        base: DeployRequest,
    ) -> Result<u64> {
        let secrets = contents.secrets.iter().map(|it| (ObjectName::Secret(it.name.clone()), it));
        let configs = contents.configs.iter().map(|it| (ObjectName::Config(it.name.clone()), it));
        let mut missing = secrets.chain(configs).filter(|(name, _)| plan.created.contains(name)).peekable();
        let mut generation = base.generation;
        while missing.peek().is_some() {
            let (mut request, mut size) = (DeployRequest { generation, ..base.clone() }, 0);
            while size < MAX_DATA_SIZE
                && let Some((name, spec)) = missing.next()
            {
                let is_secret = matches!(name, ObjectName::Secret(_));
                (if is_secret { &mut request.secrets } else { &mut request.configs }).push(spec.clone());
                size += spec.data.len();
            }
            generation = self.submit(request).await?.generation;
            self.wait(
                generation,
                &mut Report::new(&self.context.quiet(true)),
                &mut Transfers::new(self.name, self.context),
            )
            .await?;
        }
        Ok(generation)
    }

    /// Reports a deployment's progress until it finishes. After a success, runs `then` while the routes
    /// settle.
    pub async fn follow<T>(
        &self,
        submitted: &DeployResponse,
        then: impl Future<Output = Result<T>>,
    ) -> Result<(DeploymentStatus, T)> {
        let (mut report, mut transfers) =
            (Report::new(self.context), Transfers::new(self.name, self.context));
        let ended = tokio::select! {
            ended = self.wait(submitted.generation, &mut report, &mut transfers) => ended,
            error = self.context.frontend.interrupted() => Err(error),
        };
        let ended = ended.inspect_err(|_| self.context.notice("If the deployment is still running, the managers will finish it. Run `gantry releases` to see the result."))?;
        if ended.state != OperationState::Succeeded {
            drop(report);
            let error = self.explain(&ended).await;
            if submitted.moves_ports {
                self.context.notice(
                    "Published ports were moved between services. Run `gantry rollback` to restore the \
                     previous port assignments.",
                );
            }
            return Err(error);
        }
        let settled =
            async { if ended.changed.is_empty() { Ok(()) } else { project::settled(self.context).await } };
        let ((), settled, result) = tokio::join!(transfers.await_copies(&mut report), settled, then);
        settled?;
        Ok((ended, result?))
    }

    /// Follows a deployment of new specs, and reports what it changed. The application only counts as
    /// deployed if none of its services awaits promotion. Returns the addresses to print.
    pub async fn finish(&self, submitted: &DeployResponse) -> Result<Addresses> {
        submitted.warnings.iter().for_each(|warning| self.context.warn(warning));
        Operation::Recreate.report_services(Status::Working, submitted, self.context);
        let read = async {
            if self.context.is_quiet {
                Ok(Addresses::default())
            } else {
                Addresses::read(self.name, self.context).await
            }
        };
        let (ended, addresses) = self.follow(submitted, read).await?;
        Operation::Recreate.report_services(Status::Done, submitted, self.context);
        if self.context.is_quiet {
            return Ok(addresses);
        }
        for fault in &ended.started_faults {
            self.context.notice(format!(
                "Started fault {fault}. Run `gantry fault report {fault}` to see its effects."
            ));
        }
        let staged: Vec<_> = addresses.services.iter().filter(|it| it.awaits_promotion()).collect();
        let release = match (submitted.release, submitted.restored_release) {
            (Some(new), Some(base)) if new != base => format!(" as release {new} (same as release {base})"),
            (new, _) => new.map(|number| format!(" as release {number}")).unwrap_or_default(),
        };
        let state = if staged.is_empty() { "deployed" } else { "staged" };
        self.context.notice(format!(
            "{} {state}{release}: {}",
            self.name,
            summary(&ended.changed, submitted)
        ));
        for service in staged {
            let message = service.update_status.as_ref().map_or("", |it| &it.message);
            self.context.notice(format!("{} is {message}", key(service)));
        }
        Ok(addresses)
    }

    async fn wait(
        &self,
        generation: u64,
        report: &mut Report,
        transfers: &mut Transfers<'_>,
    ) -> Result<DeploymentStatus> {
        let (mut watch, mut data) = (self.watch(), "");
        loop {
            let status = tokio::select! {
                status = watch.next() => or_absent(status)?,
                never = transfers.show(report) => match never {},
            };
            let found = status.deployments.into_iter().find(|it| it.generation == generation);
            let deployment = found.ok_or_else(|| {
                Error::Stream(format!(
                    "the deployment of {} was canceled because the application was removed or deployed again{data}",
                    self.name
                ))
            })?;
            if deployment.stage.replaces_data() {
                data = ". Its data may have been rolled back. The newer data is then in volumes and paths named *.replaced-ID";
            }
            report.show(&deployment.operation(self.name));
            if deployment.state.has_ended() {
                return Ok(deployment);
            }
        }
    }

    /// Reports the failed tasks' last output and returns an error describing the failed deployment.
    async fn explain(&self, ended: &DeploymentStatus) -> Error {
        let mut lines = Vec::new();
        for Failure { service, reason, task, .. } in &ended.failures {
            if !task.is_empty()
                && let Ok(output) = project::log_tail(task.as_str(), self.context).await
            {
                output.trim_end().lines().for_each(|line| self.context.notice(format!("{service} | {line}")));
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
        // The errors of the steps that work on data have remedies of their own.
        let is_first = ended.release == Some(1);
        let has_remedy =
            is_first || ended.has_swapped || ended.stage == Stage::Snapshot || ended.stage.replaces_data();
        let remedy = ". Updates in progress will continue. To revert those updates, run `gantry rollback`";
        lines.extend((!ended.error.is_empty()).then(|| {
            format!("failed to deploy {}: {}{}", self.name, ended.error, if has_remedy { "" } else { remedy })
        }));
        Error::Stream(lines.join("\n"))
    }

    /// If `error` reports that the daemon rejected one of the objects, rewrites the error to show where the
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
            ObjectKind::Network => {
                self.locate_key("networks", self.keys.get(&ObjectName::Network(name.clone())), name, unnamed)
            }
            ObjectKind::Secret => {
                let key = key_of(&request.secrets, name).or(self.keys.get(&ObjectName::Secret(name.clone())));
                self.locate_key("secrets", key, name, unnamed)
            }
            ObjectKind::Config => self.locate_key("configs", key_of(&request.configs, name), name, unnamed),
            ObjectKind::Unknown => None,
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

    /// Prefixes an error with the location of an entry in a top-level `section` of the Compose files.
    fn locate_key(&self, section: &str, key: Option<&String>, name: &str, error: Error) -> Option<Error> {
        let path = format!("{section}.{}", key?);
        let (place, noun) = (self.locations.find(&path)?, section.trim_end_matches('s'));
        Some(error.about(&format!("{place}: {path}: {noun} {name}")))
    }
}

/// Treats an application that does not exist as one without deployments.
fn or_absent(status: Result<ApplicationStatus>) -> Result<ApplicationStatus> {
    status.or_else(|error| if error.is_not_found() { Ok(ApplicationStatus::default()) } else { Err(error) })
}

fn key_of<'d>(all: &'d [DataSpec], name: &str) -> Option<&'d String> {
    all.iter().find(|it| it.name == name)?.labels.get(LABEL_KEY)
}

/// Secrets and configs that do not fit into one request.
pub struct Contents {
    secrets: Vec<DataSpec>,
    configs: Vec<DataSpec>,
}

/// If the contents do not fit into one request, removes and returns them for [`Deployments::upload`].
pub fn omit_large_contents(secrets: &mut [DataSpec], configs: &mut [DataSpec]) -> Option<Contents> {
    let size: usize = secrets.iter().chain(&*configs).map(|it| it.data.len()).sum();
    let contents =
        (size > MAX_DATA_SIZE).then(|| Contents { secrets: secrets.to_vec(), configs: configs.to_vec() })?;
    secrets.iter_mut().chain(configs).for_each(|it| it.data.clear());
    Some(contents)
}

/// Summarizes the services that a deployment created, updated and removed.
fn summary(changed: &BTreeSet<String>, plan: &DeployResponse) -> String {
    /// Maximum number of services listed by name. A longer list is replaced by a count.
    const MAX_LISTED_SERVICES: usize = 5;
    let is_new = |key: &&str| plan.services.get(*key) == Some(&ServiceChange::Create);
    let (created, updated): (Vec<&str>, Vec<&str>) = changed.iter().map(String::as_str).partition(is_new);
    let told = |(what, names): (&str, Vec<&str>)| match names.len() {
        0 => None,
        1..=MAX_LISTED_SERVICES => Some(format!("{what} {}", names.join(", "))),
        count => Some(format!("{what} {count} services")),
    };
    let parts = [
        ("created", created),
        ("updated", updated),
        ("removed", plan.removed.iter().map(String::as_str).collect()),
    ];
    let parts: Vec<String> = parts.into_iter().filter_map(told).collect();
    if parts.is_empty() { "nothing has changed".to_owned() } else { parts.join("; ") }
}
