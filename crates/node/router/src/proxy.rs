//! Proxies a request: matches a route, selects a task, and streams the request and response.
//!
//! A request is only retried if it never reached a container, or if it has a safe method and no body.
//!
//! Each request's future is moved several times, so rarely used branches are boxed to keep it small.

use crate::backend::{InFlightGuard, Scheme, Service, Task, WaitingGuard};
use crate::backend_tls::TlsError;
use crate::client::Client;
use crate::expect::{self, Expectation};
use crate::forwarded::Forwarded;
use crate::headers::header_value;
use crate::headers::{self, Origin};
use crate::http2::{BoxError, Http2Body, IncomingBody, InterimSender, send_body};
use crate::limits::WRITE_TIMEOUT;
use crate::local_response::LocalResponse;
use crate::log::Line;
use crate::middleware::{Middleware, RequestContext, User, host_of, set_path};
use crate::path;
use crate::pool::{Connection, Requirements, Sender};
use crate::protocol::EntryPoint;
use crate::request_body::{Content, RequestBody};
use crate::response_body::{Lease, ResponseBody, Upload};
use crate::rule::MatchInput;
use crate::table::{RouteEntry, Table, WeightedService};
use crate::worker::Worker;
use bytes::Bytes;
use gantry_model::backoff::Backoff;
use gantry_model::id::TaskId;
use gantry_model::ingress_config::HttpsRedirect;
use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, HOST, HeaderValue, ORIGIN, SET_COOKIE, TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use http_body_util::{Either, LengthLimitError, Limited};
use hyper::body::Body;
use hyper::client::conn::TrySendError;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::borrow::Cow;
use std::convert::Infallible;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Default time that a request waits for a task while its service is starting or being replaced.
const TASK_WAIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Initial and maximum backoff when no task accepts a connection. Both are short, because a new process
/// usually starts listening quickly.
const BACKOFF: Backoff = Backoff::from_millis(5, 100);
/// Maximum number of retries when a connection closes before the request is sent.
const MAX_UNSENT_RETRIES: u32 = 8;
/// Path prefix for ACME HTTP-01 challenges (RFC 8555, section 8.3).
const ACME_CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// The reason no backend response was received.
enum Failure {
    /// No task was available. If the service has tasks but none accepted a connection, the value is the port
    /// that the proxy tried.
    NoTask(Option<u16>),
    /// The connection failed after the request was sent.
    Broken(BoxError),
    /// No task completed the TLS handshake.
    Tls(TlsError),
}

/// Handles one client request. The backend's interim responses go to `interim`, if there is one.
pub async fn answer(
    worker: Rc<Worker>,
    origin: Rc<Origin>,
    request: Request<IncomingBody>,
    interim: Option<InterimSender>,
) -> Result<Response<ResponseBody>, Infallible> {
    let (begun, peer, table) = (Instant::now(), origin.client, worker.shared.table());
    let (mut head, body) = request.into_parts();
    headers::join_cookies(&mut head.headers);
    let forwarded = Forwarded::read(peer, &head.headers, |ip| table.defaults.trusts(peer.entry_point, ip));
    let client = forwarded.as_ref().map_or(peer, |forwarded| forwarded.client);
    let mut line = worker.shared.log.line(client, &head).map(Box::new);
    let is_head = head.method == Method::HEAD;
    let passage =
        ProxyRequest { worker, table, client, listener: peer.entry_point, forwarded, interim, begun };
    let passed = passage.pass(&origin, head, body, &mut line).await;
    let mut response = passed.unwrap_or_else(|answer| {
        let (mut head, mut text) = answer.into_response().into_parts();
        // hyper omits the body for HTTP/1.1, but `h2` sends it.
        if is_head {
            head.headers.insert(CONTENT_LENGTH, std::mem::take(&mut text).len().into());
        }
        Response::from_parts(head, ResponseBody::text(text))
    });
    if let Some(line) = &mut line {
        line.status = response.status().as_u16();
    }
    response.body_mut().line = line;
    Ok(response)
}

/// The state of a request being proxied.
struct ProxyRequest {
    worker: Rc<Worker>,
    table: Arc<Table>,
    /// The client, which may be behind a trusted proxy.
    client: Client,
    /// The entry point that accepted the connection.
    listener: EntryPoint,
    forwarded: Option<Box<Forwarded>>,
    interim: Option<InterimSender>,
    begun: Instant,
}

impl ProxyRequest {
    async fn pass(
        &self,
        from: &Origin,
        mut head: Parts,
        body: IncomingBody,
        line: &mut Option<Box<Line>>,
    ) -> Result<Response<ResponseBody>, LocalResponse> {
        let host = checked(&mut head)?;
        let table = &self.table;
        if let Some(token) = head.uri.path().strip_prefix(ACME_CHALLENGE_PATH)
            && let Some(answer) = table.challenges.iter().find(|challenge| challenge.token == token)
        {
            return Err(LocalResponse::new(StatusCode::OK, &answer.answer));
        }
        let redirect = table.defaults.https_redirect;
        if redirect != HttpsRedirect::Off && self.client.entry_point == EntryPoint::Plain {
            return Err(redirect_to_https(&head, &host, redirect == HttpsRedirect::Permanent));
        }
        if table.defaults.dashboard.has(&host) {
            return Err(match self.client.entry_point {
                EntryPoint::Plain => redirect_to_https(&head, &host, false),
                // A browser may reuse a connection with a wildcard certificate. This status makes it open
                // another one (RFC 9113, section 9.1.2).
                _ => LocalResponse::new(
                    StatusCode::MISDIRECTED_REQUEST,
                    &format!("the dashboard needs its own TLS connection, with the server name {host}"),
                ),
            });
        }
        // A wildcard or catch-all route would match a former hostname too.
        if table.defaults.dashboard.owns(&host) {
            return Err(LocalResponse::new(
                StatusCode::GONE,
                &format!("the dashboard is no longer at {host}"),
            ));
        }
        let wanted = self.find(table, &head, &host)?;
        if let Some(reason) = wanted.closed() {
            tracing::debug!(host, reason, "rejected a request for a disabled route");
            let text = "this route is disabled because its service has invalid labels. For details, run `gantry service hosts`";
            return Err(LocalResponse::new(StatusCode::SERVICE_UNAVAILABLE, text));
        }
        let is_secure = self.client.entry_point == EntryPoint::Secure;
        if wanted.prefers_tls() && !is_secure && self.worker.shared.certificates.covers(&host) {
            return Err(redirect_to_https(&head, &host, true));
        }
        let seat =
            wanted.shares.iter().find_map(|share| cookie(&head.headers, share.target.sticky.as_deref()?));
        let share = wanted.share(seat.as_deref(), self.worker.draw());
        let share = share.ok_or_else(|| {
            LocalResponse::new(StatusCode::SERVICE_UNAVAILABLE, "no service is available for this request")
        })?;
        let seat = share.service.preview(&head.headers).or(seat);
        if let Some(line) = line {
            line.service.clone_from(&share.service.name);
        }
        let at_once =
            usize::try_from(share.service.counts.at_once.load(Ordering::Relaxed)).unwrap_or(usize::MAX);
        let (client, services) = (self.client.address.ip(), &table.services);
        let context = RequestContext { client, host: &host, is_secure, at_once: at_once + 1, services };
        let others = wanted.shares.iter().filter(|other| !std::ptr::eq(*other, share));
        let guards = others.flat_map(|other| &other.middlewares).filter(|step| step.is_guard());
        let may_pause = head.version == Version::HTTP_2;
        let expects_continue = !body.is_end_stream() && expect::is_requested(&head.headers);
        // A route overrides the defaults.
        let compress = self.middlewares(share).rev().find_map(|step| match &**step {
            Middleware::Compress(compress) => Some((compress, compress.negotiate(&head))),
            _ => None,
        });
        // Do this before running middleware, so that clients cannot strip the headers it sets.
        let upgrade = headers::forward(&mut head, from);
        if let Some(forwarded) = &self.forwarded {
            forwarded.apply(&mut head);
        }
        for step in self.defaults().iter().chain(guards).chain(&share.middlewares) {
            Box::pin(step.before(&mut head, context, &self.worker.shared.limits)).await?;
        }
        if let Some(line) = line
            && let Some(User(user)) = head.extensions.remove()
        {
            line.user = user;
        }
        let origin = self.middlewares(share).next().and_then(|_| head.headers.get(ORIGIN).cloned());
        let mut body = self.body(body, share, may_pause);
        body.expects_continue = expects_continue;
        let mut response = self.ask(Request::from_parts(head, body), &host, share, seat, upgrade).await?;
        for step in self.middlewares(share).rev() {
            step.after(response.headers_mut(), origin.as_ref());
        }
        if let Some((compress, encoding)) = compress {
            response.body_mut().encoder = compress.apply(encoding, response.status(), response.headers_mut());
        }
        Ok(response)
    }

    fn defaults(&self) -> &[Arc<Middleware>] {
        self.table.defaults.middlewares(self.listener, self.client)
    }

    fn middlewares<'a>(
        &'a self,
        share: &'a WeightedService,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Middleware>> {
        self.defaults().iter().chain(&share.middlewares)
    }

    fn lookup<'t>(&self, table: &'t Table, asked: &MatchInput<'_>) -> Option<&'t RouteEntry> {
        if self.listener == self.client.entry_point {
            table.find(asked, self.listener)
        } else {
            table.find_offloaded(asked)
        }
    }

    fn find<'t>(&self, table: &'t Table, head: &Parts, host: &str) -> Result<&'t RouteEntry, LocalResponse> {
        let asked = MatchInput {
            host,
            path: &path::plain(head.uri.path()),
            query: head.uri.query(),
            method: &head.method,
            headers: &head.headers,
            client: self.client.address.ip(),
        };
        let route = self.lookup(table, &asked).ok_or_else(|| {
            LocalResponse::new(StatusCode::NOT_FOUND, &format!("no route matches this request for {host}"))
        })?;
        if let Some(path) = path::lenient(asked.path)
            && let Some(other) = self.lookup(table, &MatchInput { path: &path, ..asked })
            && !std::ptr::eq(route, other)
            && is_restricted(other)
        {
            return Err(LocalResponse::new(StatusCode::BAD_REQUEST, "the request path is ambiguous"));
        }
        Ok(route)
    }

    fn body(&self, body: IncomingBody, share: &WeightedService, may_pause: bool) -> RequestBody {
        let limits = self.middlewares(share).filter_map(|step| match &**step {
            Middleware::MaxBody(most) => usize::try_from(*most).ok(),
            _ => None,
        });
        let content = match limits.min() {
            _ if body.is_end_stream() => Content::Empty,
            Some(most) => Content::Limited(Limited::new(body, most)),
            None => Content::Whole(body),
        };
        RequestBody::new(content, may_pause)
    }

    /// Forwards the request, records metrics and prepares the response for the client.
    async fn ask(
        &self,
        request: Request<RequestBody>,
        host: &str,
        share: &WeightedService,
        seat: Option<String>,
        upgrade: Option<OnUpgrade>,
    ) -> Result<Response<ResponseBody>, LocalResponse> {
        let counts = &share.service.counts;
        let asked = self.ask_tasks(request, host, share, seat.as_deref()).await;
        let micros = u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX);
        let (mut response, new_seat, lease) = asked.map_err(|failure| {
            // An oversized body is a client error (413).
            let is_client_error = matches!(&failure, Failure::Broken(error) if is_too_large(&**error));
            let digit = if is_client_error { 3 } else { 4 };
            counts.answers[digit].fetch_add(1, Ordering::Relaxed);
            share.counts.add(digit, micros);
            match failure {
                Failure::NoTask(port) => {
                    let name = &share.service.name;
                    let is_locked = self.worker.shared.table().is_locked;
                    let text = crate::wait::failure_message(name, port, self.begun.elapsed(), is_locked);
                    tracing::warn!(service = name, "{text}");
                    LocalResponse::new(StatusCode::SERVICE_UNAVAILABLE, &text)
                        .with(http::header::RETRY_AFTER, "5")
                }
                Failure::Tls(error) => {
                    let text =
                        format!("failed to connect to service {} with TLS: {error}", share.service.name);
                    LocalResponse::new(StatusCode::BAD_GATEWAY, &text)
                }
                Failure::Broken(error) if is_too_large(&*error) => LocalResponse::too_large(),
                Failure::Broken(error) => {
                    tracing::debug!(service = share.service.name, error, "backend request failed");
                    let text = format!("service {} did not return a complete response", share.service.name);
                    LocalResponse::new(StatusCode::BAD_GATEWAY, &text)
                }
            }
        })?;
        let digit = usize::from(response.status().as_u16() / 100).clamp(1, 5) - 1;
        counts.answers[digit].fetch_add(1, Ordering::Relaxed);
        counts.micros.fetch_add(micros, Ordering::Relaxed);
        share.counts.add(digit, micros);
        if let Some((name, seat)) = share.target.sticky.as_deref().zip(new_seat) {
            let secure = if self.client.entry_point == EntryPoint::Secure { "; Secure" } else { "" };
            let cookie = format!("{name}={seat}; Path=/; HttpOnly; SameSite=Lax{secure}");
            if let Ok(cookie) = header_value(&cookie) {
                response.headers_mut().append(SET_COOKIE, cookie);
            }
        }
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(self.switch(response, upgrade, lease));
        }
        headers::backward(response.headers_mut());
        // An HTTP/1.0 backend must not downgrade the client's connection.
        *response.version_mut() = Version::HTTP_11;
        if lease.expectation.as_ref().is_some_and(Expectation::is_rejected) {
            // The client's next bytes could be either the body or another request.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response.map(|body| ResponseBody::passed(body, lease)))
    }

    /// Sends the request to the service's tasks one at a time until a task responds. If the client needs a
    /// new sticky session cookie, the result includes the cookie value for the responding task.
    async fn ask_tasks(
        &self,
        mut request: Request<RequestBody>,
        host: &str,
        share: &WeightedService,
        seat: Option<&str>,
    ) -> Result<(Response<IncomingBody>, Option<String>, Lease), Failure> {
        let may_repeat = request.body().is_end_stream()
            && matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        let is_upgrade = request.headers().contains_key(UPGRADE);
        let needs = Requirements { host, tls: &share.target.tls, is_upgrade, may_repeat };
        let mut tried: Vec<TaskId> = Vec::new();
        let mut pause = BACKOFF.initial;
        let (mut later, mut port, mut was_repeated, mut unsent) = (None, None, false, 0);
        // Count the request as waiting until a task accepts it, so that the service is not scaled to zero.
        let mut waiting = None;
        loop {
            // The service's tasks may have changed while this request was waiting.
            let service: &Service = later.as_deref().unwrap_or(&share.service);
            let Some(task) = service.choose(seat, &tried, self.worker.draw()) else {
                waiting.get_or_insert_with(|| WaitingGuard::new(&service.counts));
                let timeout = service.wait_timeout.unwrap_or(TASK_WAIT_TIMEOUT);
                if !tried.is_empty() {
                    // All tasks failed. Back off, since the managers may soon report a new one.
                    tried.clear();
                    if self.begun.elapsed() > timeout {
                        return Err(Failure::NoTask(port));
                    }
                    Box::pin(tokio::time::sleep(pause)).await;
                    pause = BACKOFF.after(pause);
                    later = self.present(service);
                    continue;
                }
                let left = timeout.saturating_sub(self.begun.elapsed());
                later = Some(Box::pin(self.worker.wait(service, left)).await.ok_or(Failure::NoTask(None))?);
                continue;
            };
            let address = service.address(task, &share.target);
            let connection = match self.worker.pool.take(address, &needs).await {
                Ok(connection) => connection,
                Err(error) => {
                    tracing::debug!(service = service.name, to = %address.to, %error, "failed to connect to a task");
                    task.load.mark_failed();
                    tried.push(task.id().clone());
                    if let Some(error) = TlsError::find(&error)
                        && service.choose(seat, &tried, 0).is_none()
                    {
                        return Err(Failure::Tls(error));
                    }
                    port = Some(address.to.port());
                    later = self.present(service);
                    continue;
                }
            };
            waiting = None;
            if !share.target.passes_host
                && let Ok(host) = HeaderValue::try_from(address.to.to_string())
            {
                request.headers_mut().insert(HOST, host);
            }
            let again = may_repeat.then(|| copy(&request));
            match self.send(connection, request, service, task, address).await {
                Ok((response, lease)) => {
                    let is_new = share.target.sticky.is_some() && seat != Some(&task.seat);
                    return Ok((response, is_new.then(|| task.seat.clone()), lease));
                }
                // The request was not sent, because the container closed the idle connection.
                Err((Some(back), _)) if unsent < MAX_UNSENT_RETRIES => {
                    unsent += 1;
                    request = *back;
                }
                Err((Some(_), error)) => return Err(Failure::Broken(error)),
                Err((None, error)) => match again {
                    // Retry only once, so that a request that crashes its backend cannot crash them all.
                    Some(same) if !was_repeated => {
                        was_repeated = true;
                        task.load.mark_failed();
                        tried.push(task.id().clone());
                        request = same;
                        later = self.present(service);
                    }
                    _ => return Err(Failure::Broken(error)),
                },
            }
        }
    }

    /// Returns the latest state of `service`.
    fn present(&self, service: &Service) -> Option<Arc<Service>> {
        self.worker.shared.table().services.get(&service.id).cloned()
    }

    /// Sends a request. On error, the request is returned if it was never sent.
    async fn send(
        &self,
        mut connection: Connection,
        mut request: Request<RequestBody>,
        service: &Service,
        task: &Task,
        address: crate::backend::Address,
    ) -> Result<(Response<IncomingBody>, Lease), (Option<Box<Request<RequestBody>>>, BoxError)> {
        let counted = InFlightGuard::new(service, task);
        let expectation = request.body().expects_continue.then(|| {
            let (expectation, permission) = Expectation::forward(&mut request);
            request.body_mut().permission = Some(permission);
            expectation
        });
        let (observer, interim) = (expectation.clone(), self.interim.clone());
        let has_observer = observer.is_some() || interim.is_some();
        let on_interim = move |status, headers: &HeaderMap| {
            observer.iter().for_each(|expectation| expectation.observe(status));
            interim.iter().for_each(|interim| interim.send(status, headers));
        };
        let (response, upload) = match &mut connection.sender {
            Sender::Http1(sender) => {
                headers::for_http1(&mut request);
                if has_observer {
                    hyper::ext::on_informational(&mut request, move |it| {
                        on_interim(it.status(), it.headers())
                    });
                }
                let sent = sender.try_send_request(request).await;
                let unsent = |mut error: TrySendError<_>| {
                    (error.take_message().map(Box::new), error.into_error().into())
                };
                (sent.map_err(unsent)?.map(Either::Left), None)
            }
            Sender::Http2(sender) => {
                let scheme = match address.scheme {
                    Scheme::Https => http::uri::Scheme::HTTPS,
                    Scheme::Http | Scheme::H2c => http::uri::Scheme::HTTP,
                };
                headers::for_http2(&mut request, scheme);
                Box::pin(send_http2(sender, request, on_interim)).await.map_err(|error| (None, error))?
            }
        };
        if let Some(expectation) = &expectation {
            expectation.complete(response.status());
        }
        Ok((response, Lease { pool: Rc::clone(&self.worker.pool), connection, expectation, upload, counted }))
    }

    /// Completes a protocol upgrade, such as to WebSocket, and relays data in both directions.
    fn switch(
        &self,
        mut response: Response<IncomingBody>,
        client: Option<OnUpgrade>,
        lease: Lease,
    ) -> Response<ResponseBody> {
        let container = hyper::upgrade::on(&mut response);
        // The connection does not return to the pool.
        let Lease { counted, .. } = lease;
        if let Some(client) = client {
            tokio::task::spawn_local(async move {
                let _counted = counted.upgraded();
                let (Ok(client), Ok(container)) = tokio::join!(client, container) else { return };
                let (mut client, mut container) = (TokioIo::new(client), TokioIo::new(container));
                // An error just means that one side disconnected.
                drop(tokio::io::copy_bidirectional(&mut client, &mut container).await);
            });
        }
        response.map(|_| ResponseBody::text(Bytes::new()))
    }
}

/// Sends a request on a new HTTP/2 stream. Returns the response and the task that sends the request body.
async fn send_http2(
    sender: &h2::client::SendRequest<Bytes>,
    request: Request<RequestBody>,
    on_interim: impl Fn(StatusCode, &HeaderMap),
) -> Result<(Response<IncomingBody>, Option<Upload>), BoxError> {
    let (mut head, body) = request.into_parts();
    let is_last = body.is_end_stream();
    // Some servers answer 411 if these methods come without a length.
    if is_last && matches!(head.method, Method::POST | Method::PUT | Method::PATCH) {
        head.headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    let (mut response, stream) = sender.clone().send_request(Request::from_parts(head, ()), is_last)?;
    let upload =
        (!is_last).then(|| Upload::new(tokio::task::spawn_local(send_body(body, stream, WRITE_TIMEOUT))));
    while let Some(Ok(interim)) = poll_fn(|cx| response.poll_informational(cx)).await {
        on_interim(interim.status(), interim.headers());
    }
    match response.await {
        Ok(response) => {
            let (head, stream) = response.into_parts();
            let body = Either::Right(Http2Body::response(stream, &head.headers));
            Ok((Response::from_parts(head, body), upload))
        }
        Err(error) => {
            // If the request body failed, that is why the stream was reset.
            if let Some(upload) = upload.filter(Upload::is_finished) {
                upload.await??;
            }
            Err(error.into())
        }
    }
}

/// Rejects ambiguous requests, normalizes the path, and returns the host.
fn checked(head: &mut Parts) -> Result<String, LocalResponse> {
    let refused = |text: &str| LocalResponse::new(StatusCode::BAD_REQUEST, text);
    let host = host_of(head).ok_or_else(|| refused("missing or invalid Host header"))?;
    for name in [HOST, TRANSFER_ENCODING] {
        if head.headers.get_all(&name).iter().nth(1).is_some() {
            return Err(refused(&format!("multiple {name} headers are not allowed")));
        }
    }
    let coding = head.headers.get(TRANSFER_ENCODING);
    if coding.is_some_and(|coding| !coding.as_bytes().eq_ignore_ascii_case(b"chunked")) {
        return Err(LocalResponse::new(
            StatusCode::NOT_IMPLEMENTED,
            "only the chunked transfer coding is supported",
        ));
    }
    if head.method == Method::CONNECT {
        return Err(LocalResponse::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "the CONNECT method is not supported",
        ));
    }
    let path = path::normal(head.uri.path());
    if let Cow::Owned(path) = path.ok_or_else(|| refused("the request path is ambiguous"))? {
        set_path(&mut head.uri, &path);
    }
    Ok(host)
}

/// Returns whether a route may reject requests, so that a client could gain something by avoiding it.
fn is_restricted(route: &RouteEntry) -> bool {
    let mut middlewares = route.shares.iter().flat_map(|share| &share.middlewares);
    route.closed().is_some() || middlewares.any(|step| !matches!(**step, Middleware::Compress(_)))
}

fn redirect_to_https(head: &Parts, host: &str, is_permanent: bool) -> LocalResponse {
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    LocalResponse::redirect(&format!("https://{host}{path}"), is_permanent)
}

/// Clones a request without its body.
fn copy(request: &Request<RequestBody>) -> Request<RequestBody> {
    let mut same = Request::new(RequestBody::default());
    same.method_mut().clone_from(request.method());
    same.uri_mut().clone_from(request.uri());
    same.headers_mut().clone_from(request.headers());
    same
}

fn cookie(headers: &HeaderMap, name: &str) -> Option<String> {
    // Other cookies in the field need not be ASCII.
    let text = String::from_utf8_lossy(headers.get(COOKIE)?.as_bytes());
    let mut pairs = text.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
}

fn is_too_large(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source()).any(|error| error.is::<LengthLimitError>())
}
