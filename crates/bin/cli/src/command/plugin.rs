//! `gantry plugin …`: managed daemon plugins. For CLI plugins, see `crate::plugin`.

mod create;
mod install;
mod list;

use crate::client::{Call, Query, frames::Documents, image_path};
use crate::command::each::each;
use crate::command::inspect;
use crate::context::Context;
use crate::error::Result;
use crate::progress::{self, ProgressOutput};
use crate::table;
use clap::Subcommand;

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
    Ls(list::Arguments),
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

fn path(name: &str, rest: &str) -> String {
    format!("/plugins/{}{rest}", image_path(name))
}

async fn enable(name: &str, timeout: u32, context: &Context) -> Result<()> {
    context.client.post(path(name, "/enable"), Query::new().set("timeout", timeout)).await
}

async fn set(name: &str, settings: &[String], context: &Context) -> Result<()> {
    context.client.execute(Call::post(path(name, "/set")).json(&settings)).await
}

/// Adds the registry credentials for the plugin reference `name` to a request.
fn signed_in(call: Call, name: &str, context: &Context) -> Result<Call> {
    Ok(call.header_option("X-Registry-Auth", context.config()?.header_for(name)?))
}

async fn transfer(call: Call, context: &Context) -> Result<()> {
    progress::follow(
        Documents::new(context.client.send(call).await?.into_body()),
        ProgressOutput::Stdout,
        |_| {},
    )
    .await
}

impl Plugin {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Plugin::Create(arguments) => create::run(arguments, context).await,
            Plugin::Disable { force, plugin } => {
                let disabled =
                    context.client.post(path(&plugin, "/disable"), Query::new().flag("force", force));
                disabled.await.map(|()| table::line(&plugin))
            }
            Plugin::Enable { timeout, plugin } => {
                enable(&plugin, timeout, context).await.map(|()| table::line(&plugin))
            }
            Plugin::Inspect(arguments) => inspect::typed(arguments, inspect::Kind::Plugin, context).await,
            Plugin::Install(arguments) => install::install(arguments, context).await,
            Plugin::Ls(arguments) => list::run(arguments, context).await,
            Plugin::Push { plugin } => {
                transfer(signed_in(Call::post(path(&plugin, "/push")), &plugin, context)?, context).await
            }
            Plugin::Rm { force, plugins } => {
                each(&plugins, async |name| {
                    context
                        .client
                        .execute(Call::delete(path(name, "")).query(Query::new().flag("force", force)))
                        .await?;
                    Ok(Some(name.to_owned()))
                })
                .await
            }
            Plugin::Set { plugin, settings } => set(&plugin, &settings, context).await,
            Plugin::Upgrade(arguments) => install::upgrade(arguments, context).await,
        }
    }
}
