//! Catalogs of templates, and the installer for them (docs/guides/catalog.md).

mod install;
mod source;

use super::project::{ensure_cluster, if_in_cluster};
use crate::addon::{self, template::TEMPLATES};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::template::Template;
use gantry_compose::Variables;
use gantry_endpoints::resources::PutResource;
use gantry_resources::catalog::Catalog as Stored;
use gantry_resources::{RawResource, Resource, from_value};
use serde_json::{Map, Value, json};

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
    /// The template of an add-on, which is in the executable.
    BuiltIn,
}

fn built_in(name: &str) -> Result<Entry> {
    Ok(Entry { name: name.to_owned(), template: addon::template::describe(name)?, source: Source::BuiltIn })
}

/// Deploys the template with this name as the application `name`, or updates that application.
pub async fn install(template: &str, name: &str, given: &Variables, context: &Context) -> Result<()> {
    let entry = find(template, context).await?;
    match &entry.source {
        Source::File(file) => install::install(&entry, file, name, given, context).await,
        Source::BuiltIn if addon::inspect(name, context).await.is_ok_and(|it| it.template == template) => {
            addon::update(name, &addon::Update { values: given.clone(), ..Default::default() }, context).await
        }
        Source::BuiltIn => addon::create(template, name, "", given, context).await,
    }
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
    let catalogs =
        if_in_cluster(context.client.resources(Stored::KIND, &[]).await, context).await?.unwrap_or_default();
    let mut entries = TEMPLATES.iter().map(|(name, _)| built_in(name)).collect::<Result<Vec<_>>>()?;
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
    if TEMPLATES.iter().any(|(own, _)| *own == name) {
        return built_in(name);
    }
    let found = entries(context).await?.into_iter().find(|entry| entry.name == name);
    found.ok_or_else(|| Error::invalid(format!("no such template: {name}. See `gantry catalog ls`")))
}
