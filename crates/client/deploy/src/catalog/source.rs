//! Downloads the templates of a catalog.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::remote;
use crate::source::{Source, compose_file};
use crate::template::Template;
use gantry_resources::catalog::{Catalog, CatalogTemplate, MAX_SIZE, is_website};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The directory of the templates in Dokploy's repository.
const DOKPLOY_DIR: &str = "blueprints";

/// Reads the catalog `name` from `oci://REFERENCE`, a Git URL or a directory. An artifact is one template. In
/// the others, each subdirectory with a Compose file is one. Invalid templates are skipped with a warning.
pub async fn fetch(
    name: &str,
    source: &str,
    context: &Context,
) -> Result<(Catalog, BTreeMap<String, CatalogTemplate>)> {
    let mut recorded = gantry_model::url::without_logins(source);
    let files = if let Some(reference) = source.strip_prefix("oci://") {
        let last = reference.rsplit('/').find(|it| !it.is_empty()).unwrap_or(reference);
        let template = last.split([':', '@']).next().unwrap_or(last).to_owned();
        vec![(template, PathBuf::from(remote::copy(source, context).await?))]
    } else {
        let dir = Source::find(source, Some(&format!("catalog.{name}")))?.dir;
        if Path::new(source).is_dir() {
            recorded = dir.display().to_string();
        }
        let nested = dir.join(DOKPLOY_DIR);
        let is_nested =
            nested.symlink_metadata().is_ok_and(|it| it.is_dir()) && compose_file(&nested).is_none();
        let dir = if is_nested { nested } else { dir };
        let entries = dir.read_dir().map_err(Error::io(format!("list {}", dir.display())))?.flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        dirs.filter_map(|it| Some((it.file_name().into_string().ok()?, compose_file(&it.path())?))).collect()
    };
    let (mut templates, count) = (BTreeMap::new(), files.len());
    for (name, file) in BTreeMap::from_iter(files) {
        match read(&name, &file, context) {
            Ok(template) => drop(templates.insert(name, template)),
            Err(error) => context.warn(format!("skipping template {name:?}: {}", error.sentence())),
        }
    }
    if templates.is_empty() {
        return Err(Error::invalid(format!(
            "found no templates in {recorded}. A template is a file NAME/compose.yaml with an x-template section, or \
             with a template.toml beside it"
        )));
    }
    if templates.len() < count {
        context.warn(format!("skipped {} of {count} templates", count - templates.len()));
    }
    Ok((Catalog { source: recorded }, templates))
}

fn read_file(path: &Path) -> Result<String> {
    let name = path.file_name().unwrap_or_default().display();
    // A symbolic link could copy a local file into the catalog, which other users can read.
    if !path.symlink_metadata().is_ok_and(|it| it.is_file() && it.len() <= MAX_SIZE as u64) {
        return Err(Error::invalid(format!("{name} is a symbolic link or too large")));
    }
    std::fs::read_to_string(path).map_err(Error::io(format!("read {name}")))
}

/// Reads the description in Dokploy's `meta.json`, which a template can do without.
fn read_metadata(path: &Path) -> CatalogTemplate {
    let metadata: Value =
        read_file(path).ok().and_then(|it| serde_json::from_str(&it).ok()).unwrap_or_default();
    let line =
        |text: &Value| text.as_str().unwrap_or_default().replace(char::is_control, " ").trim().to_owned();
    let mut links = ["website", "github", "docs"].into_iter().map(|key| line(&metadata["links"][key]));
    CatalogTemplate {
        description: line(&metadata["description"]),
        tags: metadata["tags"].as_array().into_iter().flatten().map(|it| line(it).to_lowercase()).collect(),
        website: links.find(|it| is_website(it)).unwrap_or_default(),
        ..CatalogTemplate::default()
    }
}

fn read(name: &str, file: &Path, context: &Context) -> Result<CatalogTemplate> {
    gantry_model::team::check_name(name).map_err(|error| Error::invalid(error.to_string()))?;
    let (mut stored, toml) = (CatalogTemplate::default(), file.with_file_name("template.toml"));
    if toml.exists() {
        stored = read_metadata(&file.with_file_name("meta.json"));
        stored.dokploy = Some(read_file(&toml)?);
    }
    stored.compose = read_file(file)?;
    let template = Template::from_stored(&stored)?;
    stored.description.clone_from(&template.description);
    (stored.tags, stored.website) = (template.tags.clone(), template.website.clone());
    stored.check().map_err(|error| Error::invalid(error.to_string()))?;
    // "1" is a valid string, integer, port and hostname.
    let required = template
        .parameters
        .iter()
        .filter(|it| it.default.is_null() || stored.dokploy.is_some() && it.default == "");
    let samples = required.map(|it| (it.name.clone(), "1".to_owned())).collect();
    let values = template.values(&Default::default(), &samples);
    match values.map(|values| template.project(&stored.compose, "app", &values)) {
        // Its required parameters take any sample, so the real values would not help.
        Ok(Err(error)) if stored.dokploy.is_some() => return Err(error),
        Ok(Err(error)) => {
            context.warn(format!("template {name:?} fails to load with sample values: {}", error.sentence()));
        }
        _ => {}
    }
    Ok(stored)
}
