//! The driver `splunk`: events in JSON for Splunk's HTTP Event Collector, one request for each batch.

use crate::driver::{Driver, Metadata};
use crate::error::{Result, invalid};
use crate::line::{Batch, Format, Line, unique_id};
use crate::link::{Address, Host, Tls};
use crate::options::Options;
use crate::origin::host_name;
use crate::route::{RESPONSE_TIMEOUT, Route, within};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{AUTHORIZATION, CONTENT_ENCODING, HOST};
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::json;
use std::io::{self, Write};
use tokio_util::task::AbortOnDropHandle;

const PATH: &str = "/services/collector/event/1.0";
const SCHEME: &str = "Splunk ";
/// The most bytes of an answer that are read, and the most characters of it in an error.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_ERROR_CHARS: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// The event is an object, with the line as a string.
    Inline,
    /// The same, but a line that is JSON stands there as it is.
    Json,
    /// The event is a string: tag, attributes, line.
    Raw,
}

pub(crate) fn driver(options: &mut Options<'_>, about: &Metadata<'_>) -> Result<Driver> {
    let needs_receiver = options.switch("splunk-verify-connection")?;
    let collector = collector(options)?;
    let styles = [("inline", Style::Inline), ("json", Style::Json), ("raw", Style::Raw)];
    let style = options.word("splunk-format", &styles)?.unwrap_or(Style::Inline);
    let mut head = format!(r#"{{"host":{},"#, json!(host_name()));
    for key in ["source", "sourcetype", "index"] {
        head.extend(
            options.text(&format!("splunk-{key}")).map(|value| format!(r#""{key}":{},"#, json!(value))),
        );
    }
    // Only here an empty tag means none.
    let is_untagged = about.origin.options.get("tag").is_some_and(String::is_empty);
    let tag = Some(&about.tag).filter(|tag| !is_untagged && !tag.is_empty());
    let mut about_line = String::new();
    if style == Style::Raw {
        about_line.extend(tag.map(|tag| format!("{tag} ")));
        about_line.extend(about.attributes.iter().map(|(key, value)| format!("{key}={value} ")));
    } else {
        about_line.extend(tag.map(|tag| format!(r#","tag":{}"#, json!(tag))));
        about_line.extend(
            (!about.attributes.is_empty()).then(|| format!(r#","attrs":{}"#, json!(about.attributes))),
        );
    }
    let format = Box::new(Events { style, head, about_line });
    Ok(Driver { format, route: Route::Collector(collector), needs_receiver })
}

fn collector(options: &mut Options<'_>) -> Result<Collector> {
    let tls = Tls {
        authority: options.path("splunk-capath"),
        name: options.text("splunk-caname").map(str::to_owned),
        takes_any: options.switch("splunk-insecureskipverify")?.unwrap_or(false),
        ..Tls::default()
    };
    let found = match options.required("splunk-url")?.split_once("://") {
        Some(("http", rest)) => Host::parse(rest, Some(80)).map(|host| (rest, Address::Tcp(host))),
        Some(("https", rest)) => Host::parse(rest, Some(443)).map(|host| (rest, Address::Tls(host, tls))),
        _ => None,
    };
    // The values are not shown: both may hold a secret.
    let (host, address) =
        found.ok_or_else(|| invalid("splunk-url", "expected http[s]://host[:port] without a path"))?;
    let token = options.required("splunk-token")?.to_owned();
    HeaderValue::from_str(&token).map_err(|_| invalid("splunk-token", "it has a control character"))?;
    let level = options.level("splunk-gzip-level")?.unwrap_or_default();
    Ok(Collector {
        address,
        host: host.trim_end_matches('/').to_owned(),
        token,
        gzip: options.switch("splunk-gzip")?.unwrap_or(false).then_some(level),
        has_channel: options.switch("splunk-index-acknowledgment")?.unwrap_or(false),
    })
}

struct Events {
    style: Style,
    /// The beginning of each message.
    head: String,
    /// Tag and attributes, as the style has them.
    about_line: String,
}

impl Format for Events {
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch) {
        // The collector refuses a whole batch for one blank event.
        if self.style == Style::Raw && String::from_utf8_lossy(line.text).trim().is_empty() {
            return;
        }
        let time =
            format!(r#""time":"{}.{:06}","event":"#, line.time.as_second(), line.time.subsec_microsecond());
        batch.put(&[self.head.as_bytes(), time.as_bytes()]);
        if self.style == Style::Raw {
            batch.put_json(&[self.about_line.as_bytes(), line.text].concat());
        } else {
            batch.put(&[br#"{"line":"#]);
            if self.style == Style::Json && serde_json::from_slice::<serde_json::Value>(line.text).is_ok() {
                batch.put(&[line.text]);
            } else {
                batch.put_json(line.text);
            }
            batch.put(&[
                br#","source":""#,
                line.stream.name().as_bytes(),
                b"\"",
                self.about_line.as_bytes(),
                b"}",
            ]);
        }
        batch.put(&[b"}"]);
        batch.end();
    }
}

/// A collector, and how to talk to it.
#[derive(Clone)]
pub(crate) struct Collector {
    pub address: Address,
    host: String,
    token: String,
    gzip: Option<Compression>,
    /// A collector that confirms indexing wants the name of a channel.
    has_channel: bool,
}

impl Collector {
    pub async fn connect(&self) -> io::Result<Client> {
        let stream = TokioIo::new(self.address.stream().await?.0);
        let (requests, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        Ok(Client { collector: self.clone(), requests, _connection })
    }

    /// Asks whether it is a collector, on a connection of its own.
    pub async fn verify(&self) -> io::Result<()> {
        let mut client = self.connect().await?;
        let answer = client.ask(Request::builder().method(Method::OPTIONS), Vec::new()).await?;
        client.accepted(&answer)
    }
}

/// What a collector has said to a request.
struct CollectorResponse {
    status: StatusCode,
    text: Bytes,
}

impl CollectorResponse {
    /// The place of an event among so many that is refused for its own content. A wrong token or index may be mended.
    fn bad_event(&self, count: usize) -> Option<usize> {
        if self.status == StatusCode::PAYLOAD_TOO_LARGE {
            return (count == 1).then_some(0);
        }
        let said: serde_json::Value = serde_json::from_slice(&self.text).ok()?;
        // Invalid data, no event, a blank event, wrong fields ("Troubleshoot HTTP Event Collector" in Splunk's manual).
        let is_bad =
            self.status == StatusCode::BAD_REQUEST && matches!(said["code"].as_u64()?, 6 | 12 | 13 | 15);
        usize::try_from(said["invalid-event-number"].as_u64()?).ok().filter(|place| is_bad && *place < count)
    }
}

/// A connection to a collector.
pub(crate) struct Client {
    collector: Collector,
    requests: SendRequest<Full<Bytes>>,
    _connection: AbortOnDropHandle<hyper::Result<()>>,
}

impl Client {
    /// Sends events. Returns how many of them the collector will never take, which must not hold up the others.
    pub async fn send(&mut self, batch: &Batch) -> io::Result<u64> {
        let events: Vec<&[u8]> = batch.messages().collect();
        let (mut rest, mut most, mut refused) = (events.as_slice(), events.len(), 0);
        while !rest.is_empty() {
            let part = &rest[..rest.len().min(most)];
            let answer = within(RESPONSE_TIMEOUT, self.post(part.concat())).await?;
            match answer.bad_event(part.len()) {
                // It has kept the events before that one.
                Some(bad) => (rest, refused) = (&rest[bad + 1..], refused + 1),
                None if answer.status == StatusCode::PAYLOAD_TOO_LARGE => most = part.len() / 2,
                None => rest = self.accepted(&answer).map(|()| &rest[part.len()..])?,
            }
            // A server may close the connection after a refusal.
            if answer.status != StatusCode::OK {
                *self = within(RESPONSE_TIMEOUT, self.collector.connect()).await?;
            }
        }
        Ok(refused)
    }

    async fn post(&mut self, events: Vec<u8>) -> io::Result<CollectorResponse> {
        let mut request = Request::builder().method(Method::POST);
        request = request.header(AUTHORIZATION, format!("{SCHEME}{}", self.collector.token));
        if self.collector.has_channel {
            let id = unique_id();
            let uuid =
                format!("{}-{}-4{}-8{}-{}", &id[..8], &id[8..12], &id[12..15], &id[15..18], &id[18..30]);
            request = request.header("X-Splunk-Request-Channel", uuid);
        }
        let Some(level) = self.collector.gzip else { return self.ask(request, events).await };
        let mut packer = GzEncoder::new(Vec::new(), level);
        packer.write_all(&events)?;
        self.ask(request.header(CONTENT_ENCODING, "gzip"), packer.finish()?).await
    }

    async fn ask(&mut self, request: http::request::Builder, body: Vec<u8>) -> io::Result<CollectorResponse> {
        let request = request.uri(PATH).header(HOST, &self.collector.host).body(Full::from(body));
        self.requests.ready().await.map_err(io::Error::other)?;
        let answer =
            self.requests.send_request(request.map_err(io::Error::other)?).await.map_err(io::Error::other)?;
        let status = answer.status();
        let text =
            Limited::new(answer.into_body(), MAX_RESPONSE_BYTES).collect().await.map(|text| text.to_bytes());
        Ok(CollectorResponse { status, text: text.unwrap_or_default() })
    }

    fn accepted(&self, CollectorResponse { status, text }: &CollectorResponse) -> io::Result<()> {
        if *status == StatusCode::OK {
            return Ok(());
        }
        // An answer may repeat the request.
        let text = String::from_utf8_lossy(text).replace(&self.collector.token, "(token)");
        let shown: String = text.chars().filter(|one| !one.is_control()).take(MAX_ERROR_CHARS).collect();
        Err(io::Error::other(format!("it answered {status}: {shown}")))
    }
}
