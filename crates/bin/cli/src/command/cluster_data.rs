//! Shared implementation of `gantry secret` and `gantry config`.

pub mod create;
pub mod inspect;
pub mod list;

use crate::client::parse_filters;
use crate::command::each::call_each;
use crate::command::inspect::KindArgs;
use crate::context::Context;
use crate::error::Result;
use clap::Subcommand;
use gantry_api::swarm::DataObject;
use gantry_endpoints::docker::{ListConfigs, ListSecrets, RemoveConfig, RemoveSecret};

/// Subcommands of `gantry secret`.
#[derive(Debug, Subcommand)]
pub enum Secret {
    /// Create a secret from a file or STDIN as content
    Create(create::Arguments),
    /// Display detailed information on one or more secrets
    Inspect(KindArgs),
    /// List secrets
    #[command(visible_alias = "list")]
    Ls(super::settings::FilteredListing),
    /// Remove one or more secrets
    #[command(visible_alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// Subcommands of `gantry config`.
#[derive(Debug, Subcommand)]
pub enum Config {
    /// Create a config from a file or STDIN
    Create(create::Arguments),
    /// Display detailed information on one or more configs
    Inspect(KindArgs),
    /// List configs
    #[command(visible_alias = "list")]
    Ls(super::settings::FilteredListing),
    /// Remove one or more configs
    #[command(visible_alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// Whether a command operates on secrets or configs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// A swarm secret.
    Secret,
    /// A swarm config.
    Config,
}

impl Data {
    /// Lists the objects of this kind.
    pub async fn list(self, filters: &[String], context: &Context) -> Result<Vec<DataObject>> {
        let filters = parse_filters(filters)?;
        match self {
            Data::Secret => context.client.call(ListSecrets { filters }).await,
            Data::Config => context.client.call(ListConfigs { filters }).await,
        }
    }
}

impl Secret {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Secret::Create(arguments) => create::run(arguments, Data::Secret, context).await,
            Secret::Inspect(arguments) => inspect::run(arguments, Data::Secret, context).await,
            Secret::Ls(arguments) => list::run(arguments, Data::Secret, context).await,
            Secret::Rm { names } => call_each(&names, |id| RemoveSecret { id }, context).await,
        }
    }
}

impl Config {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Config::Create(arguments) => create::run(arguments, Data::Config, context).await,
            Config::Inspect(arguments) => inspect::run(arguments, Data::Config, context).await,
            Config::Ls(arguments) => list::run(arguments, Data::Config, context).await,
            Config::Rm { names } => call_each(&names, |id| RemoveConfig { id }, context).await,
        }
    }
}
