//! Fetches custom autoscaling metrics. The endpoint may return a plain-text number, JSON or a Prometheus
//! query result (`/api/v1/query`).

use serde_json::Value;
use tokio::io::AsyncReadExt;

/// Maximum response size in bytes.
const MAX_RESPONSE_SIZE: u64 = 1 << 20;

/// An error in fetching a custom metric.
#[derive(Debug, thiserror::Error)]
pub enum MetricError {
    /// The HTTP request failed.
    #[error(transparent)]
    Fetch(#[from] gantry_http_client::Error),
    /// The response body could not be read.
    #[error("failed to read the response from {0}")]
    Read(String, #[source] std::io::Error),
    /// The response contains no usable number.
    #[error("expected a number from {address}, got {answer:?}")]
    NoNumber {
        /// URL of the metric endpoint.
        address: String,
        /// First 100 characters of the response.
        answer: String,
    },
}

/// Fetches the current metric value from `address`.
pub async fn fetch(address: &str, config: &gantry_http_client::Config) -> Result<f64, MetricError> {
    let mut answer = Vec::new();
    let content = gantry_http_client::fetch(address, config).await?;
    let read = content.take(MAX_RESPONSE_SIZE).read_to_end(&mut answer).await;
    read.map_err(|error| MetricError::Read(address.to_owned(), error))?;
    let answer = String::from_utf8_lossy(&answer);
    number(&answer).ok_or_else(|| MetricError::NoNumber {
        address: address.to_owned(),
        answer: answer.chars().take(100).collect(),
    })
}

fn number(answer: &str) -> Option<f64> {
    let number = match answer.trim().parse() {
        Ok(number) => Some(number),
        Err(_) => in_json(&serde_json::from_str(answer).ok()?),
    };
    number.filter(|number: &f64| number.is_finite())
}

/// Extracts a metric value from JSON that is either a number or a Prometheus query result. If the result has
/// several series, returns their sum. If the result is empty, returns `None`. An empty result is not treated
/// as 0 because the exporter may be down.
fn in_json(answer: &Value) -> Option<f64> {
    let sample = |sample: &Value| sample.get(1)?.as_str()?.parse::<f64>().ok();
    let result = &answer["data"]["result"];
    match answer["data"]["resultType"].as_str() {
        Some("scalar") => sample(result),
        Some("vector") => {
            let all = result.as_array().filter(|all| !all.is_empty())?;
            all.iter().map(|series| sample(&series["value"])).sum()
        }
        _ => answer.as_f64(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_in_several_forms() {
        let series = |value: &str| format!(r#"{{"metric":{{}},"value":[1700000000.1,"{value}"]}}"#);
        let answer = |kind: &str, result: &str| {
            format!(r#"{{"status":"success","data":{{"resultType":"{kind}","result":{result}}}}}"#)
        };
        let several = format!("[{},{}]", series("2.5"), series("4"));
        for (text, expected) in [
            ("42\n", Some(42.0)),
            (" 1e3", Some(1000.0)),
            (&answer("vector", &several), Some(6.5)),
            (&answer("vector", "[]"), None),
            (&answer("scalar", r#"[1700000000,"7"]"#), Some(7.0)),
            (&answer("vector", &format!("[{}]", series("NaN"))), None),
            (&answer("matrix", "[]"), None),
            ("NaN", None),
            ("<html>", None),
            ("", None),
        ] {
            assert_eq!(number(text), expected, "{text}");
        }
    }
}
