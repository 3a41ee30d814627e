//! Catalogs of templates, and the installer for them and for add-ons (docs/guides/catalog.md).

pub mod built_in;
pub mod install;
mod source;
pub mod template;

use super::project::{ensure_cluster, has_no_cluster};
use crate::context::Context;
use crate::error::{Error, Result};
use built_in::BuiltIn;
use gantry_compose::Variables;
use gantry_endpoints::resources::PutResource;
use gantry_resources::catalog::Catalog as Stored;
use gantry_resources::{RawResource, Resource, from_value};
use serde_json::{Map, Value, json};
use template::Template;

/// A template that can be installed.
pub struct Entry {
    /// `CATALOG/TEMPLATE`, or the name of a built-in template.
    pub name: String,
    /// Its description and parameters.
    pub template: Template,
    /// Its project.
    pub source: Source,
}

impl Entry {
    /// Returns the name, description and parameters as a JSON object.
    pub fn describe(&self) -> Map<String, Value> {
        let mut fields = json!(self.template).as_object().cloned().unwrap_or_default();
        fields.insert("Name".to_owned(), self.name.clone().into());
        fields
    }
}

/// Where a template's project comes from.
pub enum Source {
    /// The Compose file from a catalog.
    File(String),
    /// The files in the executable.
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
    catalog.templates.keys().for_each(|template| context.output(format!("{name}/{template}")));
    Ok(())
}

/// Returns the built-in templates, followed by the valid ones of all catalogs.
pub async fn entries(context: &Context) -> Result<Vec<Entry>> {
    let catalogs = match context.client.resources(Stored::KIND, &[]).await {
        Err(Error::Daemon { status: 503, .. }) if has_no_cluster(context).await? => Vec::new(),
        other => other?,
    };
    let mut entries: Vec<Entry> = BuiltIn::ALL.map(Entry::from).into();
    for catalog in catalogs {
        for (name, file) in from_value::<Stored>(&catalog.spec).map(|it| it.templates).unwrap_or_default() {
            let name = format!("{}/{name}", catalog.metadata.name);
            match Template::parse(&file) {
                Ok(template) => entries.push(Entry { name, template, source: Source::File(file) }),
                Err(error) => context.warn(format!("skipping template {name}: {}", error.sentence())),
            }
        }
    }
    Ok(entries)
}

/// Returns the template with this name.
pub async fn find(name: &str, context: &Context) -> Result<Entry> {
    if let Some(built_in) = BuiltIn::ALL.into_iter().find(|it| it.definition().name == name) {
        return Ok(built_in.into());
    }
    let found = entries(context).await?.into_iter().find(|entry| entry.name == name);
    found.ok_or_else(|| Error::invalid(format!("no such template: {name}. See `gantry catalog ls`")))
}
