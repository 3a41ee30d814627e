//! Calls of `git` for one remote repository.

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

/// What every call is told. Each key is one of git-config(1).
const GIT_CONFIG: &[(&str, &str)] = &[
    ("core.hooksPath", "/dev/null"),
    ("core.fsmonitor", "false"),
    ("credential.helper", ""),
    ("safe.directory", "*"),
    ("advice.detachedHead", "false"),
    ("maintenance.auto", "false"),
    // A server that sends nothing for so many seconds is given up. It may take long to pack a large repository.
    ("http.lowSpeedLimit", "1"),
    ("http.lowSpeedTime", "300"),
    ("protocol.allow", "never"),
    ("protocol.http.allow", "always"),
    ("protocol.https.allow", "always"),
    ("protocol.ssh.allow", "always"),
    ("protocol.git.allow", "always"),
];
/// Nobody can be asked about a host's key. It is remembered, and one that changes is refused.
const SSH: &str = "ssh -F /dev/null -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o GlobalKnownHostsFile=/dev/null \
                   -o ConnectTimeout=60 -o ServerAliveInterval=60 -o UserKnownHostsFile=";
/// Runs `git` with the mask for the modes of its files. It starts further programs, which wait for servers. They all end when the
/// standard input does: when the build is given up, or the daemon dies.
const SCRIPT: &str = "umask 022; exec 3<&0 </dev/null; (read -r _ <&3; kill -KILL 0) & \
                      git \"$@\" 3<&-; code=$?; kill $!; wait 2>/dev/null; exit $code";
/// The file with the keys, in the builder's folder.
const KNOWN_HOSTS_FILE: &str = "known_hosts";
/// Variables of the daemon that `git` needs to find programs and the way out.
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
/// So much of an error message is shown.
const MAX_ERROR_LEN: usize = 1000;

/// Calls `git` with what a client gave for one remote.
#[derive(Clone)]
pub(super) struct GitRunner {
    remote: String,
    env: Vec<(OsString, OsString)>,
}

impl GitRunner {
    /// Asks the client for what the remote may want.
    pub async fn for_remote(remote: &str, builder: &Builder, inputs: &dyn Inputs) -> Result<GitRunner> {
        let mut settings: Vec<(String, String)> =
            GIT_CONFIG.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let mut env: Vec<(OsString, OsString)> = Vec::new();
        let (remote, login) = split_login(remote);
        if let Some((scheme, host)) = web_host(&remote) {
            let header = authorization(host, inputs).await?.or(login);
            // Other servers, as those of submodules, do not get it.
            let setting = format!("http.{scheme}://{host}/.extraHeader");
            settings.extend(header.map(|header| (setting, format!("Authorization: {header}"))));
        } else if let Some(socket) = inputs.agent("default").await? {
            env.push(("SSH_AUTH_SOCK".into(), socket.into()));
        }
        let hosts = builder.inner.config.dir.join(KNOWN_HOSTS_FILE);
        // ssh finds the keys of the daemon's account whatever HOME says. Those of the client's agent are still tried.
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

    /// Runs `git` in a folder. Gives what it wrote.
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
            // Otherwise git asks DNS for the node's name, for an entry that nobody reads.
            ("GIT_COMMITTER_NAME", "gantry"),
            ("GIT_COMMITTER_EMAIL", "gantry@localhost"),
        ];
        command.envs(fixed).current_dir(dir.unwrap_or(Path::new("/")));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let failed = |error| self.failed(&format!("run git: {error}"));
        let mut child = command.spawn().map_err(failed)?;
        let _input = child.stdin.take();
        let output = child.wait_with_output().await.map_err(failed)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        if output.status.code() == Some(127) {
            return Err(self.failed("this needs the program git, which is not installed on this node"));
        }
        let told = String::from_utf8_lossy(&output.stderr);
        Err(self.failed(&told.trim().chars().take(MAX_ERROR_LEN).collect::<String>()))
    }

    /// The address without a login, which must not stand on a command line.
    pub fn remote(&self) -> &str {
        &self.remote
    }

    /// An error about the remote.
    pub fn failed(&self, reason: &str) -> Error {
        Cause::Git { remote: self.remote.clone(), reason: reason.to_owned() }.into()
    }
}

/// Scheme and host of an address of the web.
fn web_host(remote: &str) -> Option<(&str, &str)> {
    let (scheme, rest) =
        remote.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"))?;
    Some((scheme, rest.split('/').next().unwrap_or_default()))
}

/// The header that the client gives for a host, by the names of BuildKit's secrets.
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
