//! A fault-injecting proxy for an S3 server or a registry.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The fault to inject into a request.
pub enum Fault {
    None,
    /// Responds with this HTTP status and S3 error code.
    Refuse(u16, &'static str),
    /// Closes the connection without forwarding the request.
    Drop,
    /// Forwards the request, then closes the connection instead of responding.
    DropAnswer,
    /// Delays the request until the token is canceled, then forwards it even if the client has disconnected.
    Hold(CancellationToken),
    /// Acknowledges the request without forwarding it.
    Swallow,
    /// Closes the connection after this many bytes of the response body.
    Cut(usize),
    /// Stalls the response body after this many bytes until the token is canceled.
    Pause(usize, CancellationToken),
    /// Modifies the response body.
    Rewrite(Box<dyn FnOnce(Vec<u8>) -> Vec<u8> + Send>),
    /// Modifies the request body.
    Tamper(fn(Vec<u8>) -> Vec<u8>),
}

type Rule = Box<dyn FnMut(&str) -> Fault + Send>;

struct State {
    target: SocketAddr,
    rule: Rule,
    seen: Vec<String>,
}

pub struct Proxy {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
    _stop: DropGuard,
}

impl Proxy {
    pub async fn before(target: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let address = listener.local_addr().expect("address");
        let state = Arc::new(Mutex::new(State { target, rule: Box::new(|_| Fault::None), seen: Vec::new() }));
        let (shared, stop) = (Arc::clone(&state), CancellationToken::new());
        tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _gone = stream.set_nodelay(true);
                let state = Arc::clone(&shared);
                let service = hyper::service::service_fn(move |request| {
                    let passing = tokio::spawn(pass(Arc::clone(&state), request));
                    async move { passing.await? }
                });
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service),
                );
            }
        }));
        Proxy { address, state, _stop: stop.drop_guard() }
    }

    /// Sets the rule that selects each request's fault from its decoded `METHOD PATH?QUERY`.
    pub fn set(&self, rule: impl FnMut(&str) -> Fault + Send + 'static) {
        self.state.lock().expect("lock").rule = Box::new(rule);
    }

    /// Injects a fault into every request whose request line contains all of `words`.
    pub fn at(&self, words: &[&str], mut fault: impl FnMut() -> Fault + Send + 'static) {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        self.set(
            move |line| if words.iter().all(|word| line.contains(word)) { fault() } else { Fault::None },
        );
    }

    /// Injects a fault into the first request whose request line contains all of `words`.
    pub fn once(&self, words: &[&str], fault: Fault) {
        let mut fault = Some(fault);
        self.at(words, move || fault.take().unwrap_or(Fault::None));
    }

    pub fn heal(&self) {
        self.set(|_| Fault::None);
    }

    pub fn lead_to(&self, target: SocketAddr) {
        self.state.lock().expect("lock").target = target;
    }

    /// Counts the requests whose request line contained all of `words`.
    pub fn count(&self, words: &[&str]) -> usize {
        let state = self.state.lock().expect("lock");
        state.seen.iter().filter(|line| words.iter().all(|word| line.contains(word))).count()
    }
}

async fn pass(state: Arc<Mutex<State>>, request: Request<Incoming>) -> io::Result<Response<Body>> {
    let (mut head, body) = request.into_parts();
    let mut body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let line = format!("{} {}", head.method, head.uri);
    let line = percent_encoding::percent_decode_str(&line).decode_utf8_lossy().into_owned();
    let (target, fault) = {
        let mut state = state.lock().expect("lock");
        state.seen.push(line.clone());
        (state.target, (state.rule)(&line))
    };
    let own = |status: u16, text: String| {
        Response::builder()
            .status(status)
            .header("ETag", "\"00\"")
            .body(Body::from(text))
            .map_err(io::Error::other)
    };
    match &fault {
        Fault::Refuse(status, code) => return own(*status, format!("<Error><Code>{code}</Code></Error>")),
        Fault::Swallow => return own(200, String::new()),
        Fault::Drop => return Err(io::ErrorKind::ConnectionReset.into()),
        Fault::Hold(token) => token.cancelled().await,
        Fault::Tamper(change) => {
            body = change(body.to_vec()).into();
            head.headers.insert("Content-Length", body.len().into());
        }
        _ => {}
    }
    let stream = TokioIo::new(TcpStream::connect(target).await?);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
    tokio::spawn(connection);
    let answer =
        sender.send_request(Request::from_parts(head, Full::new(body))).await.map_err(io::Error::other)?;
    let (mut head, body) = answer.into_parts();
    let mut body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    head.headers.remove("Connection");
    let body = match fault {
        Fault::DropAnswer => return Err(io::ErrorKind::ConnectionReset.into()),
        // A body shorter than its `Content-Length` closes the connection.
        Fault::Cut(count) => {
            let first = stream::iter([body.split_to(count.min(body.len()))]);
            // Yield so that hyper flushes its buffer, which it would otherwise discard on close.
            let pause = stream::once(tokio::task::yield_now()).map(|()| Bytes::new());
            Body::from_stream(first.chain(pause).map(io::Result::Ok))
        }
        Fault::Pause(count, token) => {
            let first = stream::iter([body.split_to(count)]);
            let rest = stream::once(async move { token.cancelled().await }).map(move |()| body.clone());
            Body::from_stream(first.chain(rest).map(io::Result::<Bytes>::Ok))
        }
        Fault::Rewrite(change) => {
            head.headers.remove("Content-Length");
            Body::from(change(body.to_vec()))
        }
        _ => Body::from(body),
    };
    Ok(Response::from_parts(head, body))
}
