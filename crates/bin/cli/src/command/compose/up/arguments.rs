//! The flags of `gantry up`.

use crate::command::compose::exit_condition::ExitCondition;
use crate::command::compose::output::Output;
use clap::Args;
use gantry_resources::release::ComposeFile;

/// Arguments of `gantry up`.
#[derive(Debug, Default, Args)]
pub struct Arguments {
    /// Build images before starting containers, even if they exist
    #[arg(long)]
    pub(super) build: bool,
    /// Don't build images, even if they are missing
    #[arg(long, conflicts_with = "build")]
    pub(super) no_build: bool,
    /// Pull images before running: always, missing or never [default: each service's pull_policy]
    #[arg(long, value_name = "WHEN")]
    pub(super) pull: Option<String>,
    /// Recreate containers even if their configuration and image haven't changed
    #[arg(long)]
    pub(super) force_recreate: bool,
    /// Also recreate the containers of the selected services' dependencies
    #[arg(long)]
    pub(super) always_recreate_deps: bool,
    /// Don't start the selected services' dependencies
    #[arg(long)]
    pub(super) no_deps: bool,
    /// Remove services not defined in the Compose file
    #[arg(long)]
    pub(super) remove_orphans: bool,
    /// Scale SERVICE to NUMBER replicas, overriding the Compose file
    #[arg(long, value_name = "SERVICE=NUMBER")]
    pub(super) scale: Vec<String>,
    /// Recreate anonymous volumes instead of keeping their data
    #[arg(short = 'V', long)]
    pub(super) renew_anon_volumes: bool,
    /// Shutdown timeout in seconds for replaced containers [default: each service's stop_grace_period]
    #[arg(short, long, value_name = "SECONDS", allow_hyphen_values = true)]
    pub(super) timeout: Option<i64>,
    /// Maximum duration in seconds to wait for all services to be running. Without this flag, the command
    /// fails after a service has been unhealthy or restarting for 60 seconds
    #[arg(long, value_name = "SECONDS")]
    pub(super) wait_timeout: Option<u64>,
    /// Fail if a deployment of the application is running, instead of waiting for it
    #[arg(long)]
    pub(super) no_wait_for_others: bool,
    /// Cancel a running deployment of the application, instead of waiting for it
    #[arg(long, conflicts_with = "no_wait_for_others")]
    pub(super) replace: bool,
    /// Only print errors
    #[arg(short, long)]
    pub(super) quiet: bool,
    /// Pull without printing progress information
    #[arg(long)]
    pub(super) quiet_pull: bool,
    /// Suppress the build output
    #[arg(long)]
    pub(super) quiet_build: bool,
    /// Accepted for compatibility; applications always run in the background
    #[arg(short, long, hide = true)]
    pub(super) detach: bool,
    /// Accepted for compatibility; the command always waits for services to be running
    #[arg(long, hide = true)]
    pub(super) wait: bool,
    /// Don't start the services after creating them
    #[arg(long)]
    pub no_start: bool,
    /// Only create missing services and leave existing ones unchanged
    #[arg(long, conflicts_with = "force_recreate")]
    pub(super) no_recreate: bool,
    /// Accepted for compatibility; the command never prompts
    #[arg(short, long, hide = true)]
    pub(super) yes: bool,
    /// Accepted for compatibility; output is never colored
    #[arg(long, hide = true)]
    pub(super) no_color: bool,
    #[arg(long, hide = true)]
    pub(super) menu: bool,
    /// Watch source code and rebuild or refresh containers when files are updated
    #[arg(short, long, conflicts_with_all = ["detach", "wait", "no_start"])]
    pub(super) watch: bool,
    #[command(flatten)]
    pub(super) output: Output,
    #[command(flatten)]
    pub(super) until: ExitCondition,
    /// Show what would change without applying it
    #[arg(long)]
    pub(super) dry_run: bool,
    /// The file from the dashboard's editor.
    #[arg(skip)]
    pub(super) input: Option<ComposeFile>,
    /// Services to deploy, along with their dependencies [default: all]
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
}
