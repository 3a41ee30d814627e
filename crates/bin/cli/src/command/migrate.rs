//! `gantry migrate`

use super::prompt;
use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::progress::{self, ProgressOutput};
use crate::{table, terminal, units};
use clap::{Args, ValueEnum};
use gantry_api::migration::{Phase, Plan, Request, Status};
use gantry_endpoints::node::{
    FinishMigration, InspectMigration, PlanMigration, RevertMigration, StartMigration,
};
use gantry_model::secret::DataSpec;
use std::path::{Path, PathBuf};

const NEXT_STEPS_HINT: &str = "To revert to Docker, run `gantry migrate --back`.\nTo make the migration permanent and free Docker's disk space, run `gantry migrate --finish`. Do not purge the Docker package until you have run `gantry migrate --finish`.";

/// Arguments of `gantry migrate`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Engine to migrate from (omit to show the migration status)
    #[arg(conflicts_with_all = ["back", "finish"])]
    engine: Option<Engine>,
    /// Revert to Docker, keeping the current contents of volumes
    #[arg(long, conflicts_with = "finish")]
    back: bool,
    /// Root directory of the containerd instance that Docker uses [default: the Docker-managed or system
    /// containerd root]
    #[arg(long, value_name = "DIR", requires = "engine")]
    containerd_root: Option<PathBuf>,
    /// Data root of a stopped Docker daemon [default: from /etc/docker/daemon.json, or /var/lib/docker]
    #[arg(long, value_name = "DIR", requires = "engine")]
    data_root: Option<PathBuf>,
    /// Show the migration plan without making changes
    #[arg(long, requires = "engine")]
    dry_run: bool,
    /// Move the volumes to Gantry and remove Docker's images and containers (irreversible)
    #[arg(long)]
    finish: bool,
    /// When used with --back, also remove containers and services created since the migration if they use a
    /// migrated object
    #[arg(short, long, requires = "back")]
    force: bool,
    /// Format the plan or status as "json"
    #[arg(long, value_parser = ["json"], conflicts_with_all = ["back", "finish"])]
    format: Option<String>,
    /// Path to the Docker socket [default: /var/run/docker.sock]
    #[arg(long, value_name = "SOCKET", requires = "engine")]
    from: Option<String>,
    /// Do not migrate swarm services
    #[arg(long, requires = "engine", conflicts_with = "services")]
    no_services: bool,
    /// Read a swarm secret from a file instead of prompting for it
    #[arg(long, value_name = "NAME=FILE", requires = "engine")]
    secret: Vec<String>,
    /// Migrate swarm services even if the swarm has other nodes
    #[arg(long, requires = "engine")]
    services: bool,
    /// Exclude a container, image, volume, network, service, config or secret from the migration
    #[arg(long, value_name = "NAME", requires = "engine")]
    skip: Vec<String>,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Engine {
    /// Docker Engine on the daemon's host, running or stopped
    Docker,
}

/// Starts, reverts or finishes a migration, or prints its status.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let status = match context.client.call(InspectMigration {}).await {
        Err(error) if error.is_not_found() => {
            return Err(Error::invalid(format!(
                "the daemon at {} does not support migration: use -H to select a Gantry daemon",
                context.client.host()
            )));
        }
        answer => answer?,
    };
    if arguments.engine.is_some() {
        return switch(&arguments, context).await;
    }
    let is_open = status.as_ref().is_some_and(|status| status.phase == Phase::Switched);
    if arguments.back {
        let question = "The containers will be returned to Docker. Data written to volumes since the migration will be kept. Data written outside volumes since the migration will be lost.";
        if is_open && !arguments.agrees(question)? {
            return Err(Error::Exit(1));
        }
        return follow(RevertMigration { force: arguments.force }.into(), context).await;
    }
    if arguments.finish {
        if is_open
            && !arguments.agrees("Docker's images and containers will be removed. This cannot be undone.")?
        {
            return Err(Error::Exit(1));
        }
        return follow(FinishMigration {}.into(), context).await;
    }
    table::line(&if arguments.format.is_some() { json(&status) } else { describe(status.as_ref()) });
    Ok(())
}

impl Arguments {
    fn request(&self) -> Result<Request> {
        let absolute =
            |path: &Path| std::path::absolute(path).map_err(Error::io(format!("resolve {}", path.display())));
        let socket = self.from.as_deref().map(|text| match text.split_once("://") {
            None => absolute(Path::new(text)),
            Some(("unix", path)) => absolute(Path::new(path)),
            Some(_) => Err(Error::invalid(format!(
                "invalid --from {text:?}: expected the Unix socket of a Docker daemon on this host"
            ))),
        });
        let secret = |text: &String| {
            let (name, file) =
                text.split_once('=').ok_or_else(|| Error::invalid("invalid --secret: expected NAME=FILE"))?;
            Ok((name.to_owned(), read_secret(name, file)?))
        };
        Ok(Request {
            socket: socket.transpose()?,
            data_root: self.data_root.as_deref().map(absolute).transpose()?,
            containerd_root: self.containerd_root.as_deref().map(absolute).transpose()?,
            skip: self.skip.clone(),
            services: (self.services || self.no_services).then_some(self.services),
            secrets: self.secret.iter().map(secret).collect::<Result<_>>()?,
        })
    }

    fn agrees(&self, what: &str) -> Result<bool> {
        if self.yes {
            return Ok(true);
        }
        let agrees = prompt::confirmed(&format!("{what} Continue?"))?;
        if !agrees {
            table::line(if terminal::stdin_is_terminal() {
                "Nothing was changed."
            } else {
                "\nNothing was changed. Use --yes to skip the confirmation prompt."
            });
        }
        Ok(agrees)
    }
}

/// Reads a secret from `file` and encodes it. Error messages do not include `file`, because the user may have
/// passed the secret itself instead of a file name.
fn read_secret(name: &str, file: &str) -> Result<String> {
    let content = std::fs::read(file).map_err(Error::io(format!("read the file for secret {name}")))?;
    Ok(DataSpec::encoded(&content))
}

async fn switch(arguments: &Arguments, context: &Context) -> Result<()> {
    let mut request = arguments.request()?;
    let plan = context.client.call(PlanMigration { body: request.clone() }).await?;
    table::line(&if arguments.format.is_some() { json(&plan) } else { show(&plan) });
    if let Some(name) =
        request.secrets.keys().find(|name| !plan.secrets.contains(name)).filter(|_| plan.obstacles.is_empty())
    {
        return Err(Error::invalid(format!("--secret {name}: no such secret in the migration plan")));
    }
    if !plan.obstacles.is_empty() {
        return Err(Error::Exit(1));
    }
    if arguments.dry_run {
        return Ok(());
    }
    // Without a terminal, let the daemon report the missing secrets.
    for name in plan.secrets.iter().filter(|_| terminal::stdin_is_terminal()) {
        while !request.secrets.contains_key(name) {
            let answer = prompt::secret(&format!("Secret {name} (value or @FILE): "))?;
            let content = match answer.strip_prefix('@').filter(|file| Path::new(file).is_file()) {
                Some(file) => read_secret(name, file)?,
                None if answer.is_empty() => return Err(Error::invalid(format!("secret {name} is missing"))),
                None => DataSpec::encoded(answer.as_bytes()),
            };
            request.secrets.insert(name.clone(), content);
        }
    }
    if !arguments.agrees("\nDocker will be stopped and replaced by Gantry.")? {
        return Err(Error::Exit(1));
    }
    follow(StartMigration { body: request }.into(), context).await?;
    table::line(NEXT_STEPS_HINT);
    Ok(())
}

async fn follow(call: Call, context: &Context) -> Result<()> {
    progress::follow(call, ProgressOutput::Stdout, context).await
}

fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

fn size(bytes: u64) -> String {
    units::size(bytes.try_into().unwrap_or(i64::MAX))
}

/// Formats a migration plan for display.
fn show(plan: &Plan) -> String {
    let mut lines = vec![["KIND", "NAME", "SIZE", "DOWNTIME", "PLAN"].map(str::to_owned).to_vec()];
    lines.extend(plan.items.iter().map(|item| {
        let away = item.away.map(|seconds| format!("{seconds} s"));
        let name = if gantry_model::id::ContainerId::parse(&item.name).is_ok() {
            units::short_id(&item.name)
        } else {
            item.name.clone()
        };
        vec![
            item.kind.to_string(),
            name,
            item.size.map(size).unwrap_or_default(),
            away.unwrap_or_default(),
            item.action.clone(),
        ]
    }));
    let mut text = format!("Migrating from {}:\n\n{}\n", plan.source, table::align(&lines));
    text += &format!("Disk space required: {} ({} available).", size(plan.needed), size(plan.room));
    for (title, all) in [("Notes", &plan.notes), ("Blockers", &plan.obstacles)] {
        if !all.is_empty() {
            text += &format!("\n\n{title}:\n  - {}", all.join("\n  - "));
        }
    }
    text
}

fn describe(status: Option<&Status>) -> String {
    let Some(status) = status else {
        return "Nothing has been migrated. Run `gantry migrate docker --dry-run` to preview a migration."
            .to_owned();
    };
    let (since, root) = (status.since.strftime("%Y-%m-%d %H:%M:%S UTC"), status.data_root.display());
    let things = format!(
        "{} container(s), {} volume(s) and {} service(s)",
        status.containers, status.volumes, status.services
    );
    match status.phase {
        Phase::Switching => {
            format!("Migrating {things} from Docker ({root}). The migration started at {since}.")
        }
        Phase::Switched => {
            format!("Migrated {things} from Docker ({root}) at {since}.\n{NEXT_STEPS_HINT}")
        }
        Phase::Returning => {
            format!("Returning {things} to Docker ({root}). The rollback started at {since}.")
        }
        Phase::Finishing => {
            format!("Removing Docker's remaining data from {root}. The removal started at {since}.")
        }
        Phase::Finished => format!("The migration from Docker ({root}) was finished at {since}."),
    }
}
