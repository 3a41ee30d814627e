//! `gantry backup recover` and `gantry backup confirm --recovery`

use super::{ago, read_password, s3_variables};
use crate::command::swarm::settings::Addresses;
use crate::command::{inspect, operation, prompt};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::{table, units};
use clap::Args;
use gantry_deploy::project::if_in_cluster;
use gantry_endpoints::plans::{RecoverCluster, UpdateRecovery};
use gantry_model::operation_status::OperationType;
use gantry_resources::backup_config::BackupConfig;
use gantry_resources::recovery::{
    DisasterRecovery, NAME, RecoverRequest, RecoveredService, RecoveryPhase, RecoveryStatus, RecoveryUpdate,
};

use std::collections::BTreeMap;
use std::path::PathBuf;

/// Arguments of `gantry backup recover`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// File with the backup password
    #[arg(long, value_name = "FILE", requires = "destination")]
    password_file: Option<PathBuf>,
    /// ID of the cluster, if several have used the destination
    #[arg(long, value_name = "ID", default_value_t)]
    cluster: String,
    /// Restore this backup of a service instead of its latest one
    #[arg(long, value_name = "SERVICE=ID", value_parser = pair)]
    backup: Vec<(String, String)>,
    /// Give the data and labels of an old node to a node that has joined
    #[arg(long, value_name = "OLD=NEW", value_parser = pair)]
    node: Vec<(String, String)>,
    #[command(flatten)]
    addresses: Addresses,
    /// Only show the plan, or the progress of a recovery that has begun
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long, alias = "yes")]
    force: bool,
    /// The destination of the backups, as for `gantry backup init`. Not needed to continue
    #[arg(requires = "password_file")]
    destination: Option<String>,
}

fn pair(text: &str) -> Result<(String, String)> {
    let (key, value) =
        text.split_once('=').ok_or_else(|| Error::invalid("expected two names with = between them"))?;
    Ok((key.to_owned(), value.to_owned()))
}

async fn status(context: &Context) -> Result<Option<RecoveryStatus>> {
    Ok(context.resources::<DisasterRecovery>(&[]).await?.pop().map(|it| it.status))
}

async fn update(body: RecoveryUpdate, context: &Context) -> Result<()> {
    context.client.call(UpdateRecovery { body }).await
}

/// Begins a recovery unless one has begun, and follows it.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let current = if_in_cluster(status(context).await, context).await?.flatten();
    match current {
        Some(status) if arguments.dry_run => {
            print_services(&status);
            return Ok(());
        }
        Some(_) => table::line("Continuing the recovery"),
        None if begin(&arguments, context).await? => {}
        None => return Ok(()),
    }
    let (nodes, backups) = (arguments.node.into_iter().collect(), arguments.backup.into_iter().collect());
    update(RecoveryUpdate { nodes, backups, retry: true, confirm: false }, context).await?;
    if prompt::is_interactive() && !arguments.force {
        ask_for_nodes(context).await?;
    }
    report(&follow(context).await?)
}

/// Shows the plan, and returns whether the recovery has begun.
async fn begin(arguments: &Arguments, context: &Context) -> Result<bool> {
    let Some((root, password)) = arguments.destination.clone().zip(arguments.password_file.as_ref()) else {
        return Err(Error::invalid(
            "this node has no recovery to continue. Give the destination and --password-file",
        ));
    };
    let (password, environment) = (read_password(password)?, s3_variables(&root, ""));
    let request = RecoverRequest {
        destination: BackupConfig { root, password, environment, ..BackupConfig::default() },
        cluster: arguments.cluster.clone(),
        backups: arguments.backup.iter().cloned().collect(),
        listen_addr: arguments.addresses.listen_addr.clone(),
        advertise_addr: arguments.addresses.advertise_addr.clone(),
        data_path_addr: arguments.addresses.data_path_addr.clone(),
        dry_run: arguments.dry_run || !arguments.force,
    };
    let plan = context.client.call(RecoverCluster { body: request.clone() }).await?;
    print_plan(&plan);
    if request.dry_run && !arguments.dry_run {
        prompt::require(false, "Recover this cluster here?")?;
        let body = RecoverRequest { dry_run: false, cluster: plan.source, ..request };
        let begun = context.client.call(RecoverCluster { body }).await?;
        begun
            .warnings
            .iter()
            .filter(|it| !plan.warnings.contains(it))
            .for_each(|it| eprintln!("WARNING: {it}"));
    }
    Ok(!arguments.dry_run)
}

fn print_plan(plan: &RecoveryStatus) {
    table::line(&format!("Cluster {}, backed up {}\n", plan.source, ago(plan.backed_up_at).to_lowercase()));
    let mut rows = vec![["SERVICE", "BACKUP", "SIZE", "RESULT"].map(str::to_owned).to_vec()];
    for (name, service) in &plan.services {
        let siblings = plan.services.values().filter(|other| other.application == service.application);
        let result = match siblings.flat_map(|other| &other.missing).next() {
            Some(data) => format!("stays stopped: {data} has no backup"),
            None if service.was_running => "starts".to_owned(),
            None => "stays stopped: it was stopped".to_owned(),
        };
        let size = (service.bytes > 0).then(|| units::size(service.bytes.cast_signed()));
        rows.push(vec![name.clone(), ago(service.backed_up_at), size.unwrap_or_default(), result]);
    }
    table::line(table::align(&rows).trim_end());
    let lists = [
        ("Images", Vec::from_iter(plan.images.values().map(|image| image.name.as_str()))),
        ("Files", Vec::from_iter(plan.files.iter().map(String::as_str))),
        ("Nodes to replace", Vec::from_iter(plan.nodes.values().map(|node| node.hostname.as_str()))),
    ];
    table::line("");
    for (title, names) in lists.iter().filter(|(_, names)| !names.is_empty()) {
        table::line(&format!("{title}: {}", names.join(", ")));
    }
    plan.warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
}

fn print_services(status: &RecoveryStatus) {
    let row = |(name, it): (&String, &RecoveredService)| {
        vec![name.clone(), it.phase.as_str().to_owned(), it.message.clone()]
    };
    let head = ["SERVICE", "STATE", "MESSAGE"].map(str::to_owned).to_vec();
    table::line(
        table::align(&Vec::from_iter([head].into_iter().chain(status.services.iter().map(row)))).trim_end(),
    );
}

fn unreplaced(status: &RecoveryStatus) -> Vec<(String, &str)> {
    let nodes = status.nodes.iter().filter(|(_, node)| node.replacement.is_empty());
    nodes.map(|(id, node)| (id.to_string(), node.hostname.as_str())).collect()
}

async fn ask_for_nodes(context: &Context) -> Result<()> {
    let status = status(context).await?.unwrap_or_default();
    for (index, (id, old)) in unreplaced(&status).into_iter().enumerate() {
        if index == 0 {
            table::line(
                "\nJoin the other new machines now. `gantry swarm join-token worker` prints the command.",
            );
        }
        loop {
            let names = inspect::hostnames(context).await?;
            let new = prompt::line(&format!(
                "Which node replaces {old}? [{}, or empty for later] ",
                names.join(", ")
            ))?;
            let nodes = BTreeMap::from_iter(Some((id.clone(), new)).filter(|(_, new)| !new.is_empty()));
            match update(RecoveryUpdate { nodes, ..RecoveryUpdate::default() }, context).await {
                Err(error @ Error::Daemon { status: ..500, .. }) => eprintln!("{}", error.sentence()),
                other => break other?,
            }
        }
    }
    Ok(())
}

/// Shows the progress until nothing more happens without a user.
async fn follow(context: &Context) -> Result<RecoveryStatus> {
    operation::wait_while_running(OperationType::Recovery, NAME, context).await?;
    status(context).await?.ok_or_else(|| Error::Stream("another user has ended the recovery".to_owned()))
}

fn report(status: &RecoveryStatus) -> Result<()> {
    table::line("");
    print_services(status);
    let nodes = Vec::from_iter(unreplaced(status).into_iter().map(|(_, old)| format!("--node {old}=NEW")));
    if status.services.values().any(|service| service.phase == RecoveryPhase::Failed) {
        let message =
            "some services have failed. Fix the cause, and run `gantry backup recover` to try again";
        return Err(Error::Stream(message.to_owned()));
    }
    if status.services.values().any(|service| !service.phase.is_final()) {
        return Err(Error::Stream(format!(
            "some services wait for their nodes. Join the new machines with the command from `gantry swarm \
             join-token worker`, and run `gantry backup recover {}`",
            nodes.join(" ")
        )));
    }
    table::line(
        "\nBackups, jobs, Git deployments and notifications are paused. Once the old cluster is gone, run `gantry \
         backup confirm --recovery`.",
    );
    Ok(())
}

/// Ends a recovery.
pub async fn confirm(context: &Context) -> Result<()> {
    let before = status(context).await?.unwrap_or_default();
    let is_owed =
        |it: &RecoveredService| it.backup.is_some() && !it.is_restored && it.phase != RecoveryPhase::Stopped;
    let owed = before.services.iter().filter(|(_, it)| is_owed(it) || it.phase < RecoveryPhase::Starting);
    let owed = Vec::from_iter(owed.map(|(name, _)| name.as_str())).join(", ");
    if !owed.is_empty()
        && !prompt::confirmed(&format!("The recovery has not finished for {owed}. End it anyway?"))?
    {
        return Err(Error::invalid(
            "nothing was changed. To continue the recovery, run `gantry backup recover`",
        ));
    }
    update(RecoveryUpdate { confirm: true, ..RecoveryUpdate::default() }, context).await?;
    context.client.watch_resource::<DisasterRecovery>(NAME).removed().await?;
    table::line(
        "Backups, jobs, Git deployments and notifications have resumed. The backups have a new origin.",
    );
    Ok(())
}
