//! `gantry ingress …`: edits the cluster's `ingress-config` resource.

mod import;
mod traefik;
mod traefik_files;

use crate::client::Stored;
use crate::client::update::merge;
use crate::command::{inspect, resource};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use clap::{Args, Subcommand};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::resources::{CheckIngressConfig, ListDashboardHosts};
use gantry_model::ingress_config::{
    DEFAULT_NAME, DashboardConfig, HttpsRedirect, IngressConfig, MiddlewareOptions,
};
use gantry_model::subnet::Subnet;
use gantry_resources::{RawResource, Resource};
use serde_json::json;
use std::collections::BTreeSet;

/// Subcommands of `gantry ingress`.
#[derive(Debug, Subcommand)]
pub enum Ingress {
    /// Import entry points, middlewares and servers transports from a Traefik configuration
    Import(import::Import),
    /// Display the ingress configuration
    Inspect {
        /// Format output: 'json' or a Go template
        #[arg(short, long)]
        format: Option<String>,
    },
    /// Manage middlewares that any route can use
    #[command(subcommand)]
    Middleware(Middleware),
    /// Update the defaults for all routes, the ACME account and the dashboard's hostnames
    ///
    /// A list flag replaces the whole list. Separate values with commas, or pass '' to clear the list.
    Update(Box<Update>),
}

/// Subcommands of `gantry ingress middleware`.
#[derive(Debug, Subcommand)]
pub enum Middleware {
    /// List shared middlewares
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove shared middlewares, which disables the routes that use them
    #[command(visible_alias = "remove")]
    Rm {
        /// Middleware names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// Create or replace a shared middleware
    Set {
        /// Middleware name
        name: String,
        /// Options, as in the labels below traefik.http.middlewares.NAME
        #[arg(value_name = "TYPE.OPTION=VALUE", required = true)]
        options: Vec<String>,
    },
}

/// Flags of `gantry ingress update`.
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub struct Update {
    /// Entry point to update [default: both]
    #[arg(long, value_parser = ["http", "https"])]
    entry_point: Option<String>,
    /// Names of the entry point in Traefik labels
    #[arg(long, value_delimiter = ',', requires = "entry_point")]
    name: Option<Vec<String>>,
    /// Serve Traefik routers that name no entry point
    #[arg(long, value_name = "BOOL")]
    as_default: Option<bool>,
    /// Shared middlewares to apply to every route, in order
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    middleware: Option<Vec<String>>,
    /// Addresses or networks whose X-Forwarded-* headers are trusted
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    trusted_proxy: Option<Vec<String>>,
    /// Addresses or networks that may send a PROXY protocol header
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    proxy_protocol: Option<Vec<String>>,
    /// Redirect every HTTP request to HTTPS
    #[arg(long, value_name = "MODE", value_parser = ["off", "temporary", "permanent"])]
    https_redirect: Option<String>,
    /// Serve Traefik labels without traefik.enable=true
    #[arg(long, value_name = "BOOL")]
    exposed_by_default: Option<bool>,
    /// Serve routes only on the nodes that meet all of these constraints, such as node.labels.ingress==true
    #[arg(long, value_delimiter = ',')]
    constraint: Option<Vec<String>>,
    /// Order certificates with this contact address, and accept the ACME server's terms. '' turns that off
    #[arg(long, value_name = "ADDRESS")]
    acme_email: Option<String>,
    /// Directory URL of the ACME server. '' stands for Let's Encrypt
    #[arg(long, value_name = "URL")]
    acme_server: Option<String>,
    /// Serve the dashboard and Git webhooks at these hostnames. Links use the first one
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    dashboard_hostname: Option<Vec<String>>,
    /// Addresses or networks that may open the dashboard at its hostnames, or 'all'. With '', the hostnames
    /// serve only webhooks
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    dashboard_allow: Option<Vec<String>>,
    /// Let services use a former hostname of the dashboard
    #[arg(long, value_name = "NAME")]
    dashboard_release: Vec<String>,
}

impl Ingress {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let (stored, mut config) = load(context).await?;
        let mut changed = Vec::new();
        match self {
            Self::Inspect { format } => {
                let mut shown = json!(config);
                shown["Dashboard"]["Status"] = json!(context.client.call(ListDashboardHosts {}).await?);
                return inspect::print(&[shown], &[], format.as_deref());
            }
            Self::Middleware(Middleware::Ls(listing)) => return list(&config).print(&listing),
            Self::Import(import) => return import.run(stored, config, context).await,
            Self::Update(update) => update.apply(&mut config)?,
            Self::Middleware(Middleware::Set { name, options }) => {
                config.middlewares.insert(name.to_ascii_lowercase(), parse_options(&options)?);
                changed.push(name);
            }
            Self::Middleware(Middleware::Rm { names }) => {
                for name in names {
                    if config.middlewares.remove(&name.to_ascii_lowercase()).is_none() {
                        return Err(Error::invalid(format!("no such shared middleware: {name}")));
                    }
                    changed.push(name);
                }
            }
        }
        store(stored, &config, context).await?;
        for name in &changed {
            table::line(name);
        }
        warn(&context.client.call(CheckIngressConfig { body: config }).await?.warnings);
        Ok(())
    }
}

impl Update {
    fn apply(self, config: &mut IngressConfig) -> Result<()> {
        for (name, entry_point) in [("http", &mut config.http), ("https", &mut config.https)] {
            if self.entry_point.as_ref().is_some_and(|only| only != name) {
                continue;
            }
            if let Some(list) = &self.name {
                entry_point.names = bare_names(list);
            }
            if let Some(list) = &self.middleware {
                entry_point.middlewares = bare_names(list);
            }
            if let Some(list) = &self.trusted_proxy {
                entry_point.trusted_proxies = networks("--trusted-proxy", list)?;
            }
            if let Some(list) = &self.proxy_protocol {
                entry_point.proxy_protocol = networks("--proxy-protocol", list)?;
            }
            entry_point.as_default = self.as_default.unwrap_or(entry_point.as_default);
        }
        if let Some(list) = self.constraint {
            config.constraints = list.into_iter().filter(|it| !it.is_empty()).collect();
        }
        if let Some(email) = self.acme_email {
            config.acme.email = email;
        }
        if let Some(server) = self.acme_server {
            config.acme.server = server;
        }
        if let Some(list) = self.dashboard_hostname {
            config.dashboard.hostnames =
                list.iter().filter(|it| !it.is_empty()).map(|it| it.trim().to_ascii_lowercase()).collect();
        }
        for host in &self.dashboard_release {
            let (reserved, name) = (&mut config.dashboard.reserved, host.trim_end_matches('.'));
            let Some(index) = reserved.iter().position(|it| it.eq_ignore_ascii_case(name)) else {
                return Err(Error::invalid(format!(
                    "--dashboard-release: {host} is not a former hostname of the dashboard. See `gantry ingress inspect`"
                )));
            };
            reserved.remove(index);
        }
        match self.dashboard_allow {
            Some(list) if list == ["all"] => config.dashboard.allow = DashboardConfig::default().allow,
            Some(list) => config.dashboard.allow = networks("--dashboard-allow", &list)?,
            None => {}
        }
        config.exposed_by_default = self.exposed_by_default.unwrap_or(config.exposed_by_default);
        config.https_redirect = match self.https_redirect.as_deref() {
            None => config.https_redirect,
            Some("permanent") => HttpsRedirect::Permanent,
            Some("temporary") => HttpsRedirect::Temporary,
            Some(_) => HttpsRedirect::Off,
        };
        Ok(())
    }
}

/// Returns the stored configuration, or the default one.
async fn load(context: &Context) -> Result<(RawResource, IngressConfig)> {
    let stored = match resource::read::<IngressConfig>(DEFAULT_NAME, context).await {
        Err(error) if error.is_not_found() => RawResource::new(IngressConfig::KIND, DEFAULT_NAME, &json!({})),
        other => other?,
    };
    let remedy = "Use a client of the cluster's release, or run `gantry resource rm ingress-config default`";
    let config = Stored::try_from(&stored)
        .map_err(|error| Error::invalid(format!("{}. {remedy}", error.sentence())))?;
    Ok((stored, config.spec))
}

/// Writes the configuration. The version in `stored` makes this fail after a concurrent update.
async fn store(stored: RawResource, config: &IngressConfig, context: &Context) -> Result<()> {
    ensure_cluster(context).await?;
    let body = RawResource { spec: merge(&stored.spec, config)?, ..stored };
    context.client.call(resource::put_request(body, false)).await
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
}

/// Lowercases names and strips Traefik's provider suffix, such as `@file`.
fn bare_names(list: &[String]) -> Vec<String> {
    let names = list.iter().filter_map(|name| name.trim().split('@').next());
    names.filter(|name| !name.is_empty()).map(str::to_ascii_lowercase).collect()
}

fn networks(option: &str, list: &[String]) -> Result<Vec<Subnet>> {
    let parse = |text: &String| {
        Subnet::parse_range(text.trim()).map_err(|error| Error::invalid(format!("{option}: {error}")))
    };
    list.iter().filter(|text| !text.is_empty()).map(parse).collect()
}

fn parse_options(options: &[String]) -> Result<MiddlewareOptions> {
    let parse = |option: &String| match option.split_once('=') {
        Some((key, value)) => Ok((key.to_ascii_lowercase(), value.to_owned())),
        None => Err(Error::invalid(format!("invalid option {option:?}: expected TYPE.OPTION=VALUE"))),
    };
    options.iter().map(parse).collect()
}

fn list(config: &IngressConfig) -> List {
    let mut list = List::new(&[("NAME", "Name"), ("TYPE", "Type"), ("DEFAULT FOR", "DefaultFor")], "Name");
    for (name, options) in &config.middlewares {
        let types: BTreeSet<&str> = options.keys().filter_map(|key| key.split('.').next()).collect();
        let entry_points = [("http", &config.http), ("https", &config.https)].into_iter();
        let defaults = entry_points.filter(|(_, it)| it.middlewares.contains(name)).map(|(scheme, _)| scheme);
        list.push([
            ("Name", name.clone()),
            ("Type", Vec::from_iter(types).join(", ")),
            ("DefaultFor", Vec::from_iter(defaults).join(", ")),
        ]);
    }
    list
}
