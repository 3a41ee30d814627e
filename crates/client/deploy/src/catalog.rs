//! Catalogs of templates, and the installer for them (docs/guides/catalog.md).

mod install;
mod source;

use super::project::{ensure_cluster, if_in_cluster};
use crate::addon::{self, template::TEMPLATES};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::template::Template;
use gantry_compose::Variables;
use gantry_endpoints::resources::{PutResource, RemoveResource};
use gantry_resources::catalog::{Catalog, CatalogTemplate};
use gantry_resources::{RawResource, Resource};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// A template that can be installed.
pub struct Entry {
    /// `CATALOG/TEMPLATE`, or the name of a built-in template.
    pub name: String,
    /// Its description and parameters.
    pub template: Template,
    /// Its files, unless it is the template of an add-on, which is in the executable.
    pub stored: Option<CatalogTemplate>,
}

/// The choices of one installation.
#[derive(Debug, Clone, Default)]
pub struct Install {
    /// The values of parameters.
    pub values: Variables,
    /// The access to the host that an administrator allows, as `KIND=NAME`.
    pub allowed_host_access: Vec<String>,
    /// Whether to cancel a running deployment of the application, instead of waiting for it.
    pub replace: bool,
    /// Whether to only report what would change.
    pub dry_run: bool,
}

impl Entry {
    /// Returns the name, description and parameters as a JSON object.
    pub fn describe(&self) -> Map<String, Value> {
        let mut fields = json!(self.template).as_object().cloned().unwrap_or_default();
        fields.insert("Name".to_owned(), self.name.clone().into());
        fields
    }
}

fn built_in(name: &str) -> Result<Entry> {
    Ok(Entry { name: name.to_owned(), template: addon::template::describe(name)?, stored: None })
}

/// Deploys the template with this name as the application `name`, or updates that application.
pub async fn install(template: &str, name: &str, options: &Install, context: &Context) -> Result<()> {
    let (entry, given) = (find(template, context).await?, &options.values);
    match &entry.stored {
        Some(stored) => install::install(&entry, &stored.compose, name, options, context).await,
        None if options.dry_run => {
            Err(Error::invalid(format!("{template} is an add-on, which has no dry run")))
        }
        None if addon::inspect(name, context).await.is_ok_and(|it| it.template == template) => {
            addon::update(name, &addon::Update { values: given.clone(), ..Default::default() }, context).await
        }
        None => addon::create(template, name, "", given, context).await,
    }
}

/// Copies the templates at `source` into the catalog `name`, and removes those that are no longer there.
pub async fn add(name: String, source: &str, context: &Context) -> Result<()> {
    gantry_model::team::check_name(&name).map_err(|error| Error::invalid(error.to_string()))?;
    let (catalog, templates) = source::fetch(&name, source, context).await?;
    ensure_cluster(context).await?;
    let put = async |body: RawResource| {
        let (kind, name) = (body.kind.clone(), body.metadata.name.clone());
        context.client.call(PutResource { kind, name, dry_run: false, body }).await
    };
    put(RawResource::new(Catalog::KIND, &name, &catalog)).await?;
    let (mut old, prefix) = (stored(context).await?, format!("{name}/"));
    for (name, template) in templates {
        let name = format!("{prefix}{name}");
        if old.remove(&name).as_ref() != Some(&template) {
            put(RawResource::new(CatalogTemplate::KIND, &name, &template)).await?;
        }
        context.output(name);
    }
    for name in old.into_keys().filter(|name| name.starts_with(&prefix)) {
        context.client.call(RemoveResource { kind: CatalogTemplate::KIND.into(), name }).await?;
    }
    Ok(())
}

async fn stored(context: &Context) -> Result<BTreeMap<String, CatalogTemplate>> {
    let all = if_in_cluster(context.resources(&[]).await, context).await?;
    Ok(all.into_iter().flatten().map(|it| (it.metadata.name, it.spec)).collect())
}

/// Returns the built-in templates, followed by those of all catalogs. Only [`find`] reads the parameters of
/// the latter.
pub async fn entries(context: &Context) -> Result<Vec<Entry>> {
    let stored = stored(context).await?.into_iter();
    let stored =
        stored.map(|(name, it)| Ok(Entry { name, template: Template::summary(&it), stored: Some(it) }));
    TEMPLATES.iter().map(|(name, _)| built_in(name)).chain(stored).collect()
}

/// Returns the template with this name.
pub async fn find(name: &str, context: &Context) -> Result<Entry> {
    if TEMPLATES.iter().any(|(own, _)| *own == name) {
        return built_in(name);
    }
    let found = if_in_cluster(context.client.resource::<CatalogTemplate>(name).await, context)
        .await
        .or_else(|it| if it.is_not_found() { Ok(None) } else { Err(it) });
    let stored = found?
        .ok_or_else(|| Error::invalid(format!("no such template: {name}. See `gantry catalog ls`")))?
        .spec;
    Ok(Entry { name: name.to_owned(), template: Template::from_stored(&stored)?, stored: Some(stored) })
}
