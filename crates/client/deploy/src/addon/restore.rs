//! Restores the backups of an add-on into a new add-on, or in place of an add-on's data.

use super::{
    Deployment, Update, await_plan, deploy, describe_new, inspect, print_binding, take_first_backups,
    template, update,
};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::removal;
use gantry_compose::Variables;
use gantry_endpoints::docker::InspectSecret;
use gantry_endpoints::plans::{ControlPlan, RestoreBackup};
use gantry_model::member::RecoverablePeriod;
use gantry_model::operation_status::OperationState;
use gantry_model::plan::PlanCommand;
use gantry_resources::addon::{Addon, BACKUP, HA, secret_name};
use gantry_resources::git_repository::PreviewData;
use gantry_resources::removal::VolumePolicy;
use jiff::Timestamp;

/// Describes a recoverable period.
pub fn describe_period(RecoverablePeriod { from, until }: RecoverablePeriod) -> String {
    let until = until.map_or("now".to_owned(), |it| format!("{:.0}", it.timestamp()));
    format!("from {:.0} to {until}", from.timestamp())
}

fn request(source: &Addon, target: &Addon, time: Option<Timestamp>, dry_run: bool) -> RestoreBackup {
    let (id, from, time) =
        (target.service.clone(), Some(source.service.clone()), time.map(|it| it.to_string()));
    RestoreBackup { id, from, time, backup: None, origin: None, destination: None, dry_run }
}

/// Returns the add-on `name`, if it has a backup for `time`. Only its archive knows all earlier periods.
async fn find_source(name: &str, time: Option<Timestamp>, context: &Context) -> Result<Addon> {
    let source = inspect(name, context).await?;
    if !source.has(BACKUP) {
        return Err(Error::invalid(format!(
            "add-on {name} has no backups. To turn them on, run `gantry addon update {name} --set backup=true`"
        )));
    }
    if let Some((time, period)) = time.zip(source.recoverable).filter(|(time, _)| *time > Timestamp::now()) {
        let period = describe_period(period);
        return Err(Error::invalid(format!("cannot restore to {time}. The recoverable period is {period}")));
    }
    context.client.call(request(&source, &source, time, true)).await?;
    Ok(source)
}

/// Returns why the restore has failed, if it has.
async fn restore(
    source: &Addon,
    target: &Addon,
    time: Option<Timestamp>,
    context: &Context,
) -> Result<Option<Error>> {
    context.client.call(request(source, target, time, false)).await?;
    let ended = await_plan(&target.service, "restore", context).await?;
    let failure = || Error::Stream(format!("failed to restore add-on {}: {}", target.name, ended.message));
    Ok((ended.state != OperationState::Succeeded).then(failure))
}

/// Creates the add-on `name` with the data of `source` at `time`, or with its latest data. It has the
/// parameters of `source`, except for those in `given`.
pub async fn copy(
    source: &str,
    name: &str,
    time: Option<Timestamp>,
    given: &Variables,
    context: &Context,
) -> Result<()> {
    let source = find_source(source, time, context).await?;
    let mut copy =
        describe_new(&source.template, name, &source.team, given, &source.parameters, context).await?;
    // A copy that fails is removed with its volumes, which must not be those of an earlier add-on.
    if context.client.call(InspectSecret { id: secret_name(name, "url") }).await.is_ok() {
        return Err(Error::invalid(format!(
            "a removed add-on named {name} has left its data. Choose another name, or run `gantry addon rm --volumes \
             {name}`"
        )));
    }
    // Only a service with backups can be restored. A copy that is to have none must not ask for one
    // meanwhile.
    let wanted = copy.parameters.insert(BACKUP.to_owned(), "true".to_owned());
    let extra = Variables::from_iter(wanted.clone().map(|it| ("WANTS_BACKUP".to_owned(), it)));
    deploy(&copy, Deployment { extra, ..Deployment::default() }, context).await?;
    let failure = match restore(&source, &copy, time, context).await {
        Err(refusal @ Error::Daemon { status: 400..500, .. }) => Some(refusal),
        ended => ended?,
    };
    if let Some(failure) = failure {
        let options = removal::Options { volumes: VolumePolicy::All, ..Default::default() };
        removal::run(name, options, &context.quiet(true)).await?;
        context.notice(format!("Removed add-on {name} again."));
        return Err(failure);
    }
    match wanted.filter(|it| it != "true") {
        Some(wanted) => {
            update(
                name,
                &Update { values: [(BACKUP.to_owned(), wanted)].into(), ..Update::default() },
                context,
            )
            .await?
        }
        None => take_first_backups(&copy, context).await?,
    }
    print_binding(&copy, context);
    Ok(())
}

/// Creates the add-on `name` like `source`, but as a single server without backups.
pub(crate) async fn for_preview(
    source: &str,
    name: &str,
    data: PreviewData,
    context: &Context,
) -> Result<()> {
    let original = inspect(source, context).await?;
    let parameters = template::describe(&original.template)?.parameters.into_iter();
    let unwanted = parameters.filter(|it| [HA, BACKUP].contains(&it.name.as_str()) || it.requires == HA);
    let given = Variables::from_iter(unwanted.map(|it| (it.name, "false".to_owned())));
    if data == PreviewData::Copy {
        return copy(source, name, None, &given, context).await;
    }
    let empty = describe_new(&original.template, name, "", &given, &original.parameters, context).await?;
    deploy(&empty, Deployment::default(), context).await
}

/// Gives the add-on `name` the data of `source` at `time`. It runs until that data is ready, and its previous
/// data is set aside.
pub async fn replace(source: &str, name: &str, time: Option<Timestamp>, context: &Context) -> Result<()> {
    let (source, target) = (find_source(source, time, context).await?, inspect(name, context).await?);
    if source.template != target.template {
        return Err(Error::invalid(format!("add-on {name} is not of the type {}", source.template)));
    }
    if let Some(failure) = restore(&source, &target, time, context).await? {
        // The user has seen the failure, so a restore that was undone needs no alert.
        let plans = context
            .client
            .call(gantry_endpoints::plans::ListServicePlans { id: target.service.clone() })
            .await?;
        if plans.iter().any(|it| it.plan.name == "restore" && !it.plan.is_unfinished()) {
            let (id, name, command) = (target.service, "restore".to_owned(), PlanCommand::Cancel.to_string());
            drop(context.client.call(ControlPlan { id, name, command }).await);
        }
        return Err(failure);
    }
    context.output(format!(
        "Restored add-on {name}. To see what was set aside, run `gantry volume ls --filter name={name}_data`"
    ));
    Ok(())
}
