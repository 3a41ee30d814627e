//! A client for Splunk's HTTP Event Collector.

use super::{RESPONSE_TIMEOUT, within};
use crate::line::{Batch, unique_id};
use crate::link::Address;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{AUTHORIZATION, CONTENT_ENCODING, HOST};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use std::io::{self, Write};
use tokio_util::task::AbortOnDropHandle;

const PATH: &str = "/services/collector/event/1.0";
const SCHEME: &str = "Splunk ";
/// Maximum size of a response body.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_ERROR_CHARS: usize = 200;

/// Connection settings for an HTTP Event Collector.
#[derive(Clone)]
pub(crate) struct Collector {
    pub address: Address,
    pub host: String,
    pub token: String,
    pub gzip: Option<Compression>,
    /// Whether to send a channel ID, which indexer acknowledgment requires.
    pub has_channel: bool,
}

impl Collector {
    pub async fn connect(&self) -> io::Result<Client> {
        let stream = TokioIo::new(self.address.stream().await?.0);
        let (requests, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        Ok(Client { collector: self.clone(), requests, _connection })
    }

    /// Verifies the endpoint with an OPTIONS request on a separate connection.
    pub async fn verify(&self) -> io::Result<()> {
        let mut client = self.connect().await?;
        let answer = client.ask(Request::builder().method(Method::OPTIONS), Vec::new()).await?;
        client.accepted(&answer)
    }
}

struct CollectorResponse {
    status: StatusCode,
    text: Bytes,
}

impl CollectorResponse {
    /// If Splunk rejected an event as invalid, returns the position of that event in the request. `count` is
    /// the number of events in the request. A configuration error, such as a bad token or Splunk index,
    /// returns `None` because the events can be resent after the configuration is fixed.
    fn bad_event(&self, count: usize) -> Option<usize> {
        if self.status == StatusCode::PAYLOAD_TOO_LARGE {
            return (count == 1).then_some(0);
        }
        let said: serde_json::Value = serde_json::from_slice(&self.text).ok()?;
        // Codes for invalid data, missing event, blank event and invalid fields (see Splunk's "Troubleshoot
        // HTTP Event Collector").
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
    /// Sends a batch and returns the number of skipped events. If Splunk permanently rejects an event, the
    /// event is skipped so that later events can still be delivered.
    pub async fn send(&mut self, batch: &Batch) -> io::Result<u64> {
        let events: Vec<&[u8]> = batch.messages().collect();
        let (mut rest, mut most, mut refused) = (events.as_slice(), events.len(), 0);
        while !rest.is_empty() {
            let part = &rest[..rest.len().min(most)];
            let answer = within(RESPONSE_TIMEOUT, self.post(part.concat())).await?;
            match answer.bad_event(part.len()) {
                // The collector accepted the events before the invalid one.
                Some(bad) => (rest, refused) = (&rest[bad + 1..], refused + 1),
                None if answer.status == StatusCode::PAYLOAD_TOO_LARGE => most = part.len() / 2,
                None => rest = self.accepted(&answer).map(|()| &rest[part.len()..])?,
            }
            // The server may close the connection after an error response.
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
        // Redact the token in case the response echoes the request.
        let text = String::from_utf8_lossy(text).replace(&self.collector.token, "(token)");
        let shown: String = text.chars().filter(|one| !one.is_control()).take(MAX_ERROR_CHARS).collect();
        Err(io::Error::other(format!("the collector returned {status}: {shown}")))
    }
}
