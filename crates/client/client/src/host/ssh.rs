//! Parses `ssh://user@host:port/socket` addresses and builds the `ssh` command line.

use std::fmt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::process::Stdio;

/// The environment variable that, with the value 0, leaves connection sharing to the user's SSH
/// configuration.
const REUSE_VARIABLE: &str = "GANTRY_SSH_REUSE";

/// Returns the `ssh` arguments that keep a connection open for later commands (see `ssh_config(5)`).
pub(crate) fn reuse_arguments() -> Vec<String> {
    // A socket's path has at most 104 bytes, which rules out the home directory.
    let uid = rustix::process::geteuid().as_raw();
    let dir = format!("/tmp/gantry-ssh-{uid}");
    drop(std::fs::DirBuilder::new().mode(0o700).create(&dir));
    // Another user's socket in it could stand in for the server.
    let is_private = std::fs::symlink_metadata(&dir)
        .is_ok_and(|it| it.is_dir() && it.uid() == uid && it.mode() & 0o077 == 0);
    if !is_private || std::env::var_os(REUSE_VARIABLE).is_some_and(|it| it == "0") {
        return Vec::new();
    }
    // The probes end a connection that has not survived a laptop's sleep.
    ["ControlMaster=auto", &format!("ControlPath={dir}/%C"), "ControlPersist=5m", "ServerAliveInterval=15"]
        .map(|option| format!("-o{option}"))
        .into()
}

/// The address of a daemon reached over SSH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ssh {
    user: Option<String>,
    name: String,
    port: Option<u16>,
    /// Remote socket path, or `None` for the remote client's default.
    socket: Option<String>,
}

/// An error from parsing an SSH address.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSsh {
    /// The address has the form `user:password@host`.
    #[error("passwords in the address are not supported")]
    Password,
    /// The port is not a valid number.
    #[error("the port must be a number from 0 to 65535")]
    Port,
    /// A part of the SSH address is empty or contains characters that have a special meaning to `ssh` or a
    /// shell.
    #[error(
        "the username, hostname and socket path may only contain letters, digits and the characters -_.:/@%+"
    )]
    Characters,
}

impl Ssh {
    /// Parses the part of an address after `ssh://`.
    ///
    /// Rejects characters that `ssh` or the remote shell could interpret, because the address may come from
    /// an untrusted imported context.
    pub fn parse(text: &str) -> Result<Ssh, InvalidSsh> {
        let (authority, socket) = text.split_at(text.find('/').unwrap_or(text.len()));
        let (user, place) =
            authority.rsplit_once('@').map_or((None, authority), |(user, place)| (Some(user), place));
        if user.is_some_and(|user| user.contains(':')) {
            return Err(InvalidSsh::Password);
        }
        let (name, port) = match place.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')) {
            Some((name, port)) => (name, Some(port.parse().map_err(|_| InvalidSsh::Port)?)),
            None => (place, None),
        };
        let name = name.trim_start_matches('[').trim_end_matches(']');
        let socket = Some(socket).filter(|path| path.len() > 1);
        let is_harmless = |word: &str| {
            !word.is_empty()
                && !word.starts_with('-')
                && word.chars().all(|c| c.is_alphanumeric() || "-_.:/@%+".contains(c))
        };
        if ![user, Some(name), socket].into_iter().flatten().all(is_harmless) {
            return Err(InvalidSsh::Characters);
        }
        Ok(Ssh {
            user: user.map(str::to_owned),
            name: name.to_owned(),
            port,
            socket: socket.map(str::to_owned),
        })
    }

    /// Returns the hostname, or the alias from the SSH configuration.
    pub fn hostname(&self) -> &str {
        &self.name
    }

    /// Has the next command log in again, so that it sees a change of the user's groups. Open sessions go on.
    pub async fn disconnect(&self) {
        let mut command = tokio::process::Command::new("ssh");
        command.args(reuse_arguments()).args(["-O", "stop"]).args(self.login_arguments());
        // This fails if no connection is open.
        drop(command.stdin(Stdio::null()).output().await);
    }

    /// Returns the `ssh` arguments that come before the remote command.
    pub fn login_arguments(&self) -> Vec<String> {
        let mut words = ["-o", "ConnectTimeout=30", "-T"].map(str::to_owned).to_vec();
        words.extend(self.user.iter().flat_map(|user| ["-l".to_owned(), user.clone()]));
        words.extend(self.port.iter().flat_map(|port| ["-p".to_owned(), port.to_string()]));
        words.extend(["--", &self.name].map(str::to_owned));
        words
    }

    /// Returns the `ssh` arguments. `program` is the name of the client executable on the remote host.
    pub fn arguments(&self, program: &str) -> Vec<String> {
        let mut words = self.login_arguments();
        words.push(program.to_owned());
        words.extend(self.socket.iter().map(|path| format!("--host=unix://{path}")));
        words.extend(["system", "dial-stdio"].map(str::to_owned));
        words
    }
}

impl fmt::Display for Ssh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        let name = if self.name.contains(':') { format!("[{}]", self.name) } else { self.name.clone() };
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();
        write!(f, "ssh://{user}{name}{port}{}", self.socket.as_deref().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_becomes_the_arguments_of_ssh() {
        for (text, words) in [
            ("shop", "-- shop docker system dial-stdio"),
            ("[::1]", "-- ::1 docker system dial-stdio"),
            (
                "anna@[::1]:22/run/x.sock",
                "-l anna -p 22 -- ::1 docker --host=unix:///run/x.sock system dial-stdio",
            ),
        ] {
            let ssh = Ssh::parse(text).unwrap();
            assert_eq!(ssh.arguments("docker")[3..].join(" "), words);
            assert_eq!(ssh.to_string(), format!("ssh://{text}"));
        }
    }

    #[test]
    fn nothing_passes_that_ssh_or_a_shell_would_carry_out() {
        for text in ["", "-oProxyCommand=x", "-F@h", "h/x;reboot", "h/$(x)", "`x`", "u:secret@h", "h:x"] {
            assert!(Ssh::parse(text).is_err(), "{text}");
        }
    }
}
