//! Downloads the templates of a catalog.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::remote;
use crate::source::{Source, compose_file};
use crate::template::Template;
use gantry_resources::catalog::{Catalog, MAX_SIZE};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Reads the catalog `name` from `oci://REFERENCE`, a Git URL or a directory. An artifact is one template. In
/// the others, each subdirectory with a Compose file is one. Invalid templates are skipped with a warning.
pub async fn fetch(name: &str, source: &str, context: &Context) -> Result<Catalog> {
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
        let entries = dir.read_dir().map_err(Error::io(format!("list {}", dir.display())))?.flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        dirs.filter_map(|it| Some((it.file_name().into_string().ok()?, compose_file(&it.path())?))).collect()
    };
    let mut templates = BTreeMap::new();
    for (name, file) in files {
        match read(&name, &file, context) {
            Ok(text) => drop(templates.insert(name, text)),
            Err(error) => context.warn(format!("skipping template {name:?}: {}", error.sentence())),
        }
    }
    if templates.is_empty() {
        return Err(Error::invalid(format!(
            "found no templates in {recorded}. A template is a file NAME/compose.yaml with an x-template section"
        )));
    }
    Ok(Catalog { source: recorded, templates })
}

fn read(name: &str, file: &Path, context: &Context) -> Result<String> {
    gantry_model::team::check_name(name).map_err(|error| Error::invalid(error.to_string()))?;
    // A symbolic link could copy a local file into the catalog, which other users can read.
    if !file.symlink_metadata().is_ok_and(|it| it.is_file() && it.len() <= MAX_SIZE as u64) {
        return Err(Error::invalid("the Compose file is a symbolic link or too large"));
    }
    let text = std::fs::read_to_string(file).map_err(Error::io("read the Compose file"))?;
    let template = Template::parse(&text)?;
    // "1" is a valid string, integer, port and hostname. The real values may differ, so this only warns.
    let required = template.parameters.iter().filter(|it| it.default.is_null());
    let samples = required.map(|it| (it.name.clone(), "1".to_owned())).collect();
    let values = template.values(&Default::default(), &samples);
    if let Ok(Err(error)) = values.map(|values| template.project(&text, "app", &values)) {
        context.warn(format!("template {name:?} fails to load with sample values: {}", error.sentence()));
    }
    Ok(text)
}
