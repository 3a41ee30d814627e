//! Functions: services whose executable reads one request and writes one response. Each call runs in its own
//! container.
//!
//! Each task of a function also has a *host container*. The host container never runs the executable. Its
//! purpose is to keep the network namespace and the listening socket open. As a result, no connections are
//! refused while the node's daemon restarts.

use crate::duration;
use crate::http_ingress::labels_below;
use crate::service::ServiceSpec;
use std::collections::BTreeMap;
use std::time::Duration;

/// Label that turns a service into a function. Its value is an [`IoFormat`].
pub const LABEL: &str = "gantry.function";
/// Port on which functions accept calls.
pub const PORT: u16 = 80;
/// If this environment variable is set, `gantry-runtime init` listens on a port instead of running a command.
/// The process also copies its stdin to stderr, so anything written to its stdin appears in the container
/// log.
pub const LISTEN_ENV: &str = "GANTRY_LISTEN";
/// File descriptor of the host container's listening socket.
pub const LISTEN_FD: i32 = 3;
/// If this environment variable is set, `gantry-runtime init` does not run the command immediately. The
/// process first waits to receive additional environment variables. They are sent as a four-byte length
/// followed by NUL-terminated `NAME=value` entries.
pub const AWAIT_ENV: &str = "GANTRY_AWAIT";
/// Maximum total size in bytes of the variables sent in [`AWAIT_ENV`] mode.
pub const MAX_ENV_BYTES: usize = 1 << 20;

/// Default timeout per call.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Default number of concurrent calls per task.
const DEFAULT_CONCURRENCY: usize = 16;
/// Upper bound for the `at-once` and `warm` settings.
const MAX_COUNT: usize = 1000;

/// The mapping between HTTP messages and a function's input and output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IoFormat {
    /// The request body is sent to stdin, and stdout becomes the response body.
    Stdio,
    /// The Common Gateway Interface (RFC 3875).
    Cgi,
}

/// Function settings parsed from a service's labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Function {
    /// Input and output format.
    pub form: IoFormat,
    /// Timeout per call.
    pub timeout: Duration,
    /// Maximum number of concurrent calls per task. Additional calls are queued.
    pub at_once: usize,
    /// Number of prestarted containers kept ready for calls.
    pub warm: usize,
}

/// The error returned for invalid function labels.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFunction {
    /// The named function label is set, but the required [`LABEL`] is missing.
    #[error("label {0} requires the label {LABEL}")]
    MissingLabel(String),
    /// The value of [`LABEL`] is not a valid [`IoFormat`].
    #[error("label {LABEL}: expected stdio or cgi, not {0:?}")]
    Format(String),
    /// This timeout is not a positive duration.
    #[error("label {LABEL}.timeout: {0:?} is not a positive duration such as 30s")]
    Timeout(String),
    /// A value is not a number in the allowed range.
    #[error("label {LABEL}.{name}: {value:?} is not a number from {least} to {MAX_COUNT}")]
    Count {
        /// The name of the setting.
        name: String,
        /// The rejected value.
        value: String,
        /// The minimum allowed value.
        least: usize,
    },
    /// The setting name is unknown.
    #[error("unknown label {LABEL}.{0}: the last part of the label name must be timeout, at-once or warm")]
    UnknownSetting(String),
}

/// Returns whether `key` is a function label.
pub fn is_label(key: &str) -> bool {
    key.strip_prefix(LABEL).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

impl Function {
    /// Parses function settings from labels. Returns `None` if the service is not a function.
    ///
    /// # Errors
    ///
    /// Fails if a function label is unknown, has an invalid value, or is set without [`LABEL`].
    pub fn from_labels(labels: &BTreeMap<String, String>) -> Result<Option<Self>, InvalidFunction> {
        let Some(form) = labels.get(LABEL) else {
            let below = labels.keys().find(|key| is_label(key));
            return below.map_or(Ok(None), |key| Err(InvalidFunction::MissingLabel(key.clone())));
        };
        let form = match form.trim() {
            "stdio" => IoFormat::Stdio,
            "cgi" => IoFormat::Cgi,
            other => return Err(InvalidFunction::Format(other.to_owned())),
        };
        let mut function = Self { form, timeout: DEFAULT_TIMEOUT, at_once: DEFAULT_CONCURRENCY, warm: 0 };
        let below = labels
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(LABEL)?.strip_prefix('.')?, value)));
        for (name, value) in below {
            let count = |least: usize| {
                let count = value.trim().parse().ok().filter(|count| (least..=MAX_COUNT).contains(count));
                count.ok_or_else(|| InvalidFunction::Count {
                    name: name.to_owned(),
                    value: value.clone(),
                    least,
                })
            };
            match name {
                "timeout" => {
                    let timeout = duration::parse(value.trim()).ok().filter(|timeout| !timeout.is_zero());
                    function.timeout = timeout.ok_or_else(|| InvalidFunction::Timeout(value.clone()))?;
                }
                "at-once" => function.at_once = count(1)?,
                "warm" => function.warm = count(0)?,
                _ => return Err(InvalidFunction::UnknownSetting(name.to_owned())),
            }
        }
        Ok(Some(function))
    }

    /// Parses function settings from a spec's service and container labels.
    ///
    /// # Errors
    ///
    /// Fails if [`Self::from_labels`] rejects the labels.
    pub fn from_spec(spec: &ServiceSpec) -> Result<Option<Self>, InvalidFunction> {
        Self::from_labels(&labels_below(spec, &[LABEL]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_say_what_a_function_is() {
        let of = |labels: &[(&str, &str)]| {
            Function::from_labels(
                &labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            )
        };
        assert_eq!(of(&[("gantry.functional", "yes")]), Ok(None));
        let cgi = of(&[
            ("gantry.function", "cgi"),
            ("gantry.function.timeout", "5s"),
            ("gantry.function.warm", "2"),
        ]);
        let expected = Function {
            form: IoFormat::Cgi,
            timeout: Duration::from_secs(5),
            at_once: DEFAULT_CONCURRENCY,
            warm: 2,
        };
        assert_eq!(cgi, Ok(Some(expected)));
        for (labels, what) in [
            (&[("gantry.function", "wsgi")][..], "stdio"),
            (&[("gantry.function.warm", "2")], "requires"),
            (&[("gantry.function", "cgi"), ("gantry.function.at-once", "0")], "from 1"),
            (&[("gantry.function", "cgi"), ("gantry.function.hot", "1")], "unknown label"),
        ] {
            assert!(of(labels).is_err_and(|reason| reason.to_string().contains(what)), "{labels:?}");
        }
    }
}
