//! Reloads file-based secrets and configs on `start` and `restart`.
//!
//! Docker Compose bind-mounts these files, so a restarted container sees their current contents. Gantry
//! instead stores a copy of each file in the cluster. To behave like Docker Compose, Gantry must read the
//! files again.

use super::deployment::Deployments;
use super::{project, resources};
use crate::context::Context;
use crate::error::Result;
use gantry_compose::Project;
use gantry_compose::application::{Application, application};
use gantry_model::secret::DataSpec;
use gantry_model::service::{ContainerSpec, FileTarget, ServiceSpec};
use std::collections::BTreeMap;

/// Stores a new version of each secret or config whose file has changed, and updates the service specs to use
/// the new versions. Other changes to the project take effect only with `gantry up`. If an error occurs, the
/// specs are left unchanged.
pub async fn refresh(
    project: &Project,
    services: BTreeMap<&str, &mut ServiceSpec>,
    deployments: &Deployments<'_>,
    context: &Context,
) -> Result<()> {
    let containers = services
        .into_iter()
        .filter_map(|(key, spec)| Some((key, spec.task_template.container_spec.as_mut()?)));
    let containers: Vec<_> =
        containers.filter(|(_, it)| !it.secrets.is_empty() || !it.configs.is_empty()).collect();
    if containers.is_empty() {
        return Ok(());
    }
    let is_salted = project.services.values().any(|service| service.use_api_socket)
        || project.secrets.values().any(|secret| !secret.external);
    // As in Docker Compose, inline and environment-based contents are fixed at container creation.
    let mut project = project.clone();
    project.secrets.values_mut().for_each(|secret| secret.external |= secret.file.is_empty());
    project.configs.values_mut().for_each(|config| config.external |= config.file.is_empty());
    let mut facts = project::facts(&project, context).await?;
    // Salt the same way as `up`, so unchanged contents keep their names.
    if is_salted {
        facts.key = deployments.secret_key().await?.0;
    }
    let (wanted, mut changed) = (application(&project, &facts)?, Application::default());
    let mut refreshed = Vec::new();
    for (key, container) in containers {
        if let Some(new) =
            wanted.services.get(key).and_then(|spec| spec.task_template.container_spec.as_ref())
        {
            refreshed.push((with_contents(container.clone(), new, &wanted, &mut changed), container));
        }
    }
    resources::make(&changed, context).await?;
    refreshed.into_iter().for_each(|(new, container)| *container = new);
    Ok(())
}

/// Updates the secrets and configs in the spec `old` and returns the result. If the spec `new` mounts a new
/// version of a secret or config at the same path, the result uses that version. Each such version is also
/// added to `changed`.
fn with_contents(
    mut old: ContainerSpec,
    new: &ContainerSpec,
    wanted: &Application,
    changed: &mut Application,
) -> ContainerSpec {
    for secret in &mut old.secrets {
        let mounts = new.secrets.iter().map(|it| (it.file.as_ref(), it.secret_name.as_str()));
        if let Some(data) = successor((secret.file.as_ref(), &secret.secret_name), mounts, &wanted.secrets) {
            (secret.secret_id, secret.secret_name) = (Default::default(), data.name.clone());
            changed.secrets.push(data.clone());
        }
    }
    for config in &mut old.configs {
        let mounts = new.configs.iter().map(|it| (it.file.as_ref(), it.config_name.as_str()));
        if let Some(data) = successor((config.file.as_ref(), &config.config_name), mounts, &wanted.configs) {
            (config.config_id, config.config_name) = (Default::default(), data.name.clone());
            changed.configs.push(data.clone());
        }
    }
    old
}

/// If a mounted secret or config has a new version, returns that version. The new version is mounted at the
/// same path, and its name differs from the old name only in the hash suffix.
fn successor<'a>(
    (file, name): (Option<&FileTarget>, &str),
    mut mounts: impl Iterator<Item = (Option<&'a FileTarget>, &'a str)>,
    contents: &'a [DataSpec],
) -> Option<&'a DataSpec> {
    let (path, (stem, _)) = (&file?.name, name.rsplit_once('-')?);
    let (_, new) = mounts.find(|(other, _)| other.is_some_and(|other| other.name == *path))?;
    contents
        .iter()
        .find(|data| data.name == new)
        .filter(|_| new != name && new.rsplit_once('-').is_some_and(|(other, _)| other == stem))
}
