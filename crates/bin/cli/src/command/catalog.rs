//! `gantry catalog …`: installs applications from templates (docs/guides/catalog.md).

use super::resource;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::syntax;
use crate::table::{self, List, ListOptions};
use clap::Subcommand;
use gantry_deploy::catalog::{Entry, Install, add, entries, find, install};
use gantry_deploy::template::Kind;
use gantry_resources::catalog::Catalog as Stored;

/// Subcommands of `gantry catalog`.
#[derive(Debug, Subcommand)]
pub enum Catalog {
    /// Copy the templates of a Git repository, an OCI artifact or a directory into the cluster
    Add {
        /// Name of the catalog. An existing one is replaced
        name: String,
        /// Git URL[#BRANCH[:DIR]], oci://REFERENCE or directory
        source: String,
    },
    /// Deploy a template, or update an application that was installed from it
    Install {
        /// Allow the template this access to the host, as an administrator. A refusal lists what it needs
        #[arg(long, value_name = "KIND=NAME")]
        allow: Vec<String>,
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
        /// Cancel a running deployment of the application, instead of waiting for it
        #[arg(long)]
        replace: bool,
        /// Set a parameter [default: its value in the installed application, or the template's default]
        #[arg(short, long, value_name = "NAME=VALUE")]
        set: Vec<String>,
        /// CATALOG/TEMPLATE, or the name of a built-in template
        template: String,
        /// Name of the application
        name: String,
    },
    /// List the templates
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        listing: ListOptions,
        /// Only list templates that have all of these words in their name, description or tags
        words: Vec<String>,
    },
    /// Remove a catalog. Installed applications keep running
    #[command(visible_alias = "remove")]
    Rm {
        /// Name of the catalog
        name: String,
    },
    /// Show the parameters of a template
    Show {
        /// Print the template's files instead
        #[arg(long)]
        file: bool,
        /// CATALOG/TEMPLATE, or the name of a built-in template
        template: String,
    },
    /// Copy a catalog's templates from its source again
    Update {
        /// Name of the catalog
        name: String,
    },
}

impl Catalog {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Add { name, source } => add(name, &source, context).await,
            Self::Install { allow: allowed_host_access, dry_run, replace, set, template, name } => {
                let options = Install {
                    values: syntax::strict_map("--set", &set)?,
                    allowed_host_access,
                    replace,
                    dry_run,
                };
                install(&template, &name, &options, context).await
            }
            Self::Ls { listing, words } => list(&listing, &words, context).await,
            Self::Rm { name } => {
                resource::remove::<Stored>(&name, context).await?;
                table::line(&name);
                Ok(())
            }
            Self::Show { file, template } => show(find(&template, context).await?, file),
            Self::Update { name } => {
                let stored = context.client.resource::<Stored>(&name).await?;
                add(name, &stored.spec.source, context).await
            }
        }
    }
}

/// Prints the templates.
async fn list(listing: &ListOptions, words: &[String], context: &Context) -> Result<()> {
    let mut rows = List::new(&[("NAME", "Name"), ("DESCRIPTION", "Description")], "Name");
    let matches = |Entry { name, template, .. }: &&Entry| {
        let text = format!("{name} {} {}", template.description, template.tags.join(" ")).to_lowercase();
        words.iter().all(|word| text.contains(&word.to_lowercase()))
    };
    entries(context).await?.iter().filter(matches).for_each(|entry| rows.push_object(entry.describe()));
    rows.print(listing)
}

fn show(Entry { name, template, stored }: Entry, wants_file: bool) -> Result<()> {
    if wants_file {
        let Some(stored) = stored else {
            return Err(Error::invalid(format!(
                "to get the Compose file of {name}, create an add-on and run `gantry addon export`"
            )));
        };
        table::out(&stored.compose);
        // As comments, so that the output is still a Compose file.
        let toml = stored.dokploy.iter().flat_map(|it| ["", "template.toml:"].into_iter().chain(it.lines()));
        toml.for_each(|line| table::out(&format!("\n# {line}")));
        return Ok(());
    }
    for line in [&template.description, &template.website].into_iter().filter(|it| !it.is_empty()) {
        table::line(line);
    }
    table::line("");
    let columns =
        [("PARAMETER", "Name"), ("TYPE", "Type"), ("DEFAULT", "Default"), ("DESCRIPTION", "Description")];
    let mut rows = List::new(&columns, "Name");
    for parameter in template.parameters {
        let kind = match parameter.kind {
            Kind::Choice => parameter.options.join("|"),
            other => format!("{other:?}").to_lowercase(),
        };
        let missing = if parameter.kind == Kind::Password { "(generated)" } else { "(required)" };
        let default = parameter.default_text().unwrap_or_else(|| missing.to_owned());
        rows.push([
            ("Name", parameter.name),
            ("Type", kind),
            ("Default", default),
            ("Description", parameter.description),
        ]);
    }
    rows.print_as(None)
}
