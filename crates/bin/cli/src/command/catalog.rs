//! `gantry catalog …`: installs applications from templates (docs/guides/catalog.md).

pub mod built_in;
pub mod install;
mod source;
pub mod template;

use super::compose::project::ensure_cluster;
use super::resource;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use built_in::BuiltIn;
use clap::{Subcommand, ValueEnum};
use gantry_compose::Variables;
use gantry_endpoints::resources::{InspectResource, PutResource, RemoveResource};
use gantry_resources::catalog::Catalog as Stored;
use gantry_resources::{RawResource, Resource, from_value};
use serde_json::json;
use template::{Kind, Template};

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
    Install(install::Arguments),
    /// List the templates
    #[command(visible_alias = "list")]
    Ls {
        /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
        #[arg(long)]
        format: Option<String>,
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Remove a catalog. Installed applications keep running
    #[command(visible_alias = "remove")]
    Rm {
        /// Name of the catalog
        name: String,
    },
    /// Show the parameters of a template
    Show {
        /// Print the Compose file instead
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

/// A template that can be installed.
pub struct Entry {
    name: String,
    template: Template,
    source: Source,
}

/// Where a template's project comes from.
enum Source {
    /// The Compose file from a catalog.
    File(String),
    BuiltIn(BuiltIn),
}

impl From<BuiltIn> for Entry {
    fn from(kind: BuiltIn) -> Self {
        Self {
            name: kind.definition().name.to_owned(),
            template: kind.template(),
            source: Source::BuiltIn(kind),
        }
    }
}

impl Catalog {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Add { name, source } => add(name, &source, context).await,
            Self::Install(arguments) => install::run(arguments, context).await,
            Self::Ls { format, quiet } => list(format.as_deref(), quiet, context).await,
            Self::Rm { name } => {
                context.client.call(RemoveResource { kind: Stored::KIND.into(), name: name.clone() }).await?;
                table::line(&name);
                Ok(())
            }
            Self::Show { file, template } => show(find(&template, context).await?, file),
            Self::Update { name } => {
                let request = InspectResource { kind: Stored::KIND.into(), name: name.clone() };
                let stored = context.client.call(request).await?;
                add(name, stored.spec["Source"].as_str().unwrap_or_default(), context).await
            }
        }
    }
}

/// Prints the templates.
pub async fn list(format: Option<&str>, quiet: bool, context: &Context) -> Result<()> {
    let mut rows = List::new(&[("NAME", "Name"), ("DESCRIPTION", "Description")], "Name");
    for Entry { name, template, .. } in entries(context).await? {
        let mut row = json!(template).as_object().cloned().unwrap_or_default();
        row.insert("Name".to_owned(), name.into());
        rows.push_object(row);
    }
    rows.print(&ListOptions { format, quiet })
}

/// Deploys the template with this name as the application `name`.
pub async fn install(template: &str, name: &str, given: &Variables, context: &Context) -> Result<()> {
    install::install(&find(template, context).await?, name, given, None, context).await
}

/// Copies the templates at `source` into the catalog `name`.
pub async fn add(name: String, source: &str, context: &Context) -> Result<()> {
    gantry_model::team::check_name(&name).map_err(|error| Error::invalid(error.to_string()))?;
    let catalog = source::fetch(&name, source, context).await?;
    ensure_cluster(context).await?;
    let body = RawResource::new(Stored::KIND, &name, &catalog);
    context
        .client
        .call(PutResource { kind: Stored::KIND.into(), name: name.clone(), dry_run: false, body })
        .await?;
    catalog.templates.keys().for_each(|template| table::line(&format!("{name}/{template}")));
    Ok(())
}

/// Returns the built-in templates, followed by the valid ones of all catalogs.
async fn entries(context: &Context) -> Result<Vec<Entry>> {
    let catalogs = match resource::list(Stored::KIND, &[], context).await {
        Err(Error::Daemon { status: 503, .. })
            if super::compose::project::has_no_cluster(context).await? =>
        {
            Vec::new()
        }
        other => other?,
    };
    let mut entries: Vec<Entry> = BuiltIn::value_variants().iter().map(|&kind| kind.into()).collect();
    for catalog in catalogs {
        for (name, file) in from_value::<Stored>(&catalog.spec).map(|it| it.templates).unwrap_or_default() {
            let name = format!("{}/{name}", catalog.metadata.name);
            match Template::parse(&file) {
                Ok(template) => entries.push(Entry { name, template, source: Source::File(file) }),
                Err(error) => eprintln!("WARNING: skipping template {name}: {}", error.sentence()),
            }
        }
    }
    Ok(entries)
}

async fn find(name: &str, context: &Context) -> Result<Entry> {
    let found = entries(context).await?.into_iter().find(|entry| entry.name == name);
    found.ok_or_else(|| Error::invalid(format!("no such template: {name}. See `gantry catalog ls`")))
}

fn show(Entry { name, template, source }: Entry, wants_file: bool) -> Result<()> {
    if wants_file {
        let Source::File(file) = source else {
            return Err(Error::invalid(format!(
                "to get the files of {name}, run `gantry addon create --no-deploy`"
            )));
        };
        table::out(&file);
        return Ok(());
    }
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
    rows.print(&ListOptions { format: None, quiet: false })
}
