//! `--ssh`: SSH agent forwarding. Key files are loaded into a temporary agent that runs for the duration of
//! the build.

use super::secret::Environment;
use crate::error::{Error, Result};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// Shell script that manages the temporary SSH agent. The script adds the keys, prints `ready`, waits for its
/// stdin to close, and then kills the agent. Its stdin closes when the CLI exits or crashes, so the agent
/// cannot outlive the CLI.
const AGENT_SCRIPT: &str = r#"trap 'kill $SSH_AGENT_PID' EXIT; trap exit HUP INT TERM; ssh-add -q "$@" </dev/null && echo ready && read -r _"#;

/// The SSH agents exposed to a build.
#[derive(Default)]
pub struct Agents {
    /// Absolute paths of the agent sockets, keyed by ID.
    pub sockets: BTreeMap<String, String>,
    own: Vec<SpawnedAgent>,
}

impl Agents {
    /// Parses `default`, `ID=SOCKET` and `ID=KEY[,KEY…]`, starting agents for key files.
    pub fn parse(texts: &[String], environment: Environment<'_>) -> Result<Agents> {
        let mut agents = Agents::default();
        for text in texts {
            let (id, paths) = text.split_once('=').unwrap_or((text, ""));
            let paths = match paths {
                "" => {
                    vec![environment("SSH_AUTH_SOCK").filter(|path| !path.is_empty()).ok_or_else(|| {
                        Error::invalid(format!(
                            "--ssh {text}: no SSH agent found because SSH_AUTH_SOCK is not set"
                        ))
                    })?]
                }
                paths => paths.split(',').map(str::to_owned).collect(),
            };
            let socket = agents.socket(text, &paths)?.to_string_lossy().into_owned();
            agents.sockets.insert(if id.is_empty() { "default" } else { id }.to_owned(), socket);
        }
        Ok(agents)
    }

    fn socket(&mut self, text: &str, paths: &[String]) -> Result<PathBuf> {
        let find = |path: &String| {
            Path::new(path).canonicalize().map_err(Error::io(format!("find the --ssh path {path}")))
        };
        let paths = paths.iter().map(find).collect::<Result<Vec<_>>>()?;
        let is_socket = |path: &PathBuf| path.metadata().is_ok_and(|found| found.file_type().is_socket());
        match paths.as_slice() {
            [socket] if is_socket(socket) => Ok(socket.clone()),
            paths if paths.iter().any(is_socket) => Err(Error::invalid(format!(
                "--ssh {text}: an agent socket cannot be combined with other paths. Specify either a \
                 single agent socket or key files"
            ))),
            keys => {
                let own = SpawnedAgent::start(text, keys)?;
                let socket = own.socket();
                self.own.push(own);
                Ok(socket)
            }
        }
    }
}

/// A temporary `ssh-agent` process. If a key has a passphrase, the user is prompted for it on the terminal.
struct SpawnedAgent {
    holder: Child,
    dir: TempDir,
}

impl SpawnedAgent {
    fn start(text: &str, keys: &[PathBuf]) -> Result<SpawnedAgent> {
        let operation = || Error::io(format!("start ssh-agent to load the keys for --ssh {text}"));
        let dir = tempfile::tempdir().map_err(operation())?;
        let mut command = Command::new("ssh-agent");
        command.arg("-a").arg(dir.path().join("agent")).args(["sh", "-c", AGENT_SCRIPT, "sh"]).args(keys);
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(operation())?;
        let (mut own, mut line) = (SpawnedAgent { holder, dir }, String::new());
        if let Some(output) = own.holder.stdout.take() {
            BufReader::new(output).read_line(&mut line).map_err(operation())?;
        }
        match line.as_str() {
            "ready\n" => Ok(own),
            // ssh-add has already printed the cause.
            _ => Err(Error::invalid(format!("--ssh {text}: ssh-add failed to load the keys"))),
        }
    }

    fn socket(&self) -> PathBuf {
        self.dir.path().join("agent")
    }
}

impl Drop for SpawnedAgent {
    fn drop(&mut self) {
        // `wait` closes the script's stdin, which stops the agent.
        let _ = self.holder.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_is_a_socket() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("agent");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        let socket = socket.canonicalize().unwrap().to_string_lossy().into_owned();
        let with_agent = |name: &str| (name == "SSH_AUTH_SOCK").then(|| socket.clone());
        let agents = Agents::parse(&["default".to_owned(), format!("git={socket}")], &with_agent).unwrap();
        assert_eq!(agents.sockets, ["default", "git"].map(|id| (id.to_owned(), socket.clone())).into());
        let refused = |text: &str| Agents::parse(&[text.to_owned()], &|_| None).err().unwrap().sentence();
        assert!(refused("default").contains("SSH_AUTH_SOCK"));
        assert!(refused(&format!("a={socket},/etc/passwd")).contains("single agent socket or key files"));
        assert_eq!(
            refused("a=/no/such"),
            "failed to find the --ssh path /no/such: No such file or directory"
        );
    }
}
