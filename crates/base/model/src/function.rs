//! Functions: services whose image has a program that reads a request and writes an answer. Each call gets a container of
//! its own.
//!
//! A task of a function has a container without the program, the host. It holds the network, and the socket to which calls
//! come. So nobody is refused while the node's daemon restarts.

use crate::duration;
use crate::http_ingress::labels_below;
use crate::service::ServiceSpec;
use std::collections::BTreeMap;
use std::time::Duration;

/// The label that makes a service a function. Its value is a [`IoFormat`].
pub const LABEL: &str = "gantry.function";
/// The port at which functions are called.
pub const PORT: u16 = 80;
/// The environment variable that makes `gantry-runtime init` listen at a port instead of running a program. It copies its
/// input to its standard error, and so to the log.
pub const LISTEN_ENV: &str = "GANTRY_LISTEN";
/// The descriptor of the socket on which it listens.
pub const LISTEN_FD: i32 = 3;
/// The environment variable that makes `gantry-runtime init` read more variables before it runs the program: their length in
/// four bytes, then `NAME=value` with a zero byte after each.
pub const AWAIT_ENV: &str = "GANTRY_AWAIT";
/// The longest text of such variables.
pub const MAX_ENV_BYTES: usize = 1 << 20;

/// How long a call may take.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How many calls a task answers at the same time.
const DEFAULT_CONCURRENCY: usize = 16;
/// The most that can be asked for.
const MAX_COUNT: usize = 1000;

/// How a request becomes input, and output an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IoFormat {
    /// The body of the request is the input, the output is the body of the answer.
    Stdio,
    /// The Common Gateway Interface (RFC 3875).
    Cgi,
}

/// What the labels of a service say about its function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Function {
    /// The form.
    pub form: IoFormat,
    /// How long a call may take.
    pub timeout: Duration,
    /// How many calls a task answers at the same time. Others wait.
    pub at_once: usize,
    /// How many containers wait for calls, already started.
    pub warm: usize,
}

/// Why the labels of a function are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFunction {
    /// The label with this key is set without [`LABEL`].
    #[error("label {0} needs the label {LABEL}")]
    MissingLabel(String),
    /// This value is not an [`IoFormat`].
    #[error("label {LABEL}: {0:?} is neither stdio nor cgi")]
    Format(String),
    /// This timeout is not a positive duration.
    #[error("label {LABEL}.timeout: {0:?} is no duration such as 30s")]
    Timeout(String),
    /// A value is not a number in the allowed range.
    #[error("label {LABEL}.{name}: {value:?} is no number from {least} to {MAX_COUNT}")]
    Count {
        /// The name of the setting.
        name: String,
        /// Its value.
        value: String,
        /// The minimum.
        least: usize,
    },
    /// No setting has this name.
    #[error("label {LABEL}.{0} is not known: there are timeout, at-once, warm")]
    UnknownSetting(String),
}

/// Whether a label is about functions.
pub fn is_label(key: &str) -> bool {
    key.strip_prefix(LABEL).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

impl Function {
    /// Reads the labels; `None` if the service is no function.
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

    /// Reads the labels of a specification.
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
            (&[("gantry.function.warm", "2")], "needs"),
            (&[("gantry.function", "cgi"), ("gantry.function.at-once", "0")], "from 1"),
            (&[("gantry.function", "cgi"), ("gantry.function.hot", "1")], "not known"),
        ] {
            assert!(of(labels).is_err_and(|reason| reason.to_string().contains(what)), "{labels:?}");
        }
    }
}
