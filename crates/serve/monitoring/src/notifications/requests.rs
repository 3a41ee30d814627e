//! The channels that use HTTP.

use super::error::DeliveryError;
use super::text::{Sender, Text, ordered};
use base64::Engine;
use bytes::Bytes;
use gantry_http_client::{Config, ConnectError, Error, split_login};
use gantry_model::history::{Event, EventStatus, EventType};
use gantry_planner::notification::Message;
use gantry_resources::channel::{Channel, ChannelType};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request};
use http_body_util::BodyExt;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

/// Discord rejects a message of more than 2,000 characters.
const MAX_DISCORD_LEN: usize = 2000;
/// Telegram rejects more than 4,096 characters, ntfy turns more than 4,096 bytes into an attachment, and
/// Slack advises 4,000 characters.
const MAX_LEN: usize = 3900;
/// How much of a server's answer is read, in bytes.
const MAX_ANSWER_LEN: usize = 4096;
const TELEGRAM_URL: &str = "https://api.telegram.org";

/// Encodes a segment of a path, or a value in a query.
pub fn encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Sends a message. It does not follow redirects, which could lead the credentials elsewhere.
pub async fn send(
    message: &Message,
    secret: &str,
    sender: Sender<'_>,
    config: &Config,
) -> Result<(), DeliveryError> {
    let request = request(message, secret, sender)?;
    let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
    let response = gantry_http_client::send(request, config).await.map_err(|error| match error {
        Error::Connect { host, source: ConnectError::NotTls { .. } } => DeliveryError::PlainHttp(host),
        Error::Connect { host, source } => DeliveryError::Connect(host, source),
        Error::Broken { source, .. } => DeliveryError::Broken(host.clone(), source),
        Error::Timeout { seconds, .. } => DeliveryError::Timeout(std::time::Duration::from_secs(seconds)),
        Error::Status { status, message, .. } => {
            DeliveryError::Status { host: host.clone(), status, answer: message }
        }
        Error::Invalid { .. } => DeliveryError::Invalid("HTTP or HTTPS URL"),
    })?;
    let (status, mut body, mut answer) = (response.status(), response.into_body(), Vec::new());
    if status.is_success() {
        return Ok(());
    }
    while answer.len() < MAX_ANSWER_LEN
        && let Some(Ok(frame)) = body.frame().await
    {
        answer.extend(frame.into_data().unwrap_or_default());
    }
    Err(DeliveryError::Status { host, status, answer: String::from_utf8_lossy(&answer).into_owned() })
}

/// Returns the URL of a channel, and the value of its `Authorization` header.
fn destination(Channel { r#type, url, username, .. }: &Channel, secret: &str) -> (String, Option<String>) {
    if *r#type == ChannelType::Telegram {
        let base = if url.is_empty() { TELEGRAM_URL } else { url.trim_end_matches('/') };
        return (format!("{base}/bot{secret}/sendMessage"), None);
    }
    if url.is_empty() {
        return split_login(secret);
    }
    let authorization = match username.as_str() {
        "" => format!("Bearer {secret}"),
        user => format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(format!("{user}:{secret}"))),
    };
    (url.clone(), (!secret.is_empty()).then_some(authorization))
}

fn request(message: &Message, secret: &str, sender: Sender<'_>) -> Result<Request<Bytes>, DeliveryError> {
    let (mut url, authorization) = destination(&message.channel, secret);
    let text = |max_len| Text::new(message, sender, max_len);
    let json = |document: Value| (Method::POST, Some("application/json"), document.to_string());
    let (method, content_type, body) = match message.channel.r#type {
        ChannelType::Slack => json(json!({"text": for_slack(&text(MAX_LEN).body)})),
        ChannelType::Discord => {
            json(json!({"content": text(MAX_DISCORD_LEN).body, "allowed_mentions": {"parse": []}}))
        }
        ChannelType::Telegram => json(json!({
            "chat_id": message.channel.to.concat(),
            "text": text(MAX_LEN).body,
            "link_preview_options": {"is_disabled": true},
        })),
        ChannelType::Ntfy => {
            // A header could not carry a title that is not ASCII.
            let Text { title, body, link, is_critical } = text(MAX_LEN);
            let (separator, priority) =
                (if url.contains('?') { '&' } else { '?' }, if is_critical { "high" } else { "default" });
            url += &format!("{separator}title={}&priority={priority}", encode(&title));
            url.extend(link.map(|link| format!("&click={}", encode(&link))));
            (Method::POST, Some("text/plain; charset=utf-8"), body)
        }
        ChannelType::Heartbeat => (Method::GET, None, String::new()),
        ChannelType::Webhook | ChannelType::Email => {
            json(for_alertmanager(message, sender, &text(MAX_LEN).body))
        }
    };
    let mut request = Request::builder().method(method).uri(url);
    for (name, value) in [(CONTENT_TYPE, content_type), (AUTHORIZATION, authorization.as_deref())] {
        request = value.into_iter().fold(request, |request, value| request.header(&name, value));
    }
    request.body(body.into()).map_err(|_| DeliveryError::Invalid("URL or token"))
}

/// Escapes what Slack would take for links and mentions. A container's output must not notify a whole team.
fn for_slack(text: &str) -> String {
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    // Mattermost and Rocket.Chat find these in plain text.
    let mentions = ["channel", "here", "all"].into_iter();
    mentions.fold(escaped, |text, name| text.replace(&format!("@{name}"), &format!("@\u{200b}{name}")))
}

/// Returns the body of Alertmanager's webhook, version 4, and also `text`.
fn for_alertmanager(message: &Message, sender: Sender<'_>, text: &str) -> Value {
    let status = |is_firing| if is_firing { "firing" } else { "resolved" };
    let alert = |event: &&Event| {
        let name = match (event.r#type, event.status) {
            (EventType::Alert, _) => &event.rule,
            (_, EventStatus::Succeeded) => "DeploymentSucceeded",
            (_, EventStatus::Canceled) => "DeploymentCanceled",
            _ => "DeploymentFailed",
        };
        let labels = [
            ("alertname", name),
            ("severity", event.severity.map_or("info", |it| it.as_str())),
            ("about", &event.about),
            ("node", &event.node),
            ("team", &event.team),
            ("application", &event.application),
        ];
        let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
        let annotations = [("summary", event.message.as_str()), ("description", &event.advice)];
        json!({
            "status": status(event.status == EventStatus::Firing),
            "labels": Value::from_iter(labels),
            "annotations": Value::from_iter(annotations.into_iter().filter(|(_, text)| !text.is_empty())),
            "startsAt": event.time.to_string(),
            "endsAt": event.ended_at.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |it| it.to_string()),
            "generatorURL": sender.link(Some(event)).unwrap_or_default(),
            "fingerprint": format!("{name}/{}/{}", event.about, event.node).trim_end_matches('/'),
        })
    };
    let events = ordered(message);
    let alerts = Vec::from_iter(events.iter().map(alert));
    // Receivers build their titles from these.
    let common = |field: &str| {
        let first = alerts.first().and_then(|alert| alert[field].as_object()).into_iter().flatten();
        let shared = first.filter(|(key, value)| alerts.iter().all(|alert| alert[field][key] == **value));
        Value::from_iter(shared.map(|(key, value)| (key.clone(), value.clone())))
    };
    json!({
        "version": "4",
        "groupKey": format!("gantry/{}", message.metadata.name),
        "truncatedAlerts": message.dropped,
        "status": status(events.iter().any(|event| event.status == EventStatus::Firing)),
        "receiver": message.metadata.name,
        "groupLabels": {},
        "commonLabels": common("labels"),
        "commonAnnotations": common("annotations"),
        "externalURL": sender.dashboard_url.unwrap_or_default(),
        "alerts": alerts,
        "text": text,
    })
}

#[cfg(test)]
mod tests {
    use super::super::text::tests::{SENDER, alert, message};
    use super::*;

    /// Returns the URL, the `Authorization` header and the body.
    fn sent(spec: &Value, secret: &str) -> (String, Option<String>, Value) {
        let event = Event { message: "<!channel> @here".to_owned(), ..alert("DiskFull", "node2", "") };
        let request = request(&message(spec, vec![event]), secret, SENDER).unwrap();
        let authorization = request.headers().get(AUTHORIZATION).map(|it| it.to_str().unwrap().to_owned());
        (request.uri().to_string(), authorization, serde_json::from_slice(request.body()).unwrap_or_default())
    }

    #[test]
    fn the_text_of_an_alert_cannot_mention_anyone() {
        let (url, _, slack) = sent(&json!({"Type": "slack", "Secret": "s"}), "https://example.org/hook");
        assert_eq!(url, "https://example.org/hook");
        assert!(slack["text"].as_str().unwrap().contains("&lt;!channel&gt; @\u{200b}here"), "{slack}");
        let discord = sent(&json!({"Type": "discord", "Secret": "s"}), "https://example.org/hook").2;
        assert_eq!(discord["allowed_mentions"], json!({"parse": []}));
    }

    #[test]
    fn the_secret_is_a_url_a_token_or_a_password() {
        let (url, _, body) = sent(&json!({"Type": "telegram", "Secret": "s", "To": ["-100"]}), "12:abc");
        assert_eq!(
            (url.as_str(), &body["chat_id"]),
            ("https://api.telegram.org/bot12:abc/sendMessage", &json!("-100"))
        );
        let authorization = |spec: Value, secret| sent(&spec, secret).1;
        assert_eq!(authorization(json!({"URL": "https://example.org"}), ""), None);
        assert_eq!(
            authorization(json!({"URL": "https://example.org", "Secret": "s"}), "p").unwrap(),
            "Bearer p"
        );
        let basic = Some("Basic dTpw".to_owned());
        assert_eq!(
            authorization(json!({"URL": "https://example.org", "Secret": "s", "Username": "u"}), "p"),
            basic
        );
        assert_eq!(authorization(json!({"Secret": "s"}), "https://u:p@example.org"), basic);
    }
}
