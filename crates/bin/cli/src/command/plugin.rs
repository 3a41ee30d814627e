//! `gantry plugin …`: managed daemon plugins. For CLI plugins, see `crate::plugin`.

mod create;
mod install;
mod list;

use crate::client::Call;
use crate::command::each::call_each;
use crate::command::inspect;
use crate::context::Context;
use crate::error::Result;
use crate::progress::{self, ProgressOutput};
use clap::Subcommand;
use gantry_endpoints::docker::{DisablePlugin, EnablePlugin, PushPlugin, RemovePlugin, SetPlugin};

/// Subcommands of `gantry plugin`.
#[derive(Debug, Subcommand)]
pub enum Plugin {
    /// Create a plugin from a directory containing config.json and rootfs
    Create(create::Arguments),
    /// Disable a plugin
    Disable {
        /// Force the disable of an active plugin
        #[arg(short, long)]
        force: bool,
        /// Plugin name or ID
        plugin: String,
    },
    /// Enable a plugin
    Enable {
        /// Seconds to wait for the plugin to start listening
        #[arg(long, default_value_t = 30)]
        timeout: u32,
        /// Plugin name or ID
        plugin: String,
    },
    /// Display detailed information on one or more plugins
    Inspect(inspect::KindArgs),
    /// Install a plugin from a registry
    Install(install::Install),
    /// List plugins
    #[command(visible_alias = "list")]
    #[command(mut_arg("filter", |arg| arg.help("Filter output, as in enabled=true or capability=volumedriver")))]
    Ls(super::settings::TruncatedListing),
    /// Push a plugin to a registry
    Push {
        /// Plugin to push
        #[arg(value_name = "PLUGIN[:TAG]")]
        plugin: String,
    },
    /// Remove one or more plugins
    #[command(visible_alias = "remove")]
    Rm {
        /// Force the removal of an active plugin
        #[arg(short, long)]
        force: bool,
        /// Plugin names or IDs
        #[arg(required = true, value_name = "PLUGIN")]
        plugins: Vec<String>,
    },
    /// Change the settings of a disabled plugin
    Set {
        /// Plugin name or ID
        plugin: String,
        /// Settings to change
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Upgrade a disabled plugin
    Upgrade(install::Upgrade),
}

/// Sends a request with the credentials for `remote`, and shows its progress.
async fn transfer(request: impl Into<Call>, remote: &str, context: &Context) -> Result<()> {
    let call = request.into().with_auth(context.config()?.header_for(remote)?);
    progress::follow(call, ProgressOutput::Stdout, context).await
}

impl Plugin {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Plugin::Create(arguments) => create::run(arguments, context).await,
            Plugin::Disable { force, plugin } => {
                call_each(&[plugin], |name| DisablePlugin { name, force }, context).await
            }
            Plugin::Enable { timeout, plugin } => {
                call_each(&[plugin], |name| EnablePlugin { name, timeout: Some(timeout.into()) }, context)
                    .await
            }
            Plugin::Inspect(arguments) => inspect::typed(arguments, inspect::Kind::Plugin, context).await,
            Plugin::Install(arguments) => install::install(arguments, context).await,
            Plugin::Ls(arguments) => list::run(arguments, context).await,
            Plugin::Push { plugin } => transfer(PushPlugin { name: plugin.clone() }, &plugin, context).await,
            Plugin::Rm { force, plugins } => {
                call_each(&plugins, |name| RemovePlugin { name, force }, context).await
            }
            Plugin::Set { plugin, settings } => {
                context.client.call(SetPlugin { name: plugin, body: settings }).await
            }
            Plugin::Upgrade(arguments) => install::upgrade(arguments, context).await,
        }
    }
}
