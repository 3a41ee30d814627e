//! Runs `git` commands against a remote repository.

use crate::Builder;
use crate::error::{Cause, Error, Result};
use crate::inputs::Inputs;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gantry_http_client::split_login;
use std::ffi::OsString;
use std::path::Path;
use std::process::Stdio;
use tokio::process::Command;

/// Configuration applied to every invocation; see git-config(1).
const GIT_CONFIG: &[(&str, &str)] = &[
    ("core.hooksPath", "/dev/null"),
    ("core.fsmonitor", "false"),
    ("credential.helper", ""),
    ("safe.directory", "*"),
    ("advice.detachedHead", "false"),
    ("maintenance.auto", "false"),
    // Abort after 300 seconds without data. Packing a large repository can take a long time.
    ("http.lowSpeedLimit", "1"),
    ("http.lowSpeedTime", "300"),
    ("protocol.allow", "never"),
    ("protocol.http.allow", "always"),
    ("protocol.https.allow", "always"),
    ("protocol.ssh.allow", "always"),
    ("protocol.git.allow", "always"),
];
/// The SSH command that `git` runs. No user is available to confirm a host key, so SSH trusts a host's key on
/// the first connection. If the key later changes, SSH rejects the host.
const SSH: &str = "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o GlobalKnownHostsFile=/dev/null \
                   -o ConnectTimeout=60 -o ServerAliveInterval=60 -o UserKnownHostsFile=";
/// Wrapper script that runs `git` with a fixed umask and kills its process group when stdin closes.
///
/// This stops `git` and its network helpers when the build is canceled or the daemon dies.
const SCRIPT: &str = "umask 022; exec 3<&0 </dev/null; (read -r _ <&3; kill -KILL 0) & \
                      git \"$@\" 3<&-; code=$?; kill $!; wait 2>/dev/null; exit $code";
/// Name of the SSH host key file in the state directory.
const KNOWN_HOSTS_FILE: &str = "known_hosts";
/// Daemon environment variables passed to `git`: the search path, proxies and CA certificates.
const INHERITED_ENV: &[&str] = &[
    "PATH",
    "http_proxy",
    "https_proxy",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "no_proxy",
    "NO_PROXY",
    "ALL_PROXY",
    "SSL_CERT_FILE",
];
/// Maximum number of characters of `git`'s stderr included in an error.
const MAX_ERROR_LEN: usize = 1000;

/// Runs `git` with the client's credentials for one remote.
#[derive(Clone)]
pub(super) struct GitRunner {
    remote: String,
    env: Vec<(OsString, OsString)>,
}

impl GitRunner {
    /// Creates a runner, requesting HTTP credentials or an SSH agent from the client.
    pub async fn for_remote(remote: &str, builder: &Builder, inputs: &dyn Inputs) -> Result<GitRunner> {
        let mut settings: Vec<(String, String)> =
            GIT_CONFIG.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let mut env: Vec<(OsString, OsString)> = Vec::new();
        let (remote, login) = split_login(remote);
        if let Some((scheme, host)) = web_host(&remote) {
            let header = authorization(host, inputs).await?.or(login);
            // Scope the header to this host so that it does not leak to others, such as submodule servers.
            let setting = format!("http.{scheme}://{host}/.extraHeader");
            settings.extend(header.map(|header| (setting, format!("Authorization: {header}"))));
        } else if let Some(socket) = inputs.agent("default").await? {
            env.push(("SSH_AUTH_SOCK".into(), socket.into()));
        }
        let hosts = builder.inner.config.dir.join(KNOWN_HOSTS_FILE);
        // ssh loads the daemon user's keys regardless of HOME, so disable them for other tenants. Keys in the
        // client's agent still work.
        let keys = if inputs.policy().tenant().is_owner() { "" } else { " -o IdentityFile=none" };
        env.push(("GIT_SSH_COMMAND".into(), format!("{SSH}'{}'{keys}", hosts.display()).into()));
        env.push(("GIT_CONFIG_COUNT".into(), settings.len().to_string().into()));
        for (number, (key, value)) in settings.into_iter().enumerate() {
            env.push((format!("GIT_CONFIG_KEY_{number}").into(), key.into()));
            env.push((format!("GIT_CONFIG_VALUE_{number}").into(), value.into()));
        }
        env.extend(INHERITED_ENV.iter().filter_map(|name| Some(((*name).into(), std::env::var_os(name)?))));
        Ok(GitRunner { remote, env })
    }

    /// Runs `git` in `dir` and returns its stdout.
    pub async fn run(&self, dir: Option<&Path>, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT, "git"]).args(arguments).process_group(0);
        command.env_clear().envs(self.env.iter().cloned());
        let fixed = [
            ("HOME", "/nonexistent"),
            ("LC_ALL", "C"),
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_CONFIG_GLOBAL", "/dev/null"),
            ("GIT_TERMINAL_PROMPT", "0"),
            ("GIT_ASKPASS", "/bin/false"),
            // Without an identity, git resolves the hostname through DNS just to write a reflog entry.
            ("GIT_COMMITTER_NAME", "gantry"),
            ("GIT_COMMITTER_EMAIL", "gantry@localhost"),
        ];
        command.envs(fixed).current_dir(dir.unwrap_or(Path::new("/")));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let failed = |error| self.failed(&format!("failed to run git: {error}"));
        let mut child = command.spawn().map_err(failed)?;
        let _input = child.stdin.take();
        let output = child.wait_with_output().await.map_err(failed)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        if output.status.code() == Some(127) {
            return Err(self.failed("git is not installed on this node"));
        }
        let told = String::from_utf8_lossy(&output.stderr);
        Err(self.failed(&told.trim().chars().take(MAX_ERROR_LEN).collect::<String>()))
    }

    /// Returns the repository URL with its credentials removed, so that the URL is safe to pass on a command
    /// line.
    pub fn remote(&self) -> &str {
        &self.remote
    }

    /// Creates a [`Cause::Git`] error for this remote.
    pub fn failed(&self, reason: &str) -> Error {
        Cause::Git { remote: self.remote.clone(), reason: reason.to_owned() }.into()
    }
}

/// Returns the scheme and host of an HTTP or HTTPS URL.
fn web_host(remote: &str) -> Option<(&str, &str)> {
    let (scheme, rest) =
        remote.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"))?;
    Some((scheme, rest.split('/').next().unwrap_or_default()))
}

/// Builds the `Authorization` header for `host` from a build secret that the client provides. The secret is
/// looked up under the same IDs that BuildKit uses.
async fn authorization(host: &str, inputs: &dyn Inputs) -> Result<Option<String>> {
    for name in ["GIT_AUTH_HEADER", "GIT_AUTH_TOKEN"] {
        for id in [format!("{name}.{host}"), name.to_owned()] {
            let Some(secret) = inputs.secret(&id).await? else { continue };
            let secret = String::from_utf8_lossy(&secret).trim().to_owned();
            return Ok(Some(match name {
                "GIT_AUTH_HEADER" => secret,
                _ => format!("basic {}", STANDARD.encode(format!("x-access-token:{secret}"))),
            }));
        }
    }
    Ok(None)
}
