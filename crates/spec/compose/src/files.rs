//! Resolves a service's `env_file` and `label_file`.

use crate::dotenv::{self, Variables};
use crate::error::{Cause, Fault, ReadError};
use crate::load::Loader;
use crate::model::{Requirement, Service};
use crate::project_env::read_text;

/// Merges `env_file` into `environment`. Explicit `environment` entries take precedence.
pub fn environment(service: &mut Service, project: &Variables, loader: &Loader) -> Result<(), Fault> {
    for (name, value) in &mut service.environment {
        if value.is_none() {
            *value = project.get(name).cloned();
        }
    }
    let own: Variables =
        service.environment.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))).collect();
    let mut found = own.clone();
    let outer = |name: &str| project.get(name).or_else(|| own.get(name)).cloned();
    for file in std::mem::take(&mut service.env_file) {
        let text = match read_text(&file.path, loader.host) {
            Err(fault)
                if file.required == Requirement::Optional
                    && matches!(*fault.cause, Cause::Read { reason: ReadError::Missing, .. }) =>
            {
                continue;
            }
            text => text?,
        };
        loader.budget.write(&text).map_err(Fault::nowhere)?;
        let read = match file.format.as_str() {
            "" => dotenv::read(&text, &mut found, &outer, &loader.budget, &loader.unset),
            "raw" => dotenv::read_raw(&text, &mut found, &outer),
            other => {
                return Err(Fault::nowhere(Cause::form("raw, or no format", other)));
            }
        };
        read.map_err(|fault| wrong(&file.path, fault))?;
    }
    for (name, value) in found {
        service.environment.entry(name).or_insert(Some(value));
    }
    Ok(())
}

/// Reads the files listed in `label_file` and merges their entries into `labels`.
pub fn labels(service: &mut Service, loader: &Loader) -> Result<(), Fault> {
    let mut found = Variables::new();
    for path in std::mem::take(&mut service.label_file) {
        let text = read_text(&path, loader.host)?;
        loader.budget.write(&text).map_err(Fault::nowhere)?;
        let earlier = found.clone();
        dotenv::read(&text, &mut found, &|name| earlier.get(name).cloned(), &loader.budget, &loader.unset)
            .map_err(|fault| wrong(&path, fault))?;
    }
    for (name, value) in found {
        service.labels.entry(name).or_insert(value);
    }
    Ok(())
}

fn wrong(file: &str, fault: dotenv::Fault) -> Fault {
    Fault::nowhere(Cause::EnvironmentFile { file: file.to_owned(), line: fault.line, reason: fault.reason })
}
