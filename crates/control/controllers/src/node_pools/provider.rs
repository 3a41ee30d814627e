//! Runs the executable that creates, lists and deletes a pool's machines. docs/guides/node-pools.md defines
//! the protocol.

use crate::process_group::ProcessGroup;
use gantry_model::node::Reachability;
use gantry_planner::State;
use gantry_planner::node_pool::PROVIDER_TIMEOUT;
use gantry_planner::resource::Typed;
use gantry_resources::node_pool::NodePool;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

const LIST_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_OUTPUT_BYTES: u64 = 4 << 20;
const MAX_MESSAGE_CHARS: usize = 400;

#[derive(Debug, thiserror::Error)]
pub(super) enum ProviderError {
    #[error("provider {0} was not found. Install it as {1} on every manager")]
    NotFound(String, PathBuf),
    #[error("failed to run the provider's {0} command")]
    Io(&'static str, #[source] io::Error),
    #[error("the provider's {0} command failed ({1}): {2}")]
    Failed(&'static str, ExitStatus, String),
    #[error("the provider's list command printed {0:?}, but each line must be NAME or NAME unhealthy")]
    Output(String),
}

/// A provider, with the environment for one pool.
pub(super) struct Provider {
    name: String,
    dir: PathBuf,
    environment: Vec<(String, String)>,
    token: String,
    managers: String,
}

impl Provider {
    pub fn new(state: &State, pool: Typed<'_, NodePool>, dir: &Path) -> Self {
        let options = pool.spec.options.iter();
        let options = options.map(|(key, value)| {
            (format!("GANTRY_OPTION_{}", key.to_uppercase().replace('-', "_")), value.clone())
        });
        let cluster = state.cluster().map(|record| record.cluster.id.to_string()).unwrap_or_default();
        let own =
            [("GANTRY_CLUSTER".to_owned(), cluster), ("GANTRY_POOL".to_owned(), pool.metadata.name.clone())];
        let managers = state.nodes().iter().filter_map(|node| node.manager_status.as_ref());
        let managers = managers.filter(|it| it.reachability == Some(Reachability::Reachable));
        Self {
            name: pool.spec.provider.clone(),
            dir: dir.to_owned(),
            environment: options.chain(own).collect(),
            token: state
                .cluster()
                .map(|record| record.secrets.join_tokens.worker.clone())
                .unwrap_or_default(),
            managers: Vec::from_iter(managers.map(|it| it.addr.as_str())).join(" "),
        }
    }

    pub async fn create(&self, machine: &str) -> Result<(), ProviderError> {
        let mut command = self.command()?;
        command
            .args(["create", machine])
            .env("GANTRY_JOIN_TOKEN", &self.token)
            .env("GANTRY_MANAGERS", &self.managers);
        self.run("create", command, PROVIDER_TIMEOUT).await.map(drop)
    }

    pub async fn delete(&self, machine: &str) -> Result<(), ProviderError> {
        let mut command = self.command()?;
        command.args(["delete", machine]);
        self.run("delete", command, PROVIDER_TIMEOUT).await.map(drop)
    }

    /// Returns the pool's machines, each with whether it is healthy.
    pub async fn list(&self) -> Result<BTreeMap<String, bool>, ProviderError> {
        let mut command = self.command()?;
        command.arg("list");
        parse_list(&self.run("list", command, LIST_TIMEOUT).await?)
    }

    /// Prefers the operator's executable to one that Gantry ships.
    fn command(&self) -> Result<Command, ProviderError> {
        let own = std::env::current_exe().unwrap_or_default();
        let shipped = own.ancestors().nth(2).unwrap_or(&own).join("lib/gantry/providers").join(&self.name);
        let mut command = match [self.dir.join(&self.name), shipped].into_iter().find(|path| path.exists()) {
            Some(path) => Command::new(path),
            None if self.name == "playground" => {
                let mut command = Command::new(own);
                command.args(["playground", "provider"]);
                command
            }
            None => return Err(ProviderError::NotFound(self.name.clone(), self.dir.join(&self.name))),
        };
        command.env_remove("NOTIFY_SOCKET").envs(self.environment.iter().cloned());
        Ok(command)
    }

    async fn run(
        &self,
        verb: &'static str,
        mut command: Command,
        timeout: Duration,
    ) -> Result<String, ProviderError> {
        let run = async {
            let mut group = ProcessGroup::spawn(
                command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()),
            )?;
            let (out, err) = tokio::try_join!(read(group.0.stdout.take()), read(group.0.stderr.take()))?;
            io::Result::Ok((group.0.wait().await?, out, err))
        };
        let ran = tokio::time::timeout(timeout, run).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let (status, out, mut err) = ran.map_err(|error| ProviderError::Io(verb, error))?;
        if status.success() {
            return Ok(out);
        }
        // The message goes into the log and the pool's status.
        if !self.token.is_empty() {
            err = err.replace(&self.token, "[join token]");
        }
        let last = err.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no error output");
        Err(ProviderError::Failed(verb, status, last.chars().take(MAX_MESSAGE_CHARS).collect()))
    }
}

/// Reads a pipe to its end. A truncated list would look as if machines were gone, so it is an error.
async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe
        && pipe.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await? as u64 == MAX_OUTPUT_BYTES
    {
        return Err(io::Error::other("its output is too long"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn parse_list(text: &str) -> Result<BTreeMap<String, bool>, ProviderError> {
    let is_name = |name: &str| {
        name.len() < 64 && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it))
    };
    let machine = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [name] if is_name(name) => Ok((name.to_owned(), true)),
        [name, "unhealthy"] if is_name(name) => Ok((name.to_owned(), false)),
        _ => Err(ProviderError::Output(line.chars().take(80).collect())),
    };
    text.lines().filter(|line| !line.trim().is_empty()).map(machine).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_with_anything_but_machines_is_an_error() {
        let expected = [("web-1".to_owned(), true), ("web-2".to_owned(), false)];
        assert_eq!(parse_list("web-1\n\nweb-2\tunhealthy\n").unwrap(), expected.into());
        for text in ["[]", "web-1 running", "Warning: no credentials\nweb-1"] {
            assert!(parse_list(text).is_err(), "{text}");
        }
    }
}
