//! Creates and changes add-ons (docs/guides/addons.md).
//!
//! Each change is a deployment of the add-on's [`template`] with other parameters. The parameters are stored
//! in a label, so no project directory is needed.

pub mod password;
pub mod restore;
pub mod template;

use crate::context::Context;
use crate::deployment::{Deployments, IfRunning};
use crate::error::{Error, Result};
use crate::images::ImageOptions;
use crate::up::{self, Options, Origin};
use crate::{project, report, units};
use gantry_compose::application::service_name;
use gantry_compose::{Project, Variables};
use gantry_endpoints::addons::InspectAddon;
use gantry_endpoints::plans::{ControlPlan, ListBackupCoverage};
use gantry_endpoints::resources::InspectResource;
use gantry_model::backup::BackupHealth;
use gantry_model::operation_status::{OperationState, OperationStatus, OperationType};
use gantry_model::plan::PlanCommand;
use gantry_model::team::DEFAULT_TEAM;
use gantry_resources::addon::{
    Addon, BACKUP, HA, LABEL_PARAMETERS, LABEL_TEMPLATE, PREVIOUS_VERSION, SETTINGS, SIZE, VERSION,
};
use template::{LOGIN, REBUILT_AT};

/// The number of nodes that an add-on needs to survive the loss of one.
const HA_NODES: u64 = 3;
/// Leaves room for suffixes such as `_sentinel-primary` in a DNS label.
const MAX_NAME_LEN: usize = 40;
/// The variable with the image that runs before an overlay is deployed.
const PREVIOUS_IMAGE: &str = "PREVIOUS_IMAGE";

/// How to deploy an add-on.
#[derive(Debug, Clone, Default)]
struct Deployment {
    /// Switches and variables for the template that are not stored.
    extra: Variables,
    /// Whether to build the images again without the cache.
    rebuild: bool,
    /// The generated secrets that get new content.
    regenerate: Vec<String>,
    /// Whether members may be removed, and a running deployment is canceled.
    confirmed: bool,
}

/// Changes to an add-on.
#[derive(Debug, Clone, Default)]
pub struct Update {
    /// The parameters that change.
    pub values: Variables,
    /// Whether to build the images again, with the latest packages.
    pub rebuild: bool,
    /// Whether the add-on may return to the data that it had before an upgrade or lose members, and whether a
    /// running deployment is canceled.
    pub confirmed: bool,
}

/// Returns an add-on.
pub async fn inspect(name: &str, context: &Context) -> Result<Addon> {
    context.client.call(InspectAddon { name: name.to_owned() }).await
}

/// Creates an add-on. Without `team`, it belongs to that of the user's grant.
pub async fn create(
    template: &str,
    name: &str,
    team: &str,
    given: &Variables,
    context: &Context,
) -> Result<()> {
    let addon = describe_new(template, name, team, given, &Variables::new(), context).await?;
    deploy(&addon, Deployment::default(), context).await?;
    take_first_backups(&addon, context).await?;
    print_binding(&addon, context);
    Ok(())
}

/// Checks the name and the parameters of a new add-on.
async fn describe_new(
    template: &str,
    name: &str,
    team: &str,
    given: &Variables,
    defaults: &Variables,
    context: &Context,
) -> Result<Addon> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = name.starts_with(|c: char| c.is_ascii_lowercase()) && !name.ends_with('-');
    if !is_label || !name.bytes().all(is_plain) || name.len() > MAX_NAME_LEN {
        return Err(Error::invalid(format!(
            "invalid name {name:?}: use up to {MAX_NAME_LEN} lowercase letters, digits and -, starting with a letter"
        )));
    }
    let parameters = template::describe(template)?.values(given, defaults)?;
    if !project::chosen(name, &[], context).await?.is_empty() {
        return Err(Error::invalid(format!(
            "an application named {name} already exists. Choose another name. To change an add-on, use `gantry addon \
             update`, or `gantry addon restore --replace` for its data"
        )));
    }
    if template == "cassandra" {
        context.warn("the Cassandra template has not been tested, and does not enable authentication");
    }
    let (name, template, team) = (name.to_owned(), template.to_owned(), team.to_owned());
    let addon = Addon {
        service: service_name(&name, &template),
        name,
        template,
        team,
        parameters,
        ..Addon::default()
    };
    check_destination(&addon, context).await?;
    warn_about_nodes(&addon, context).await?;
    Ok(addon)
}

fn print_binding(addon: &Addon, context: &Context) {
    for (_, variable) in template::TEMPLATES.iter().filter(|(name, _)| *name == addon.template) {
        context.output(format!(
            "To connect a service, add this to its Compose file:\n\n    x-gantry:\n      addons: {{{variable}: {}}}",
            addon.name
        ));
    }
}

async fn warn_about_nodes(addon: &Addon, context: &Context) -> Result<()> {
    if addon.has(HA) && project::info(context).await?.swarm.nodes.unwrap_or(0) < HA_NODES {
        context.warn(format!(
            "with fewer than {HA_NODES} nodes, the add-on does not survive the loss of a node"
        ));
    }
    Ok(())
}

/// Returns `addon` with the `given` parameters, and the defaults of those that its template has gained.
fn with_values(addon: &Addon, given: &Variables) -> Result<Addon> {
    let mut parameters = template::describe(&addon.template)?.values(given, &addon.parameters)?;
    let kept = addon.parameters.iter().filter(|(name, _)| [LOGIN, REBUILT_AT].contains(&name.as_str()));
    parameters.extend(kept.map(|(name, value)| (name.clone(), value.clone())));
    Ok(Addon { parameters, ..addon.clone() })
}

/// Refuses the changes that would lose data, or that a deployment cannot make.
fn check_change(old: &Addon, new: &Addon) -> Result<()> {
    let size = |addon: &Addon| {
        Some(addon.value(SIZE)).filter(|it| !it.is_empty()).map(units::parse_bytes).transpose()
    };
    let (parameter, reason) = match (size(old)?, size(new)?) {
        _ if old.has(HA) && !new.has(HA) => (HA, "it would lose members"),
        (Some(old), Some(new)) if new < old => (SIZE, "a volume never shrinks"),
        (old, new) if old.is_some() != new.is_some() => {
            (SIZE, "only a volume that was created with a size has one")
        }
        _ => return Ok(()),
    };
    let (name, wanted) = (&old.name, new.value(parameter));
    Err(Error::invalid(format!(
        "cannot change the parameter {parameter} of add-on {name}, because {reason}. Copy it instead: `gantry addon \
         restore {name} NEW --set {parameter}={wanted}`"
    )))
}

/// Changes an add-on.
pub async fn update(name: &str, update: &Update, context: &Context) -> Result<()> {
    let stored = inspect(name, context).await?;
    let old = with_values(&stored, &Variables::new())?;
    let mut new = with_values(&old, &update.values)?;
    if update.rebuild {
        new.parameters.insert(REBUILT_AT.to_owned(), format!("{:.0}", jiff::Timestamp::now()));
    }
    check_change(&old, &new)?;
    if old.value(HA) != new.value(HA) {
        warn_about_nodes(&new, context).await?;
    }
    check_destination(&new, context).await?;
    let mut first = new.clone();
    let mut deployment =
        Deployment { rebuild: update.rebuild, confirmed: update.confirmed, ..Default::default() };
    let of_version = version_overlay(&stored, &new, update.confirmed)?;
    if of_version.is_some() {
        first.parameters.insert(PREVIOUS_VERSION.to_owned(), old.value(VERSION).to_owned());
    }
    let overlay = of_version.or((old.value(SETTINGS) != new.value(SETTINGS)).then_some("check"));
    if let Some(overlay) = overlay {
        let extra = [(overlay, "true"), (PREVIOUS_IMAGE, &old.image)];
        deployment.extra = extra.map(|(key, it)| (key.to_owned(), it.to_owned())).into();
    }
    if let Err(error) = deploy(&first, deployment, context).await {
        // After an interruption, the managers go on with the deployment.
        if !matches!(error, Error::Exit(_))
            && let Err(error) = undo(&old, &first, overlay.is_some(), context).await
        {
            context.warn(format!("failed to return to the previous parameters: {}", error.sentence()));
        }
        return Err(error);
    }
    if overlay.is_some() {
        check_unchanged(&first, context).await?;
        deploy(&new, Deployment::default(), context).await?;
    }
    take_first_backups(&new, context).await
}

/// Fails if another command has changed the parameters since `addon` was deployed.
async fn check_unchanged(addon: &Addon, context: &Context) -> Result<()> {
    match inspect(&addon.name, context).await?.parameters == addon.parameters {
        true => Ok(()),
        false => Err(Error::invalid(format!("another command has changed add-on {} meanwhile", addon.name))),
    }
}

/// Fails before an image is built if the add-on is to have backups without a destination. The server checks
/// that too, for users who cannot see the destination.
async fn check_destination(addon: &Addon, context: &Context) -> Result<()> {
    let config =
        context.client.call(InspectResource { kind: "backup-config".into(), name: "default".into() });
    let is_missing = addon.has(BACKUP)
        && project::if_in_cluster(config.await, context)
            .await
            .map_or_else(|it| it.is_not_found(), |it| it.is_none());
    match is_missing {
        true => {
            Err(Error::invalid("cannot enable backups without a destination. Run `gantry backup init` first"))
        }
        false => Ok(()),
    }
}

/// Returns to the parameters of `old` after an update has failed. Gantry does not roll a stateful service
/// back by itself.
async fn undo(old: &Addon, new: &Addon, has_overlay: bool, context: &Context) -> Result<()> {
    // Another command has taken over.
    if Deployments::new(&old.name, context).status().await?.running().is_some() {
        return Ok(());
    }
    let (name, now) = (&old.name, inspect(&old.name, context).await?);
    let has_new_version = old.value(VERSION) != new.value(VERSION);
    let is_kept = if now.parameters == old.parameters && has_overlay {
        // Only the dry run was deployed.
        false
    } else if now.parameters == old.parameters || now.parameters != new.parameters {
        return Ok(());
    } else {
        // A ready member of the new version may have accepted writes.
        check_change(new, old).is_err() || has_new_version && now.members.iter().any(|it| it.ready)
    };
    if is_kept {
        context.notice(format!("Add-on {name} keeps the new parameters. See `gantry addon inspect {name}`."));
    } else {
        deploy(old, Deployment::default(), &context.quiet(true)).await?;
        context.notice(format!("Add-on {name} runs with its previous parameters."));
    }
    Ok(())
}

/// Returns the name of the template's overlay that converts the data to another version, if it needs one.
fn version_overlay(old: &Addon, new: &Addon, is_confirmed: bool) -> Result<Option<&'static str>> {
    let (name, from, to) = (&old.name, old.value(VERSION), new.value(VERSION));
    let refuse = |reason: String| {
        Err(Error::invalid(format!("cannot change add-on {name} to version {to}: {reason}")))
    };
    let (is_upgrade, is_down) =
        (from.parse::<u32>().ok() < to.parse().ok(), old.members.iter().all(|it| !it.ready));
    match old.members.iter().find(|it| !it.ready) {
        _ if from == to => Ok(None),
        _ if old.value(HA) != new.value(HA) => refuse("change the parameter ha separately".to_owned()),
        // The data has that version already, or else the members refuse to start.
        _ if is_down && if is_confirmed { is_upgrade } else { old.value(PREVIOUS_VERSION) == to } => Ok(None),
        Some(member) if is_upgrade => refuse(format!(
            "member {} is not ready: {}. If the data has version {to} already, add --force",
            member.name, member.message
        )),
        _ if is_upgrade => Ok(Some("upgrade")),
        _ if !template::has_overlay(&old.template, "downgrade") => {
            refuse("it cannot read the data of a later version".to_owned())
        }
        _ if is_confirmed => Ok(Some("downgrade")),
        _ => refuse(format!(
            "it would return to the data from before the upgrade to {from}, without the writes since. To do that, add \
             --force"
        )),
    }
}

fn project(addon: &Addon, extra: &Variables) -> Result<Project> {
    let values = addon.parameters.clone().into_iter().chain(extra.clone()).collect();
    let mut project = template::project(&addon.template, &addon.name, &values)?;
    let team = Some(addon.team.as_str()).filter(|it| !it.is_empty() && *it != DEFAULT_TEAM);
    project.extensions.set("x-gantry", "team", team);
    Ok(project)
}

/// Returns one Compose file that deploys the add-on as an ordinary application.
pub async fn export(name: &str, context: &Context) -> Result<String> {
    let addon = with_values(&inspect(name, context).await?, &Variables::new())?;
    Ok(project(&addon, &Variables::new())?.to_yaml())
}

async fn deploy(addon: &Addon, deployment: Deployment, context: &Context) -> Result<()> {
    let Deployment { extra, rebuild, regenerate, confirmed } = deployment;
    let mut project = project(addon, &extra)?;
    let empty = tempfile::tempdir().map_err(Error::io("create a temporary directory"))?;
    for build in project.services.values_mut().filter_map(|service| service.build.as_mut()) {
        (build.context, build.no_cache) = (empty.path().to_string_lossy().into_owned(), rebuild);
    }
    // Unlike a label of the containers, these change without a restart.
    let parameters = serde_json::json!(addon.parameters).to_string();
    let labels =
        [(LABEL_TEMPLATE.to_owned(), addon.template.clone()), (LABEL_PARAMETERS.to_owned(), parameters)];
    project
        .services
        .entry(addon.template.clone())
        .and_modify(|it| it.deploy.get_or_insert_default().labels.extend(labels));
    project.dir = format!("template {}", addon.template);
    let origin = Origin { text: project.dir.clone(), ..Origin::default() };
    let images = ImageOptions { keeps_deployed: true, ..ImageOptions::default() };
    // After waiting, the parameters would be those from before the other deployment.
    let if_running = if confirmed { IfRunning::Cancel } else { IfRunning::Fail };
    // The same holds after the build, which takes minutes.
    let deployments = Deployments::new(&addon.name, context);
    let generation =
        if confirmed { deployments.generation().await } else { deployments.idle(if_running).await };
    let generation = project::if_in_cluster(generation, context).await?;
    // A deployment of named services records no release, and nobody should roll back to an overlay.
    let services = project.services.keys().filter(|_| extra.contains_key(PREVIOUS_IMAGE)).cloned().collect();
    up::run(
        project,
        &Options {
            services,
            images,
            regenerate,
            confirmed,
            if_running,
            generation,
            ..Options::exact(origin)
        },
        context,
    )
    .await
}

/// Takes a backup of each of an add-on's services that is to have backups and has none yet.
async fn take_first_backups(addon: &Addon, context: &Context) -> Result<()> {
    let keys = project(addon, &Variables::new())?.services.into_keys();
    let own = Vec::from_iter(keys.map(|key| service_name(&addon.name, &key)));
    for service in
        context.client.call(ListBackupCoverage {}).await?.iter().filter(|it| own.contains(&it.service))
    {
        let (status, service) = (service.status, &service.service);
        let is_paused = match status {
            BackupHealth::Pending => {
                // A member may have asked for this backup already.
                drop(start_plan(service, "backup", context).await);
                let ended = await_plan(service, "backup", context).await?;
                if ended.state == OperationState::Failed {
                    let name = &addon.name;
                    return Err(Error::Stream(format!(
                        "add-on {name} runs, but its first backup has failed: {}",
                        ended.message
                    )));
                }
                ended.state != OperationState::Succeeded
            }
            other => other == BackupHealth::Paused,
        };
        if is_paused {
            context.warn(format!("service {service} is not being backed up. See `gantry status`. To get the data of a removed add-on \
                 back, run `gantry addon restore {} --replace`", addon.name));
        }
    }
    Ok(())
}

async fn start_plan(service: &str, plan: &str, context: &Context) -> Result<()> {
    let (id, name, command) = (service.to_owned(), plan.to_owned(), PlanCommand::Start.to_string());
    context.client.call(ControlPlan { id, name, command }).await
}

async fn await_plan(service: &str, plan: &str, context: &Context) -> Result<OperationStatus> {
    report::follow(OperationType::Plan, &format!("{service}/{plan}"), OperationState::has_ended, context)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::member::MemberView;

    #[test]
    fn only_a_confirmed_change_of_the_version_discards_writes() {
        let overlay = |(from, previous, ready): (&str, &str, bool), to: &str, is_confirmed| {
            let addon = |version: &str| Addon {
                template: "postgres".to_owned(),
                parameters: [("version", version), (PREVIOUS_VERSION, previous)]
                    .map(|(key, it)| (key.into(), it.into()))
                    .into(),
                members: vec![MemberView { ready, ..MemberView::default() }],
                ..Addon::default()
            };
            version_overlay(&addon(from), &addon(to), is_confirmed)
                .map_or("refused", |it| it.unwrap_or("none"))
        };
        assert_eq!(overlay(("17", "", true), "18", false), "upgrade");
        assert_eq!(overlay(("17", "", false), "18", false), "refused");
        assert_eq!(overlay(("17", "", false), "18", true), "none");
        assert_eq!(overlay(("18", "17", true), "17", false), "refused");
        assert_eq!(overlay(("18", "17", false), "17", false), "none");
        assert_eq!(overlay(("18", "", true), "17", true), "downgrade");
    }

    #[test]
    fn an_update_neither_removes_members_nor_shrinks_a_volume() {
        let addon = |ha: &str, size: &str| {
            let parameters = [("ha".to_owned(), ha.to_owned()), ("size".to_owned(), size.to_owned())].into();
            Addon { parameters, ..Addon::default() }
        };
        assert!(check_change(&addon("false", "1g"), &addon("true", "2g")).is_ok());
        for (old, new) in
            [(("true", ""), ("false", "")), (("true", "2g"), ("true", "1g")), (("true", ""), ("true", "1g"))]
        {
            assert!(check_change(&addon(old.0, old.1), &addon(new.0, new.1)).is_err(), "{old:?} {new:?}");
        }
    }
}
