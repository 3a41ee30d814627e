//! Stops, starts or restarts the services of an application.

use super::deployment::{Deployments, IfRunning, omit_large_contents};
use super::{grace_period, mounted_files, preview};
use crate::context::Context;
use crate::error::Result;
use crate::event::{Operation, Status};
use gantry_compose::Project;
use gantry_endpoints::applications::{RestartApplication, StartApplication, StopApplication};
use gantry_resources::application::api::{DeployRequest, LifecycleRequest, ServiceChange};

/// A change to whether services run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Stops the services until the next `start` or `up`.
    Stop,
    /// Starts stopped services in dependency order, restoring their replica counts.
    Start,
    /// Stops and starts the services' containers, one replica at a time.
    Restart,
}

/// The options of an [`Action`].
#[derive(Default)]
pub struct Options {
    /// What the managers are asked to do.
    pub request: LifecycleRequest,
    /// The application's project, if it is known. The files of its secrets and configs are read again.
    pub project: Option<Project>,
    /// Overrides the services' stop grace period, in seconds.
    pub grace_period: Option<i64>,
}

/// Has the managers carry out an action, and follows the deployment.
pub async fn run(name: &str, action: Action, options: Options, context: &Context) -> Result<()> {
    let (Options { mut request, project, grace_period }, deployments) =
        (options, Deployments::new(name, context));
    let operation = match action {
        Action::Stop => Operation::Stop,
        Action::Start => Operation::Start,
        Action::Restart => Operation::Restart,
    };
    if let Some(project) = project.filter(|_| action != Action::Stop) {
        match mounted_files::read(project, &deployments, context).await {
            Ok(files) => request.files = files,
            Err(error) => context.warn(format!(
                "failed to reload secrets and configs: {}. The services will use the previously \
                 stored contents",
                error.sentence()
            )),
        }
    }
    let large = omit_large_contents(&mut request.files.secrets, &mut request.files.configs);
    let send = async |dry_run| {
        let (name, body) = (name.to_owned(), LifecycleRequest { dry_run, ..request.clone() });
        match action {
            Action::Stop => context.client.call(StopApplication { name, body }).await,
            Action::Start => context.client.call(StartApplication { name, body }).await,
            Action::Restart => context.client.call(RestartApplication { name, body }).await,
        }
    };
    if request.dry_run || grace_period.is_some() || large.is_some() {
        let plan = send(true).await?;
        if request.dry_run {
            let changed = plan.services.iter().filter(|(_, change)| **change != ServiceChange::Keep);
            changed.for_each(|(key, _)| preview::report(operation, "Service", key, context));
            return Ok(());
        }
        grace_period::give(name, |key| plan.services.contains_key(key), grace_period, context).await?;
        if let Some(contents) = large {
            let upload = async || {
                let generation = deployments.idle(IfRunning::Wait).await?;
                deployments.upload(&contents, &plan, DeployRequest { generation, ..Default::default() }).await
            };
            deployments.when_due(IfRunning::Wait, upload).await?;
        }
    }
    let submitted = deployments.when_due(IfRunning::Wait, async || send(false).await).await?;
    submitted.warnings.iter().for_each(|warning| context.warn(warning));
    // After a rollback, the files may be newer than the image.
    for (key, change) in &submitted.services {
        let ServiceChange::Update(fields) = change else { continue };
        for field in
            fields.iter().filter(|it| it.key.starts_with("secrets.") || it.key.starts_with("configs."))
        {
            context.progress(format!("{key}: using the current content of the file for {}", field.key));
        }
    }
    if submitted.generation > 0 {
        operation.report_services(Status::Working, &submitted, context);
        deployments.follow(&submitted, async { Ok(()) }).await?;
        operation.report_services(Status::Done, &submitted, context);
    }
    Ok(())
}
