//! Support for seccomp agents. An agent is a process that listens on `listenerPath` and handles the system
//! calls marked `SCMP_ACT_NOTIFY`. The agent receives the seccomp filter's notification file descriptor and
//! the process state (config-linux.md, ContainerProcessState).

use std::{
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
};

use serde::Serialize;

use crate::{
    channel,
    error::{Context, Error, Result},
    oci::{OCI_VERSION, Seccomp, SeccompAction, State},
    start_socket,
};

/// A seccomp agent's socket path and the metadata to send to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentConfig {
    path: PathBuf,
    metadata: Option<String>,
}

/// An open connection to a seccomp agent.
#[derive(Debug)]
pub struct Agent {
    socket: OwnedFd,
    path: PathBuf,
    document: Vec<u8>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerProcessState {
    oci_version: &'static str,
    fds: [&'static str; 1],
    pid: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<String>,
    state: State,
}

/// The system call that init uses to send the seccomp listener file descriptor. The seccomp profile must not
/// mark this call `SCMP_ACT_NOTIFY`. The call would then block until the agent responds, but the agent cannot
/// respond before it has the listener.
const HANDOVER_SYSCALL: &str = "sendmsg";

impl AgentConfig {
    /// Returns the agent configuration, or `None` if no rule uses `SCMP_ACT_NOTIFY`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Config`] if `SCMP_ACT_NOTIFY` is the default action, applies to `sendmsg`, or is used
    /// without `listenerPath`.
    pub fn from_seccomp(seccomp: Option<&Seccomp>) -> Result<Option<AgentConfig>> {
        let Some(seccomp) = seccomp else { return Ok(None) };
        let refuse = |field: &str, problem: &str| {
            Err(Error::Config { field: field.to_owned(), problem: problem.to_owned() })
        };
        if seccomp.default_action == SeccompAction::Notify {
            return refuse("linux.seccomp.defaultAction", "SCMP_ACT_NOTIFY cannot be the default action");
        }
        let mut asked =
            seccomp.syscalls.iter().filter(|rule| rule.action == SeccompAction::Notify).peekable();
        if asked.peek().is_none() {
            return Ok(None);
        }
        if asked.any(|rule| rule.names.iter().any(|name| name == HANDOVER_SYSCALL)) {
            return refuse(
                "linux.seccomp.syscalls",
                "SCMP_ACT_NOTIFY cannot be used for sendmsg, because the runtime calls sendmsg to pass the \
                 seccomp listener to the agent",
            );
        }
        match seccomp.listener_path.clone().filter(|path| !path.as_os_str().is_empty()) {
            Some(path) => Ok(Some(AgentConfig { path, metadata: seccomp.listener_metadata.clone() })),
            None => refuse("linux.seccomp.listenerPath", "is required when a rule uses SCMP_ACT_NOTIFY"),
        }
    }

    /// Connects to the agent on behalf of container process `pid`.
    ///
    /// # Errors
    ///
    /// Fails if the agent's socket is unreachable or `state` cannot be serialized.
    pub fn connect(&self, pid: i32, state: State) -> Result<Agent> {
        let words = || format!("connect to the seccomp agent at {}", self.path.display());
        let socket = start_socket::connect_path(&self.path).context(words)?;
        let metadata = self.metadata.clone();
        let fds = ["seccompFd"];
        let document = ContainerProcessState { oci_version: OCI_VERSION, fds, pid, metadata, state };
        let document = serde_json::to_vec(&document).map_err(std::io::Error::from).context(words)?;
        Ok(Agent { socket, path: self.path.clone(), document })
    }
}

impl Agent {
    /// Sends the listener and the process state to the agent.
    ///
    /// # Errors
    ///
    /// Fails if the agent has closed the connection.
    pub fn give(&self, listener: &OwnedFd) -> Result<()> {
        channel::send(self.socket.as_fd(), &self.document, Some(listener.as_fd()))
            .context(|| format!("send the seccomp listener to the agent at {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(text: &str) -> Result<Option<AgentConfig>> {
        AgentConfig::from_seccomp(Some(&serde_json::from_str(text).unwrap()))
    }

    #[test]
    fn only_a_filter_that_asks_has_an_agent_and_then_needs_one() {
        let rule = |name: &str| format!(r#"[{{"names":["{name}"],"action":"SCMP_ACT_NOTIFY"}}]"#);
        let allow = r#""defaultAction":"SCMP_ACT_ALLOW""#;
        assert_eq!(site(&format!(r#"{{{allow},"listenerPath":"/x"}}"#)).unwrap(), None);
        let asks = format!(r#"{{{allow},"listenerPath":"/x","syscalls":{}}}"#, rule("mkdir"));
        assert_eq!(site(&asks).unwrap().unwrap().path, std::path::Path::new("/x"));
        for bad in [
            format!(r#"{{{allow},"syscalls":{}}}"#, rule("mkdir")),
            format!(r#"{{{allow},"listenerPath":"/x","syscalls":{}}}"#, rule("sendmsg")),
            r#"{"defaultAction":"SCMP_ACT_NOTIFY","listenerPath":"/x"}"#.to_owned(),
        ] {
            assert!(site(&bad).is_err(), "{bad}");
        }
    }
}
