//! Trace spans and context propagation.
//!
//! Each Tokio task has its own current span. Use [`carried`] to pass the span to another Tokio task. Between
//! processes, the span is passed as a `traceparent` value. For example, an API client passes its span to the
//! daemon, and a manager passes its span to the node that runs a service.

use crate::{RECORDS, Record};
use gantry_model::digest::Digest;
use http::{Request, Response};
use jiff::Timestamp;
use std::fmt::{self, Display};

tokio::task_local! {
    /// The current task's active span.
    static CURRENT: SpanContext;
}

/// Span attributes, as key-value pairs.
pub type Fields<'a> = &'a [(&'static str, &'a str)];

/// The trace ID and span ID that identify a span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpanContext {
    /// The trace ID, as 32 hex digits.
    pub trace: String,
    /// The span ID, as 16 hex digits. If empty, a span started from this context becomes a root span of the
    /// trace.
    pub span: String,
}

impl SpanContext {
    /// Returns the context of the current task's active span, if any.
    pub fn current() -> Option<SpanContext> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// Parses a `traceparent` value, `00-TRACE-SPAN-FLAGS` (W3C Trace Context, section 3.2).
    pub fn read(text: &str) -> Option<SpanContext> {
        let mut parts = text.split('-').skip(1);
        let (trace, span) = (parts.next()?, parts.next()?);
        let is_id = |text: &str, length| {
            text.len() == length
                && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
                && text.bytes().any(|byte| byte != b'0')
        };
        let place = || SpanContext { trace: trace.to_owned(), span: span.to_owned() };
        (is_id(trace, 32) && is_id(span, 16)).then(place)
    }

    /// Creates a context whose trace ID is derived from an object's ID. The same object ID always yields the
    /// same trace ID. Separate parts of the code can therefore add spans to the object's trace without
    /// exchanging a context.
    pub fn about(id: &str) -> SpanContext {
        let mut trace = Digest::from_content(id.as_bytes()).hex();
        trace.truncate(32);
        SpanContext { trace, span: String::new() }
    }

    fn below(parent: Option<&SpanContext>) -> SpanContext {
        let trace = parent.map_or_else(random::<16>, |parent| parent.trace.clone());
        SpanContext { trace, span: random::<8>() }
    }
}

impl Display for SpanContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{}-{}-01", self.trace, self.span)
    }
}

/// Returns the `traceparent` value for the active span. Returns an empty string if no span is active, for
/// example because tracing is disabled.
pub fn current() -> String {
    SpanContext::current().map(|place| place.to_string()).unwrap_or_default()
}

/// The exported data of a span.
#[derive(Debug)]
pub(crate) struct Span {
    pub context: SpanContext,
    /// The parent span's ID, or empty for a root span.
    pub parent: String,
    pub name: String,
    pub kind: Kind,
    pub fields: Vec<(&'static str, String)>,
    /// The error message if the operation failed, or `None` if it succeeded. The message may be empty.
    pub failure: Option<String>,
    pub begun: Timestamp,
    pub ended: Timestamp,
}

impl Span {
    fn new(parent: Option<SpanContext>, kind: Kind, name: &str, fields: Fields<'_>) -> Span {
        let now = Timestamp::now();
        Span {
            context: SpanContext::below(parent.as_ref()),
            parent: parent.map(|parent| parent.span).unwrap_or_default(),
            name: name.to_owned(),
            kind,
            fields: fields.iter().map(|(key, value)| (*key, (*value).to_owned())).collect(),
            failure: None,
            begun: now,
            ended: now,
        }
    }
}

/// A span in progress. If the span is dropped before `end` is called, it is exported as canceled.
struct ActiveSpan(Option<Span>);

impl ActiveSpan {
    fn end(mut self, failure: Option<String>, fields: Fields<'_>) {
        if let Some(mut span) = self.0.take() {
            span.fields.extend(fields.iter().map(|(key, value)| (*key, (*value).to_owned())));
            export(Span { failure, ended: Timestamp::now(), ..span });
        }
    }
}

impl Drop for ActiveSpan {
    fn drop(&mut self) {
        if let Some(span) = self.0.take() {
            export(Span { failure: Some("canceled".to_owned()), ended: Timestamp::now(), ..span });
        }
    }
}

fn export(span: Span) {
    if let Some(queue) = RECORDS.get() {
        queue.add(Record::Span(span));
    }
}

/// Runs `work` in a child of the current span. If `work` fails, its error message is not exported, because it
/// may contain a command line or container output.
///
/// # Errors
///
/// Returns the error from `work` unchanged.
pub async fn step<T, E>(
    name: &str,
    fields: Fields<'_>,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    within(SpanContext::current(), name, fields, |_| String::new(), work).await
}

/// Runs an image pull in a child of the current span, recording the error message on failure.
///
/// # Errors
///
/// Returns the error from `work` unchanged.
pub async fn pull<T, E: std::error::Error>(
    image: &str,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let fields = [("container.image.name", image)];
    within(SpanContext::current(), "pull image", &fields, |error| gantry_model::error::chain(error), work)
        .await
}

/// Runs `work` in a child span of `parent`. `reason` converts an error to a message that is safe to export.
///
/// # Errors
///
/// Returns the error from `work` unchanged.
pub async fn within<T, E>(
    parent: Option<SpanContext>,
    name: &str,
    fields: Fields<'_>,
    reason: impl FnOnce(&E) -> String,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    if RECORDS.get().is_none() {
        return work.await;
    }
    let span = Span::new(parent, Kind::Internal, name, fields);
    let place = span.context.clone();
    let open = ActiveSpan(Some(span));
    let outcome = CURRENT.scope(place, work).await;
    open.end(outcome.as_ref().err().map(reason), &[]);
    outcome
}

/// Records a span for completed work, with explicit start and end times.
pub fn past(
    parent: Option<SpanContext>,
    name: &str,
    fields: Fields<'_>,
    (begun, ended): (Timestamp, Timestamp),
    failure: Option<String>,
) {
    export(Span { begun, ended, failure, ..Span::new(parent, Kind::Internal, name, fields) });
}

/// Attaches the caller's current span to the future `work`. The span remains current inside `work` even if
/// another Tokio task runs the future.
pub fn carried<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let place = SpanContext::current();
    async move {
        match place {
            Some(place) => CURRENT.scope(place, work).await,
            None => work.await,
        }
    }
}

/// Wraps an HTTP request handler in a server span. `route` is the path template. If the request has a
/// `traceparent` header, the span joins the client's trace.
pub async fn server<A, B, F>(
    route: &str,
    request: Request<A>,
    serve: impl FnOnce(Request<A>) -> F,
) -> Response<B>
where
    F: Future<Output = Response<B>>,
{
    let method = request.method().as_str();
    let parent =
        request.headers().get("traceparent").and_then(|value| SpanContext::read(value.to_str().ok()?));
    let fields = [("http.request.method", method), ("http.route", route)];
    let span = Span::new(parent, Kind::Server, &format!("{method} {route}"), &fields);
    let context = span.context.clone();
    let open = ActiveSpan(Some(span));
    let response = CURRENT.scope(context, serve(request)).await;
    let status = response.status();
    open.end(status.is_server_error().then(String::new), &[("http.response.status_code", status.as_str())]);
    response
}

/// The span kind, numbered as in OTLP.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// Work within Gantry.
    Internal = 1,
    /// The handling of a client request.
    Server = 2,
}

/// Returns a random `N`-byte ID in hex.
pub fn random<const N: usize>() -> String {
    let mut id = [0; N];
    // A failure only causes duplicate IDs, which is tolerable for tracing.
    let _ = getrandom::fill(&mut id);
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_may_belong_to_a_trace() {
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        let text = format!("00-{trace}-{span}-01");
        let place = SpanContext::read(&text).expect("a place");
        assert_eq!((place.trace.as_str(), place.span.as_str(), place.to_string()), (trace, span, text));
        for bad in ["", "00", "00-x-y-01", &format!("00-{}-{span}-01", "0".repeat(32))] {
            assert_eq!(SpanContext::read(bad), None, "{bad}");
        }
    }

    #[tokio::test]
    async fn work_knows_its_span_in_another_task_too() {
        let place = SpanContext::about("a task");
        let inner = CURRENT.scope(place.clone(), async {
            let (with, without) =
                (tokio::spawn(carried(async { SpanContext::current() })), async { SpanContext::current() });
            (with.await.expect("no panic"), tokio::spawn(without).await.expect("no panic"))
        });
        assert_eq!(inner.await, (Some(place), None));
    }
}
