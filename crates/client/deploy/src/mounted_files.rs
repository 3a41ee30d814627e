//! Reads file-based secrets and configs again for `start` and `restart`.
//!
//! Docker Compose bind-mounts these files, so a restarted container sees their current contents. Gantry
//! instead stores a copy of each file in the cluster. To behave like Docker Compose, Gantry must read the
//! files again.

use super::deployment::Deployments;
use super::project;
use crate::context::Context;
use crate::error::Result;
use gantry_compose::Project;
use gantry_compose::application::application;
use gantry_resources::application::api::MountedFiles;

/// Returns the current versions of the project's secret and config files, and where services mount them.
pub async fn read(
    mut project: Project,
    deployments: &Deployments<'_>,
    context: &Context,
) -> Result<MountedFiles> {
    let is_salted = project.services.values().any(|service| service.use_api_socket)
        || project.secrets.values().any(|secret| !secret.external);
    // As in Docker Compose, inline and environment-based contents are fixed at container creation.
    project.secrets.values_mut().for_each(|secret| secret.external |= secret.file.is_empty());
    project.configs.values_mut().for_each(|config| config.external |= config.file.is_empty());
    if project.secrets.values().all(|it| it.external) && project.configs.values().all(|it| it.external) {
        return Ok(MountedFiles::default());
    }
    let mut facts = project::facts(&project, &project::info(context).await?, context).await?;
    // Salt the same way as `up`, so unchanged contents keep their names.
    if is_salted {
        facts.key = deployments.secret_key().await?.0;
    }
    let wanted = application(&project, &facts)?;
    let mut files =
        MountedFiles { secrets: wanted.secrets, configs: wanted.configs, ..MountedFiles::default() };
    for (key, spec) in wanted.services {
        let container = spec.task_template.container_spec.unwrap_or_default();
        files.secret_mounts.insert(key.clone(), container.secrets);
        files.config_mounts.insert(key, container.configs);
    }
    Ok(files)
}
