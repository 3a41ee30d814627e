//! Docker CLI plugins, which are `docker-NAME` executables in well-known directories. A plugin reports its
//! metadata as JSON and receives the full command line.

use crate::auth::ConfigFile;
use crate::error::{Error, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// System plugin directories, searched after the user's.
const DIRS: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];
/// Timeout for a plugin's metadata query.
const METADATA_TIMEOUT: Duration = Duration::from_secs(30);

/// File name of the original Docker CLI after the `gantry-docker` package has renamed it.
const DOCKER_CLI: &str = "docker.distrib";
/// Commands that only the Docker CLI implements.
const DOCKER_CLI_COMMANDS: [&str; 5] = ["stack", "search", "manifest", "trust", "checkpoint"];

/// If `word` is a command that only the Docker CLI implements, replaces this process with the Docker CLI. If
/// the Docker CLI cannot be executed, returns the error. For all other commands, returns `None`.
pub fn exec_docker_cli(word: &str, args: &[OsString], address: Option<String>) -> Option<Error> {
    if !DOCKER_CLI_COMMANDS.contains(&word) {
        return None;
    }
    let mut command = Command::new(DOCKER_CLI);
    command.arg0("docker").args(args.iter().skip(1)).envs(address.map(|address| ("DOCKER_HOST", address)));
    let error = command.exec();
    if error.kind() != std::io::ErrorKind::NotFound {
        return Some(Error::io(format!("run {DOCKER_CLI}"))(error));
    }
    let other =
        if word == "stack" { ", or use `gantry up` to deploy a Compose file to the cluster" } else { "" };
    Some(Error::Stream(format!(
        "the {word} command requires the Docker CLI, but {DOCKER_CLI} is not in PATH. Install the package \
         docker-cli{other}"
    )))
}

/// The path of a plugin executable.
#[derive(Debug)]
pub struct Plugin(PathBuf);

fn text<'a>(metadata: &'a Value, key: &str) -> &'a str {
    metadata[key].as_str().unwrap_or_default()
}

/// Finds the plugin that provides the command `name`.
pub fn find(config_dir: &Path, name: &str) -> Option<Plugin> {
    candidates(config_dir).remove(name)
}

/// Describes the plugins for `info`. Tools look for Buildx there, so the built-in command is listed unless
/// the plugin is installed.
pub fn all(config_dir: &Path) -> Vec<Value> {
    let mut plugins = installed(config_dir);
    if !plugins.iter().any(|plugin| plugin["Name"] == "buildx") {
        plugins.push(json!({
            "Name": "buildx",
            "SchemaVersion": "0.1.0",
            "Vendor": "Gantry",
            "Version": format!("v{}", crate::name::BUILDX_VERSION),
            "ShortDescription": "Built-in Buildx commands",
        }));
    }
    plugins
}

/// Returns a JSON object for each plugin, containing the plugin's metadata plus `Name` and `Path` fields. If
/// the metadata cannot be read, the object has an `Err` field with the reason.
fn installed(config_dir: &Path) -> Vec<Value> {
    let describe = |(name, plugin): (String, Plugin)| {
        let mut about = plugin.metadata().unwrap_or_else(|error| json!({"Err": error.sentence()}));
        (about["Name"], about["Path"]) = (name.into(), plugin.0.display().to_string().into());
        about
    };
    candidates(config_dir).into_iter().map(describe).collect()
}

/// Returns the help section that lists plugins, or an empty string if there are none.
pub fn help(config_dir: &Path) -> String {
    let line = |about: &Value| {
        format!("  {:<9} {}{}\n", text(about, "Name"), text(about, "ShortDescription"), text(about, "Err"))
    };
    let lines: String = installed(config_dir).iter().map(line).collect();
    if lines.is_empty() { lines } else { format!("\nPlugins:\n{lines}") }
}

/// Returns the plugin executables, keyed by plugin name. If several directories contain the same plugin, uses
/// the directory that is searched first.
fn candidates(config_dir: &Path) -> BTreeMap<String, Plugin> {
    let config = ConfigFile::read(config_dir).ok();
    let extra = config.iter().flat_map(|config| config.list("cliPluginsExtraDirs")).map(PathBuf::from);
    let dirs = extra.chain([config_dir.join("cli-plugins")]).chain(DIRS.map(PathBuf::from));
    let is_name = |name: &&str| {
        name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit())
    };
    let mut found = BTreeMap::new();
    for file in dirs.filter_map(|dir| dir.read_dir().ok()).flatten().flatten() {
        let file_name = file.file_name();
        let name = file_name.to_str().and_then(|name| name.strip_prefix("docker-")).filter(is_name);
        if let Some(name) = name.filter(|_| file.path().is_file()) {
            found.entry(name.to_owned()).or_insert_with(|| Plugin(file.path()));
        }
    }
    found
}

impl Plugin {
    fn metadata(&self) -> Result<Value> {
        let operation = || format!("query the metadata of plugin {}", self.0.display());
        let mut command = tokio::process::Command::new(&self.0);
        command.arg("docker-cli-plugin-metadata").stdin(Stdio::null()).kill_on_drop(true);
        // Callers may or may not be inside an event loop.
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async { tokio::time::timeout(METADATA_TIMEOUT, command.output()).await? })
        };
        let output = std::thread::scope(|scope| scope.spawn(run).join());
        let output = output
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            .map_err(Error::io(operation()))?;
        let about: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if text(&about, "SchemaVersion").is_empty() || text(&about, "Vendor").is_empty() {
            return Err(Error::Stream(format!("failed to {}: missing SchemaVersion or Vendor", operation())));
        }
        Ok(about)
    }

    /// Replaces this process with the plugin, which inherits the terminal and signals. `args` is the full
    /// command line. Returns only on failure.
    pub fn exec(&self, args: &[OsString], address: Option<String>) -> Error {
        if let Err(error) = self.metadata() {
            return error;
        }
        let mut command = Command::new(&self.0);
        command.args(args.iter().skip(1)).envs(address.map(|address| ("DOCKER_HOST", address)));
        // The plugin uses this variable to invoke the CLI.
        command.envs(args.first().map(|program| ("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND", program)));
        Error::io(format!("run plugin {}", self.0.display()))(command.exec())
    }
}
