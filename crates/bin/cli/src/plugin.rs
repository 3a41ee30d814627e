//! Docker's command-line plug-ins: programs `docker-NAME` in known folders, which describe themselves in JSON, and get the
//! whole command line.

use crate::auth::ConfigFile;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Where packages put them. The user's own folders go first.
const DIRS: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];
/// How long a plug-in may take to describe itself.
const METADATA_TIMEOUT: Duration = Duration::from_secs(30);

/// What the package gantry-docker calls Docker's own client.
const DOCKER_CLI: &str = "docker.distrib";
/// The commands that only that client has.
const DOCKER_CLI_COMMANDS: [&str; 5] = ["stack", "search", "manifest", "trust", "checkpoint"];

/// Replaces this process by Docker's own client, if only that has the command. Returns an error if that fails.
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
        if word == "stack" { ". `gantry up` runs a Compose file on the cluster without it" } else { "" };
    Some(Error::Stream(format!(
        "only Docker's own client has the command {word}, and no {DOCKER_CLI} is in the PATH: install the package docker-cli{other}"
    )))
}

/// A program with the name of a plug-in.
#[derive(Debug)]
pub struct Plugin(PathBuf);

/// The plug-in for a command.
pub fn find(config_dir: &Path, name: &str) -> Option<Plugin> {
    candidates(config_dir).remove(name)
}

/// What all plug-ins say about themselves, with `Name` and `Path`. A broken one has `Err`.
pub fn all(config_dir: &Path) -> Vec<Value> {
    let describe = |(name, plugin): (String, Plugin)| {
        let mut about = plugin.metadata().unwrap_or_else(|error| json!({"Err": error.sentence()}));
        (about["Name"], about["Path"]) = (name.into(), plugin.0.display().to_string().into());
        about
    };
    candidates(config_dir).into_iter().map(describe).collect()
}

/// The paragraph of the help that lists them. It is empty if there are none.
pub fn help(config_dir: &Path) -> String {
    let line = |about: &Value| {
        format!("  {:<9} {}{}\n", about.text("Name"), about.text("ShortDescription"), about.text("Err"))
    };
    let lines: String = all(config_dir).iter().map(line).collect();
    if lines.is_empty() { lines } else { format!("\nPlug-ins:\n{lines}") }
}

/// The first program of each name.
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
        let operation = || format!("ask the plug-in {} what it is", self.0.display());
        let mut command = Command::new(&self.0);
        command.arg("docker-cli-plugin-metadata").stdin(Stdio::null());
        let output = gantry_linux::process::output_within(&mut command, METADATA_TIMEOUT)
            .map_err(Error::io(operation()))?;
        let about: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if about.text("SchemaVersion").is_empty() || about.text("Vendor").is_empty() {
            return Err(Error::Stream(format!("{}: it names no SchemaVersion and Vendor", operation())));
        }
        Ok(about)
    }

    /// Replaces this process by the plug-in, which so gets the terminal and all signals. `args` is the whole command line.
    /// Returns only if that fails.
    pub fn exec(&self, args: &[OsString], address: Option<String>) -> Error {
        if let Err(error) = self.metadata() {
            return error;
        }
        let mut command = Command::new(&self.0);
        command.args(args.iter().skip(1)).envs(address.map(|address| ("DOCKER_HOST", address)));
        // By this the plug-in calls the client back.
        command.envs(args.first().map(|program| ("DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND", program)));
        Error::io(format!("run the plug-in {}", self.0.display()))(command.exec())
    }
}
