//! `gantry provider …`

use super::{Inspect, Names, created, joined};
use crate::command::each::call_each;
use crate::command::prompt;
use crate::command::settings::Listing;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::List;
use clap::{Args, Subcommand};
use gantry_endpoints::auth::{
    CreateProvider, InspectProvider, ListProviders, RemoveProvider, UpdateProvider,
};
use gantry_rbac::api::RecordView;
use gantry_rbac::record::Provider;
use std::path::{Path, PathBuf};

/// The end of the help of `create`.
const REDIRECTS_HELP: &str = "The provider must allow these redirect URIs:
  http://127.0.0.1:9322/callback     for `gantry login --cluster --provider NAME`
  http://localhost:9321/callback     for `gantry dashboard`
  https://HOST:PORT/callback         for each address at which managers serve the panel

Its users have no rights at first: gantry group create NAME --claim PROVIDER:GROUP --grant GRANT";

/// Management of providers.
#[derive(Debug, Subcommand)]
pub enum Providers {
    /// Let the users of a provider log in. A manager checks that it answers
    #[command(after_help = REDIRECTS_HELP, mut_arg("client_id", |argument| argument.required(true)))]
    Create {
        /// Its name here
        name: String,
        /// The address below which it has /.well-known/openid-configuration
        #[arg(long, value_name = "URL")]
        issuer: String,
        /// The rest
        #[command(flatten)]
        details: Details,
    },
    /// Display detailed information on one or more providers
    Inspect(Inspect),
    /// List providers
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Remove one or more providers, with their users and the tokens of these
    #[command(visible_alias = "remove")]
    Rm(Names),
    /// Change a provider; its issuer stays
    Update {
        /// The provider
        name: String,
        /// The rest
        #[command(flatten)]
        details: Details,
    },
}

/// What can be changed.
#[derive(Debug, Args)]
pub struct Details {
    /// The id that Gantry has there
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Take Gantry's secret there from stdin. A public client has none
    #[arg(long)]
    client_secret_stdin: bool,
    /// Take it from a file
    #[arg(long, value_name = "FILE", conflicts_with = "client_secret_stdin")]
    client_secret_file: Option<PathBuf>,
    /// The scopes to ask for beside openid [default: those of profile, email and groups that it has]
    #[arg(long, value_name = "SCOPE", value_delimiter = ',')]
    scope: Vec<String>,
    /// The claim with the name of a new user [default: preferred_username]
    #[arg(long, value_name = "CLAIM")]
    name_claim: Option<String>,
    /// The claim with a user's groups; a.b for one in another [default: groups]
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// Trust this authority for its certificate, too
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
            return Err(Error::invalid("the client's secret must not be empty"));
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
            Providers::Ls(listing) => {
                list(&context.client.call(ListProviders {}).await?).print(&listing.shape())
            }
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
