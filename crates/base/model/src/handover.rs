//! Handover of listening sockets and application state from a task to the task that replaces it in the same
//! slot (docs/guides/live-updates.md).
//!
//! Handover is configured with labels. Managers parse the labels and store the result in the task template.
//! Changing a handover label therefore triggers a service update.

use crate::container::{ListeningSocket, Port};
use crate::duration;
use crate::http_ingress::labels_below;
use crate::overlay::Transport;
pub use crate::service::{Handover, HandoverTrigger, Transfer};
use crate::service::{InvalidTrigger, ServiceSpec};
use std::collections::BTreeMap;

/// Label that lists the listening sockets, such as `8080` or `web=8080,game=7777/udp`.
pub const SOCKETS_LABEL: &str = "gantry.sockets";
/// Label that specifies how an application is asked to hand over its state. Its value is a
/// [`HandoverTrigger`].
pub const LABEL: &str = "gantry.handover";

/// Maximum number of sockets per service.
const MAX_SOCKETS: usize = 32;
/// Maximum length of a socket name (sd_listen_fds(3)).
const MAX_SOCKET_NAME_LEN: usize = 255;
const SECOND: i64 = 1_000_000_000;

/// The error returned for invalid handover labels.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHandover {
    /// A socket list entry is malformed.
    #[error("label {SOCKETS_LABEL}: invalid socket {0:?}: expected a value such as 8080 or game=7777/udp")]
    Socket(String),
    /// This socket name is invalid.
    #[error(
        "label {SOCKETS_LABEL}: invalid socket name {0:?}: expected 1 to {MAX_SOCKET_NAME_LEN} characters \
         without colons or spaces"
    )]
    SocketName(String),
    /// Two sockets use the same port.
    #[error("label {SOCKETS_LABEL}: port {0} is listed twice")]
    DuplicatePort(Port),
    /// The socket list is too long.
    #[error("label {SOCKETS_LABEL}: at most {MAX_SOCKETS} sockets are allowed")]
    TooManySockets,
    /// The given setting requires [`LABEL`], which is not set.
    #[error("label {LABEL}.{0} requires the label {LABEL}")]
    MissingLabel(String),
    /// The value of [`LABEL`] does not parse.
    #[error("label {LABEL}: {0}")]
    Trigger(InvalidTrigger),
    /// The setting name is unknown.
    #[error("unknown label {LABEL}.{0}: expected start or timeout")]
    UnknownSetting(String),
    /// A timeout is not a positive duration.
    #[error("label {LABEL}.{name}: {value:?} is not a positive duration such as 30s")]
    Timeout {
        /// The name of the setting.
        name: String,
        /// The rejected value.
        value: String,
    },
}

/// Returns whether `key` is a handover label.
pub fn is_label(key: &str) -> bool {
    key == SOCKETS_LABEL
        || key.strip_prefix(LABEL).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

impl Handover {
    /// Parses handover settings from a spec's service and container labels.
    ///
    /// # Errors
    ///
    /// Fails if the socket list is malformed, too long or repeats a port, or if a handover label is unknown,
    /// has an invalid value, or is set without [`LABEL`].
    pub fn from_spec(spec: &ServiceSpec) -> Result<Self, InvalidHandover> {
        let labels = labels_below(spec, &[SOCKETS_LABEL, LABEL]);
        let sockets = labels.get(SOCKETS_LABEL).map(|text| sockets(text)).transpose()?;
        Ok(Self { sockets: sockets.unwrap_or_default(), state: transfer(&labels)? })
    }
}

fn sockets(text: &str) -> Result<Vec<ListeningSocket>, InvalidHandover> {
    let mut all: Vec<ListeningSocket> = Vec::new();
    for socket in text.split(',').map(socket) {
        let socket = socket?;
        if all.iter().any(|other| other.port == socket.port) {
            return Err(InvalidHandover::DuplicatePort(socket.port));
        }
        if all.len() == MAX_SOCKETS {
            return Err(InvalidHandover::TooManySockets);
        }
        all.push(socket);
    }
    Ok(all)
}

fn socket(text: &str) -> Result<ListeningSocket, InvalidHandover> {
    let text = text.trim();
    let (name, port) = text.split_once('=').map_or((None, text), |(name, port)| (Some(name), port));
    let port = port.parse().ok().filter(|port: &Port| port.protocol != Transport::Sctp);
    let port = port.ok_or_else(|| InvalidHandover::Socket(text.to_owned()))?;
    let name = name.map_or_else(|| format!("{}-{}", port.protocol, port.number), str::to_owned);
    let is_plain = name.bytes().all(|b| b.is_ascii_graphic() && b != b':');
    if name.is_empty() || name.len() > MAX_SOCKET_NAME_LEN || !is_plain {
        return Err(InvalidHandover::SocketName(name));
    }
    Ok(ListeningSocket { name, port })
}

fn transfer(labels: &BTreeMap<String, String>) -> Result<Option<Transfer>, InvalidHandover> {
    let mut below =
        labels.iter().filter_map(|(key, value)| Some((key.strip_prefix(LABEL)?.strip_prefix('.')?, value)));
    let Some(ask) = labels.get(LABEL) else {
        return below
            .next()
            .map_or(Ok(None), |(name, _)| Err(InvalidHandover::MissingLabel(name.to_owned())));
    };
    let ask = ask.trim().parse().map_err(InvalidHandover::Trigger)?;
    let mut transfer = Transfer { ask, start: 60 * SECOND, timeout: 10 * SECOND };
    for (name, value) in below {
        let limit = match name {
            "start" => &mut transfer.start,
            "timeout" => &mut transfer.timeout,
            _ => return Err(InvalidHandover::UnknownSetting(name.to_owned())),
        };
        let nanos = duration::parse(value.trim()).ok().and_then(|time| i64::try_from(time.as_nanos()).ok());
        let wrong = || InvalidHandover::Timeout { name: name.to_owned(), value: value.clone() };
        *limit = nanos.filter(|nanos| *nanos > 0).ok_or_else(wrong)?;
    }
    Ok(Some(transfer))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_labels(labels: &[(&str, &str)]) -> Result<Handover, InvalidHandover> {
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Handover::from_spec(&ServiceSpec { labels, ..ServiceSpec::default() })
    }

    #[test]
    fn labels_say_what_is_handed_over() {
        assert!(from_labels(&[("gantry.handovers", "yes")]).unwrap().is_empty());
        let labels = [(SOCKETS_LABEL, "80, game=80/udp"), (LABEL, "usr1"), ("gantry.handover.timeout", "2s")];
        let written = serde_json::json!({
            "Sockets": [{"Name": "tcp-80", "Port": "80/tcp"}, {"Name": "game", "Port": "80/udp"}],
            "State": {"Ask": "SIGUSR1", "Start": 60 * SECOND, "Timeout": 2 * SECOND},
        });
        assert_eq!(serde_json::to_value(from_labels(&labels).unwrap()).unwrap(), written);
        assert_eq!(serde_json::from_value::<Handover>(written).ok(), from_labels(&labels).ok());
        assert_eq!("http:8080/next".parse::<HandoverTrigger>().unwrap().to_string(), "http:8080/next");
    }

    #[test]
    fn wrong_labels_are_refused_with_the_reason() {
        let many = (1..=33).map(|port| port.to_string()).collect::<Vec<_>>().join(",");
        for (labels, what) in [
            (&[(SOCKETS_LABEL, "")][..], "invalid socket \""),
            (&[(SOCKETS_LABEL, "80/sctp")], "invalid socket \""),
            (&[(SOCKETS_LABEL, "a=80,b=80/tcp")], "twice"),
            (&[(SOCKETS_LABEL, "a:b=80")], "invalid socket name"),
            (&[(SOCKETS_LABEL, &many)], "at most"),
            (&[(LABEL, "SIGKILL")], "invalid trigger"),
            (&[("gantry.handover.start", "1s")], "requires"),
            (&[(LABEL, "HUP"), ("gantry.handover.timeout", "0s")], "not a positive duration"),
            (&[(LABEL, "HUP"), ("gantry.handover.wait", "1s")], "unknown label"),
        ] {
            assert!(from_labels(labels).is_err_and(|reason| reason.to_string().contains(what)), "{labels:?}");
        }
    }
}
