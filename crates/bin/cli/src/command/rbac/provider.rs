//! `gantry provider …`

use super::{Inspect, Names, created, joined};
use crate::command::each::call_each;
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{List, ListOptions};
use clap::{Args, Subcommand};
use gantry_endpoints::auth::{
    CreateProvider, InspectProvider, ListProviders, RemoveProvider, UpdateProvider,
};
use gantry_rbac::api::RecordView;
use gantry_rbac::record::Provider;
use std::path::{Path, PathBuf};

/// Help footer of `gantry provider create`.
const REDIRECTS_HELP: &str = "The provider must allow these redirect URIs:
  http://127.0.0.1:9322/callback     for `gantry login --cluster --provider NAME`
  http://localhost:9321/callback     for `gantry dashboard`
  https://HOST:PORT/callback         for each address on which managers serve the dashboard

The provider's users start with no permissions. To grant some, run:
  gantry group create NAME --claim PROVIDER:GROUP --grant GRANT";

/// Subcommands of `gantry provider`.
#[derive(Debug, Subcommand)]
pub enum Providers {
    /// Add an identity provider, after checking that a manager can reach it
    #[command(after_help = REDIRECTS_HELP, mut_arg("client_id", |argument| argument.required(true)))]
    Create {
        /// Provider name
        name: String,
        /// Issuer URL, under which /.well-known/openid-configuration is served
        #[arg(long, value_name = "URL")]
        issuer: String,
        /// Provider settings
        #[command(flatten)]
        details: Details,
    },
    /// Display detailed information on one or more providers
    Inspect(Inspect),
    /// List providers
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more providers, including their users and those users' tokens
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Update a provider (the issuer cannot be changed)
    Update {
        /// Provider name
        name: String,
        /// Provider settings
        #[command(flatten)]
        details: Details,
    },
}

/// Provider settings shared by `create` and `update`.
#[derive(Debug, Args)]
pub struct Details {
    /// Client ID registered for Gantry at the provider
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Read the client secret from stdin (omit for a public client)
    #[arg(long)]
    client_secret_stdin: bool,
    /// Read the client secret from a file
    #[arg(long, value_name = "FILE", conflicts_with = "client_secret_stdin")]
    client_secret_file: Option<PathBuf>,
    /// Scopes to request in addition to openid [default: profile, email and groups, if supported]
    #[arg(long, value_name = "SCOPE", value_delimiter = ',')]
    scope: Vec<String>,
    /// Claim that provides a new user's name [default: preferred_username]
    #[arg(long, value_name = "CLAIM")]
    name_claim: Option<String>,
    /// Claim that lists a user's groups; use a.b for a nested claim [default: groups]
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// Additional CA certificate to trust when connecting to the provider
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
}

impl Details {
    fn apply(self, provider: &mut Provider) -> Result<()> {
        let read = |path: &Path| {
            std::fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))
        };
        let secret = match &self.client_secret_file {
            Some(file) => Some(read(file)?.trim().to_owned()),
            None => self.client_secret_stdin.then(|| prompt::secret("")).transpose()?,
        };
        if secret.as_ref().is_some_and(String::is_empty) {
            return Err(Error::invalid("the client secret must not be empty"));
        }
        for (given, field) in [
            (self.client_id, &mut provider.client_id),
            (secret, &mut provider.client_secret),
            (self.name_claim, &mut provider.name_claim),
            (self.groups_claim, &mut provider.groups_claim),
            (self.cacert.as_deref().map(read).transpose()?, &mut provider.ca_certificate),
        ] {
            if let Some(given) = given {
                *field = given;
            }
        }
        if !self.scope.is_empty() {
            provider.scopes = self.scope;
        }
        Ok(())
    }
}

impl Providers {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Providers::Create { name, issuer, details } => {
                let mut provider = Provider { name, issuer, ..Provider::default() };
                details.apply(&mut provider)?;
                super::create(&provider.name.clone(), CreateProvider { body: provider }, context).await
            }
            Providers::Inspect(arguments) => arguments.run(|name| InspectProvider { name }, context).await,
            Providers::Ls(listing) => list(&context.client.call(ListProviders {}).await?).print(&listing),
            Providers::Rm(Names { names }) => {
                call_each(&names, |name| RemoveProvider { name }, context).await
            }
            Providers::Update { name, details } => {
                super::update(
                    &name,
                    |name| InspectProvider { name },
                    |name, version, body| UpdateProvider { name, version, body },
                    context,
                    |provider| details.apply(provider),
                )
                .await
            }
        }
    }
}

fn list(providers: &[RecordView<Provider>]) -> List {
    let columns = [
        ("NAME", "Name"),
        ("ISSUER", "Issuer"),
        ("CLIENT ID", "ClientID"),
        ("SCOPES", "Scopes"),
        ("CREATED", "Created"),
    ];
    let mut list = List::new(&columns, "Name");
    for shown in providers {
        list.push([
            ("Name", shown.record.name.clone()),
            ("Issuer", shown.record.issuer.clone()),
            ("ClientID", shown.record.client_id.clone()),
            ("Scopes", joined(&shown.record.scopes)),
            ("Created", created(shown)),
        ]);
    }
    list
}
