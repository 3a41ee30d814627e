//! `gantry migrate`

use super::prompt;
use crate::client::{Call, frames::Documents};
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

const NEXT_STEPS_HINT: &str = "`gantry migrate --back` gives everything back to Docker.\n\
    `gantry migrate --finish` frees Docker's room on the disk, when you are sure. Don't purge Docker's package before that.";

/// Arguments.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The engine to take over from. Without it, the state of the migration is shown
    #[arg(conflicts_with_all = ["back", "finish"])]
    engine: Option<Engine>,
    /// Give everything back to Docker, with the volumes as they are now
    #[arg(long, conflicts_with = "finish")]
    back: bool,
    /// The folder of Docker's containerd [default: Docker's own, or the system's]
    #[arg(long, value_name = "DIR", requires = "engine")]
    containerd_root: Option<PathBuf>,
    /// The folder of a stopped Docker [default: that of /etc/docker/daemon.json, or /var/lib/docker]
    #[arg(long, value_name = "DIR", requires = "engine")]
    data_root: Option<PathBuf>,
    /// Show the plan, and change nothing
    #[arg(long, requires = "engine")]
    dry_run: bool,
    /// Move the volumes, and remove Docker's images and containers. There is no way back then
    #[arg(long)]
    finish: bool,
    /// With --back: remove newer containers and services that use what goes back
    #[arg(short, long, requires = "back")]
    force: bool,
    /// Show the plan or the state as "json"
    #[arg(long, value_parser = ["json"], conflicts_with_all = ["back", "finish"])]
    format: Option<String>,
    /// Docker's socket [default: /var/run/docker.sock]
    #[arg(long, value_name = "SOCKET", requires = "engine")]
    from: Option<String>,
    /// Leave the services of a swarm with Docker
    #[arg(long, requires = "engine", conflicts_with = "services")]
    no_services: bool,
    /// The content of a swarm's secret. Others are asked for
    #[arg(long, value_name = "NAME=FILE", requires = "engine")]
    secret: Vec<String>,
    /// Take over the services of a swarm that has other nodes, too
    #[arg(long, requires = "engine")]
    services: bool,
    /// Leave a container, image, volume, network, service, config or secret with Docker
    #[arg(long, value_name = "NAME", requires = "engine")]
    skip: Vec<String>,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Engine {
    /// The Docker on the daemon's machine, running or stopped
    Docker,
}

/// Shows, begins or ends a migration.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let status = match context.client.call(InspectMigration {}).await {
        Err(error) if error.is_not_found() => {
            return Err(Error::invalid(format!(
                "the daemon at {} is no Gantry that can migrate: name Gantry's with -H",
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
        let question = "Docker gets its containers back. Volumes keep their new data; what containers wrote elsewhere is lost.";
        if is_open && !arguments.agrees(question)? {
            return Err(Error::Exit(1));
        }
        return follow(RevertMigration { force: arguments.force }.into(), context).await;
    }
    if arguments.finish {
        if is_open
            && !arguments.agrees("Docker's images and containers are removed. There is no way back then.")?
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
            |path: &Path| std::path::absolute(path).map_err(Error::io(format!("find {}", path.display())));
        let socket = self.from.as_deref().map(|text| match text.split_once("://") {
            None => absolute(Path::new(text)),
            Some(("unix", path)) => absolute(Path::new(path)),
            Some(_) => Err(Error::invalid(format!(
                "invalid --from {text:?}: Docker must be on this machine, at a unix socket"
            ))),
        });
        let secret = |text: &String| {
            let (name, file) = text
                .split_once('=')
                .ok_or_else(|| Error::invalid("invalid --secret: the form is NAME=FILE"))?;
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
        let agrees = prompt::confirmed(&format!("{what} Go on?"))?;
        if !agrees {
            table::line(if terminal::stdin_is_terminal() {
                "Nothing was changed."
            } else {
                "\nNothing was changed. --yes goes on without asking."
            });
        }
        Ok(agrees)
    }
}

/// The error does not show the file's name, because somebody may have given the secret itself.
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
        return Err(Error::invalid(format!("--secret {name}: no secret of this name is taken over")));
    }
    if !plan.obstacles.is_empty() {
        return Err(Error::Exit(1));
    }
    if arguments.dry_run {
        return Ok(());
    }
    // Without a terminal, the daemon names those that are missing.
    for name in plan.secrets.iter().filter(|_| terminal::stdin_is_terminal()) {
        while !request.secrets.contains_key(name) {
            let answer = prompt::secret(&format!("Secret {name} (its text, or @FILE): "))?;
            let content = match answer.strip_prefix('@').filter(|file| Path::new(file).is_file()) {
                Some(file) => read_secret(name, file)?,
                None if answer.is_empty() => return Err(Error::invalid(format!("secret {name} is missing"))),
                None => DataSpec::encoded(answer.as_bytes()),
            };
            request.secrets.insert(name.clone(), content);
        }
    }
    if !arguments.agrees("\nDocker is stopped, and Gantry takes its place.")? {
        return Err(Error::Exit(1));
    }
    follow(StartMigration { body: request }.into(), context).await?;
    table::line(NEXT_STEPS_HINT);
    Ok(())
}

async fn follow(call: Call, context: &Context) -> Result<()> {
    let documents = Documents::new(context.client.send(call).await?.into_body());
    progress::follow(documents, ProgressOutput::Stdout, |_| {}).await
}

fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

fn size(bytes: u64) -> String {
    units::size(bytes.try_into().unwrap_or(i64::MAX))
}

/// A plan for people.
fn show(plan: &Plan) -> String {
    let mut lines = vec![["KIND", "NAME", "SIZE", "AWAY", "PLAN"].map(str::to_owned).to_vec()];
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
    let mut text = format!("Taking over {}:\n\n{}\n", plan.source, table::align(&lines));
    text += &format!("The copies need {} of the {} that are free.", size(plan.needed), size(plan.room));
    for (title, all) in [("Good to know", &plan.notes), ("In the way", &plan.obstacles)] {
        if !all.is_empty() {
            text += &format!("\n\n{title}:\n  - {}", all.join("\n  - "));
        }
    }
    text
}

fn describe(status: Option<&Status>) -> String {
    let Some(status) = status else {
        return "Nothing was taken over. `gantry migrate docker --dry-run` shows what would be.".to_owned();
    };
    let (since, root) = (status.since.strftime("%Y-%m-%d %H:%M:%S UTC"), status.data_root.display());
    let things = format!(
        "{} containers, {} volumes and {} services",
        status.containers, status.volumes, status.services
    );
    match status.phase {
        Phase::Switching => {
            format!("Gantry is taking over {things} from the Docker in {root}, since {since}.")
        }
        Phase::Switched => {
            format!("Gantry took over {things} from the Docker in {root} at {since}.\n{NEXT_STEPS_HINT}")
        }
        Phase::Returning => format!("Gantry is giving {things} back to the Docker in {root}, since {since}."),
        Phase::Finishing => format!("Gantry is removing what Docker has left in {root}, since {since}."),
        Phase::Finished => format!("The migration from the Docker in {root} was finished at {since}."),
    }
}
