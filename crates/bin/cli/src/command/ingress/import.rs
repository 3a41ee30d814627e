//! `gantry ingress import`

use super::{bare_names, store, traefik, traefik_files, warn};
use crate::command::inspect;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_endpoints::resources::CheckIngressConfig;
use gantry_model::ingress_config::IngressConfig;
use gantry_resources::{RawResource, Resource};
use serde_json::json;
use std::path::PathBuf;

/// Arguments of `gantry ingress import`.
#[derive(Debug, Args)]
pub struct Import {
    /// Print the resulting configuration without storing it
    #[arg(long)]
    dry_run: bool,
    /// The Traefik service in a Compose file [default: the one with the traefik image]
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Traefik's entry point for HTTP [default: the one on port 80]
    #[arg(long, value_name = "NAME")]
    http_entry_point: Option<String>,
    /// Traefik's entry point for HTTPS [default: the one on port 443]
    #[arg(long, value_name = "NAME")]
    https_entry_point: Option<String>,
    /// Leave out a middleware, also from chains and default middlewares
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    skip_middleware: Vec<String>,
    /// Traefik's static and dynamic configuration files (YAML or TOML), or a Compose file that runs Traefik
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
}

impl Import {
    pub(super) async fn run(
        self,
        stored: RawResource,
        mut config: IngressConfig,
        context: &Context,
    ) -> Result<()> {
        let mut source = traefik_files::read(&self.files, self.service.as_deref(), context).await?;
        source.entry_points = [self.http_entry_point, self.https_entry_point];
        source.skipped = bare_names(&self.skip_middleware);
        let before = config.clone();
        warn(&traefik::convert(source, &mut config)?);
        // A stored middleware, perhaps the replacement for an unsupported one, stays. That can repair chains.
        let mut check = context.client.call(CheckIngressConfig { body: config.clone() }).await?;
        loop {
            let new = check
                .invalid_middlewares
                .iter()
                .filter(|(name, _)| config.middlewares.get(*name) != before.middlewares.get(*name));
            let is_chain = |name: &String| {
                config.middlewares.get(name).is_some_and(|options| options.contains_key("chain.middlewares"))
            };
            let Some((name, reason)) = new.min_by_key(|(name, _)| is_chain(name)) else { break };
            warn(&[format!("not imported: http.middlewares.{name}: {reason}")]);
            config.middlewares.remove(name);
            config.middlewares.extend(before.middlewares.get(name).map(|old| (name.clone(), old.clone())));
            check = context.client.call(CheckIngressConfig { body: config.clone() }).await?;
        }
        warn(&check.warnings);
        let mut defaults = config.http.middlewares.iter().chain(&config.https.middlewares);
        if let Some(name) = defaults.find(|name| !config.middlewares.contains_key(*name)) {
            return Err(Error::invalid(format!(
                "nothing was imported, because the default middleware {name} is missing or not supported. Add \
                 the file that defines it, or use --skip-middleware to serve routes without it"
            )));
        }
        let spec = json!(config);
        IngressConfig::parse(&stored.metadata, &spec)
            .map_err(|error| Error::invalid(format!("nothing was imported: {error}")))?;
        if self.dry_run {
            return inspect::print(&[spec], &[], None);
        }
        store(stored, &config, context).await?;
        table::line(
            "Imported. To check the result, run `gantry ingress inspect` and `gantry service hosts`.",
        );
        Ok(())
    }
}
