//! Support for the Compose `models` section. The `docker model` CLI plugin pulls and runs the models. Gantry
//! invokes the plugin in the same way as Docker Compose does. Services receive each model's endpoint and name
//! as environment variables.

use super::provider;
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_compose::Project;
use gantry_compose::model::Model;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::process::Command;

/// Output of `docker model status --json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    endpoint: String,
}

/// An entry in the output of `docker model ls --json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LocalModel {
    tags: Vec<String>,
}

/// Pulls and configures the project's models, then passes each model's endpoint and name to services as
/// environment variables.
pub async fn provide(project: &mut Project, context: &Context) -> Result<()> {
    let Some(first) = project.models.keys().next() else { return Ok(()) };
    let program = provider::plugin("model").ok_or_else(|| {
        Error::invalid(format!(
            "models.{first}: the `docker model` plugin is not installed; install the docker-model-plugin \
             package from download.docker.com"
        ))
    })?;
    let plugin = Plugin { program, project };
    let Status { endpoint } = plugin.ask(&["status", "--json"]).await?;
    let known: Vec<LocalModel> = plugin.ask(&["ls", "--json"]).await?;
    for (key, model) in &project.models {
        if !known.iter().any(|known| known.tags.contains(&model.model)) {
            context.progress(format!("model {key}: pulling {}", model.model));
            plugin.call(&["pull", &model.model]).await?;
        }
        let words = configuration(model);
        plugin.call(&words.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    for service in project.services.values_mut() {
        for (key, binding) in &service.models {
            let Some(model) = project.models.get(key) else { continue };
            let binding = binding.clone().unwrap_or_default();
            let prefix = key.to_uppercase().replace('-', "_");
            let named =
                |given: String, usual| if given.is_empty() { format!("{prefix}_{usual}") } else { given };
            service.environment.insert(named(binding.model_var, "MODEL"), Some(model.model.clone()));
            service.environment.insert(named(binding.endpoint_var, "URL"), Some(endpoint.clone()));
        }
    }
    Ok(())
}

/// Returns the `docker model configure` arguments for a model.
fn configuration(model: &Model) -> Vec<String> {
    let mut words = vec!["configure".to_owned()];
    if model.context_size > 0 {
        words.extend(["--context-size".to_owned(), model.context_size.to_string()]);
    }
    words.push(model.model.clone());
    if !model.runtime_flags.is_empty() {
        words.push("--".to_owned());
        words.extend_from_slice(&model.runtime_flags);
    }
    words
}

struct Plugin<'a> {
    program: PathBuf,
    project: &'a Project,
}

impl Plugin<'_> {
    /// Runs the plugin and returns its standard output.
    async fn call(&self, words: &[&str]) -> Result<Vec<u8>> {
        let mut command = Command::new(&self.program);
        command.args(words).envs(&self.project.variables).stdin(Stdio::null()).kill_on_drop(true);
        // If this variable is set, the plugin assumes that `docker` invoked it.
        command.env_remove("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND");
        let operation = format!("docker model {}", words.join(" "));
        let output = command.output().await.map_err(Error::io(format!("run {operation}")))?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let reason = String::from_utf8_lossy(&output.stderr);
        let reason =
            if reason.trim().is_empty() { output.status.to_string() } else { reason.trim().to_owned() };
        Err(Error::Stream(format!("{operation}: {reason}")))
    }

    /// Runs the plugin and parses its JSON output.
    async fn ask<T: DeserializeOwned>(&self, words: &[&str]) -> Result<T> {
        let answer = self.call(words).await?;
        let operation = format!("docker model {}", words.join(" "));
        serde_json::from_slice(&answer).map_err(|source| Error::Answer { operation, source })
    }
}
