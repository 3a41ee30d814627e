//! `gantry git …`: manages the repositories that the cluster deploys from.

use super::compose::project::ensure_cluster;
use super::resource;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::{Args, Subcommand};
use gantry_endpoints::resources::{InspectResource, PutResource, RemoveResource};
use gantry_resources::git_repository::{EnvironmentState, GitRepository, GitStatus, Previews};
use gantry_resources::{RawResource, Resource, from_value};
use jiff::Timestamp;
use std::time::{Duration, Instant};

/// The interval at which a command that waits reads the status.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long `rm` assumes that an unchanged error is left from before the removal.
const STALE_ERROR_TIMEOUT: Duration = Duration::from_secs(60);

/// Subcommands of `gantry git`.
#[derive(Debug, Subcommand)]
pub enum Git {
    /// Test, build and deploy each new commit of a repository, with your permissions
    Add(Box<Add>),
    /// Print the end of the output of an application's last deployment
    Logs {
        /// The repository's name, or the application of a preview
        application: String,
    },
    /// List the deployed branches and the previews
    #[command(visible_alias = "list")]
    Ls {
        /// Also show inactive previews
        #[arg(short, long)]
        all: bool,
        /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
        #[arg(long)]
        format: Option<String>,
        /// Only display application names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Deploy the latest commit again, and retry failed previews
    Redeploy {
        /// Do not wait for the deployment
        #[arg(short, long)]
        detach: bool,
        /// The repository's name
        name: String,
    },
    /// Stop deploying from a repository, and remove its previews. The application keeps running
    #[command(visible_alias = "remove")]
    Rm {
        /// The repository's name
        name: String,
    },
}

/// Arguments of `gantry git add`.
#[derive(Debug, Args)]
pub struct Add {
    /// The branch to deploy
    #[arg(short, long, default_value = "main")]
    branch: String,
    /// Do not wait for the first deployment
    #[arg(short, long)]
    detach: bool,
    /// The application's directory in the repository
    #[arg(long, value_name = "DIR")]
    directory: Option<String>,
    /// Interval between checks for new commits, or 0 to rely on webhooks
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = seconds)]
    poll: u32,
    /// Deploy previews of these branches: a name, or a prefix followed by *
    #[arg(long, value_name = "PATTERN")]
    preview_branches: Option<String>,
    /// Give previews hostnames in this domain
    #[arg(long, value_name = "DOMAIN")]
    preview_domain: Option<String>,
    /// Deploy previews of pull requests from forks, without access to secrets
    #[arg(long, requires = "provider")]
    preview_forks: bool,
    /// Maximum number of previews
    #[arg(long, value_name = "NUMBER", default_value_t = Previews::default().max)]
    preview_max: usize,
    /// Remove a preview this long after its last deployment
    #[arg(long, value_name = "DURATION", default_value = "72h", value_parser = seconds)]
    preview_ttl: u32,
    /// The hosting service, for commit statuses and pull requests
    #[arg(long, value_parser = ["github", "gitlab", "gitea"])]
    provider: Option<String>,
    /// Replace all settings of the repository with this name
    #[arg(long)]
    replace: bool,
    /// Secret with an access token for the repository
    #[arg(long, value_name = "SECRET")]
    token_secret: Option<String>,
    /// Secret that authenticates webhooks
    #[arg(long, value_name = "SECRET")]
    webhook_secret: Option<String>,
    /// Name of the application
    name: String,
    /// The repository's HTTPS URL
    url: String,
}

fn seconds(text: &str) -> Result<u32> {
    let seconds = units::parse_duration(text)?.unsigned_abs().div_ceil(1_000_000_000);
    u32::try_from(seconds).map_err(|_| Error::invalid(format!("duration {text:?} is too long")))
}

impl Git {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Add(arguments) => add(*arguments, context).await,
            Self::Logs { application } => {
                let repositories = resource::list(GitRepository::KIND, &[], context).await?;
                let mut all = repositories.iter().flat_map(|it| status(it).environments);
                let found = all.find(|it| it.application == application).ok_or_else(|| {
                    Error::invalid(format!(
                        "application {application} is not deployed from Git. See `gantry git ls`"
                    ))
                })?;
                table::out(&printable(&found.log));
                Ok(())
            }
            Self::Ls { all, format, quiet } => {
                let repositories = resource::list(GitRepository::KIND, &[], context).await?;
                rows(&repositories, all).print(&ListOptions { format: format.as_deref(), quiet })
            }
            Self::Redeploy { detach, name } => {
                let stored = inspect(&name, context).await?;
                let mut spec = spec(&stored)?;
                spec.force_update = spec.force_update.wrapping_add(1);
                write(&name, &spec, Some(stored), context).await?;
                if detach { Ok(()) } else { wait(&name, context).await }
            }
            Self::Rm { name } => remove(name, context).await,
        }
    }
}

async fn inspect(name: &str, context: &Context) -> Result<RawResource> {
    context.client.call(InspectResource { kind: GitRepository::KIND.into(), name: name.into() }).await
}

fn spec(stored: &RawResource) -> Result<GitRepository> {
    from_value(&stored.spec).map_err(|error| Error::invalid(format!("invalid {}: {error}", stored.key())))
}

fn status(stored: &RawResource) -> GitStatus {
    from_value(&stored.status).unwrap_or_default()
}

/// Removes terminal control sequences from the output of a repository's build.
fn printable(log: &str) -> String {
    log.chars().filter(|it| !it.is_control() || matches!(it, '\n' | '\t')).collect()
}

async fn write(
    name: &str,
    spec: &GitRepository,
    stored: Option<RawResource>,
    context: &Context,
) -> Result<()> {
    let mut body = RawResource::new(GitRepository::KIND, name, spec);
    body.metadata.labels = stored.map(|it| it.metadata.labels).unwrap_or_default();
    let request = PutResource { kind: GitRepository::KIND.into(), name: name.into(), dry_run: false, body };
    context.client.call(request).await.map(drop)
}

async fn add(arguments: Add, context: &Context) -> Result<()> {
    let name = &arguments.name;
    ensure_cluster(context).await?;
    let stored = match inspect(name, context).await {
        Ok(stored) if arguments.replace => Some(stored),
        Ok(_) => {
            return Err(Error::invalid(format!(
                "Git repository {name} already exists. To change it, add --replace"
            )));
        }
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error),
    };
    let spec = GitRepository {
        url: arguments.url,
        branch: arguments.branch,
        directory: arguments.directory.unwrap_or_default(),
        poll_seconds: arguments.poll,
        provider: arguments.provider.and_then(|word| from_value(&word.into()).ok()),
        token_secret: arguments.token_secret.unwrap_or_default(),
        webhook_secret: arguments.webhook_secret.unwrap_or_default(),
        previews: Previews {
            branches: arguments.preview_branches.unwrap_or_default(),
            forks: arguments.preview_forks,
            domain: arguments.preview_domain.unwrap_or_default(),
            ttl_seconds: arguments.preview_ttl,
            max: arguments.preview_max,
        },
        // Deploy even if the settings are the same, so that the result is not an old one.
        force_update: stored
            .as_ref()
            .and_then(|it| self::spec(it).ok())
            .map_or(0, |it| it.force_update.wrapping_add(1)),
        user: String::new(),
    };
    write(name, &spec, stored, context).await?;
    if arguments.detach { Ok(()) } else { wait(name, context).await }
}

/// Waits until the branch has been deployed with the current settings, and prints the output.
async fn wait(name: &str, context: &Context) -> Result<()> {
    eprintln!("Waiting for the deployment of {name}. It continues if you press Ctrl-C.");
    loop {
        let stored = inspect(name, context).await?;
        let status = status(&stored);
        let is_current = status.observed_spec == spec(&stored)?.digest();
        if let Some(branch) = status.environments.iter().find(|it| is_current && it.application == name) {
            match branch.state {
                EnvironmentState::Deployed => break table::out(&printable(&branch.log)),
                EnvironmentState::Failed => {
                    eprint!("{}", printable(&branch.log));
                    return Err(Error::Stream(format!(
                        "failed to deploy commit {} as {name}. Push a fix, or run `gantry git redeploy {name}`",
                        units::short_id(&branch.commit)
                    )));
                }
                EnvironmentState::Pending | EnvironmentState::Deploying if !status.error.is_empty() => {
                    return Err(Error::Stream(format!(
                        "{}\nGantry keeps trying. To change the settings, run `gantry git add --replace`",
                        status.error
                    )));
                }
                _ => {}
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Removes a repository, and waits until its previews are gone.
async fn remove(name: String, context: &Context) -> Result<()> {
    let (earlier, start) = (status(&inspect(&name, context).await?).error, Instant::now());
    context.client.call(RemoveResource { kind: GitRepository::KIND.into(), name: name.clone() }).await?;
    loop {
        match inspect(&name, context).await.map(|stored| status(&stored).error) {
            Err(error) if error.is_not_found() => break table::line(&name),
            Err(error) => return Err(error),
            Ok(error) if error.is_empty() || error == earlier && start.elapsed() < STALE_ERROR_TIMEOUT => {}
            Ok(error) => {
                return Err(Error::Stream(format!(
                    "failed to remove the previews of {name}: {error}\nGantry keeps trying"
                )));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn rows(repositories: &[RawResource], all: bool) -> List {
    let columns = [
        ("APPLICATION", "Application"),
        ("REF", "Ref"),
        ("COMMIT", "Commit"),
        ("STATE", "State"),
        ("DEPLOYED", "DeployedCommit"),
        ("UPDATED", "UpdatedAt"),
        ("ERROR", "Error"),
    ];
    let mut rows = List::new(&columns, "Application");
    for repository in repositories {
        let status = status(repository);
        for it in status.environments.iter().filter(|it| all || it.state != EnvironmentState::Inactive) {
            let is_branch = it.application == repository.metadata.name;
            rows.push([
                ("Application", it.application.clone()),
                ("Ref", it.reference.trim_start_matches("refs/").trim_start_matches("heads/").to_owned()),
                ("Commit", units::short_id(&it.commit)),
                ("State", format!("{:?}", it.state).to_lowercase()),
                ("DeployedCommit", units::short_id(&it.deployed_commit)),
                ("UpdatedAt", units::ago(Timestamp::now(), it.updated_at.map(|time| time.timestamp()))),
                ("Error", if is_branch { status.error.replace('\n', "; ") } else { String::new() }),
            ]);
        }
    }
    rows
}
