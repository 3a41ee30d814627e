//! `gantry secret create` and `gantry config create`

use crate::command::cluster_data::Data;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::{syntax, table};
use clap::Args;
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::docker::{CreateConfig, CreateSecret};
use gantry_model::secret::DataSpec;
use gantry_model::service::LogDriver;
use std::io::{Read, stdin};

/// Arguments of `gantry secret create` and `gantry config create`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Secret driver (secrets only)
    #[arg(short, long)]
    driver: Option<String>,
    /// Set labels
    #[arg(short, long)]
    label: Vec<String>,
    /// Template driver
    #[arg(long)]
    template_driver: Option<String>,
    /// Name of the secret or config
    name: String,
    /// File to read, or - for STDIN
    #[arg(value_name = "file|-")]
    source: String,
}

/// Creates a secret or config from a file and prints its ID.
pub async fn run(arguments: Arguments, data: Data, context: &Context) -> Result<()> {
    let content = match arguments.source.as_str() {
        "-" => {
            let mut bytes = Vec::new();
            stdin().read_to_end(&mut bytes).map_err(Error::io("read STDIN"))?;
            bytes
        }
        path => std::fs::read(path).map_err(Error::io(format!("read {path}")))?,
    };
    let spec = DataSpec {
        name: arguments.name,
        labels: syntax::map(&arguments.label),
        data: DataSpec::encoded(&content),
        driver: arguments.driver.map(|name| LogDriver { name, ..LogDriver::default() }),
        templating: arguments.template_driver.map(|name| LogDriver { name, ..LogDriver::default() }),
    };
    ensure_cluster(context).await?;
    let created = match data {
        Data::Secret => context.client.call(CreateSecret { body: spec }).await?,
        Data::Config => context.client.call(CreateConfig { body: spec }).await?,
    };
    table::line(&created.id);
    Ok(())
}
