//! Progress messages for pull, push, load and import, streamed as one JSON object per line.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One line of a progress stream.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JsonMessage {
    /// Text for the client to print verbatim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<String>,
    /// Description of the current operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<String>,
    /// Numeric progress.
    #[serde(rename = "progressDetail", skip_serializing_if = "Option::is_none")]
    pub progress_detail: Option<ProgressDetail>,
    /// Prerendered progress bar, for clients that do not draw their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<String>,
    /// Subject of the message, such as a short layer ID or a tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Error that terminates the stream.
    #[serde(rename = "errorDetail", skip_serializing_if = "Option::is_none")]
    pub error_detail: Option<ErrorDetail>,
    /// Copy of the error message for older clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Machine-readable result, such as an image ID or digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aux: Option<serde_json::Value>,
}

/// Progress in bytes. Serializes as `{}` if there are no counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProgressDetail {
    /// Bytes processed so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<u64>,
    /// Total number of bytes, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
}

/// An error in a progress stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErrorDetail {
    /// Exit code of a build step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<i64>,
    /// Error message.
    pub message: String,
}

impl JsonMessage {
    /// Creates a general status message.
    pub fn status(text: impl Into<String>) -> Self {
        Self { status: Some(text.into()), ..Self::default() }
    }

    /// Creates a status message for the object `id`.
    pub fn about(id: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            id: Some(id.into()),
            status: Some(text.into()),
            progress_detail: Some(ProgressDetail::default()),
            ..Self::default()
        }
    }

    /// Creates a progress message with byte counts for the object `id`.
    pub fn count(id: impl Into<String>, text: impl Into<String>, current: u64, total: Option<u64>) -> Self {
        Self {
            id: Some(id.into()),
            status: Some(text.into()),
            progress: Some(bar(current, total)),
            progress_detail: Some(ProgressDetail { current: Some(current), total }),
            ..Self::default()
        }
    }

    /// Creates a message that clients print verbatim.
    pub fn stream(text: impl Into<String>) -> Self {
        Self { stream: Some(text.into()), ..Self::default() }
    }

    /// Creates the error message that terminates a stream.
    pub fn failure(message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            error: Some(message.clone()),
            error_detail: Some(ErrorDetail { code: None, message }),
            ..Self::default()
        }
    }

    /// Creates a message with a machine-readable result.
    pub fn aux(value: serde_json::Value) -> Self {
        Self { aux: Some(value), ..Self::default() }
    }

    /// Serializes the message as one line, terminated by CRLF as in Docker.
    pub fn to_line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.extend_from_slice(b"\r\n");
        line
    }
}

/// Draws `[=====>    ]  1.2MB/3MB`, fifty columns wide.
fn bar(current: u64, total: Option<u64>) -> String {
    let Some(total) = total.filter(|total| *total > 0) else { return human_size(current) };
    let done = usize::try_from((u128::from(current.min(total)) * 50) / u128::from(total)).unwrap_or(50);
    let arrow = if done < 50 { ">" } else { "" };
    let rest = 50usize.saturating_sub(done + arrow.len());
    format!(
        "[{}{arrow}{}]  {}/{}",
        "=".repeat(done),
        " ".repeat(rest),
        human_size(current),
        human_size(total)
    )
}

/// Formats a byte count like the Docker CLI, with decimal units and at most four significant digits.
pub fn human_size(bytes: u64) -> String {
    let units = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1000.0 && unit + 1 < units.len() {
        value /= 1000.0;
        unit += 1;
    }
    let digits = match value {
        value if unit == 0 || value >= 1000.0 => 0,
        value if value >= 100.0 => 1,
        value if value >= 10.0 => 2,
        _ => 3,
    };
    let text = format!("{value:.digits$}");
    let text = if digits > 0 { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{}", units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_look_like_dockers() {
        let text = |message: JsonMessage| String::from_utf8(message.to_line()).unwrap();
        assert_eq!(
            text(JsonMessage::about("abc", "Pulling fs layer")),
            "{\"status\":\"Pulling fs layer\",\"progressDetail\":{},\"id\":\"abc\"}\r\n"
        );
        assert_eq!(
            text(JsonMessage::failure("no space")),
            "{\"errorDetail\":{\"message\":\"no space\"},\"error\":\"no space\"}\r\n"
        );
        assert!(
            text(JsonMessage::count("x", "Downloading", 50, Some(100)))
                .contains("\"current\":50,\"total\":100")
        );
    }

    #[test]
    fn sizes_read_as_dockers() {
        assert_eq!(human_size(0), "0B");
        assert_eq!(human_size(999), "999B");
        assert_eq!(human_size(1_500), "1.5kB");
        assert_eq!(human_size(12_345_678), "12.35MB");
        assert_eq!(human_size(2_000_000_000), "2GB");
    }
}
