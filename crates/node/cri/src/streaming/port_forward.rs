//! Port-forward sessions, which connect pairs of streams to TCP ports of a pod.
//!
//! A pair consists of a `data` and an `error` stream with the same `requestid`. kubectl ends the whole
//! session when it reads text on an `error` stream, so only a failure to connect is reported there.

use super::multiplex::{Acceptor, OPEN_TIMEOUT, Stream};
use super::spdy::{Headers, MAX_DATA_LEN};
use super::transport::Channel;
use bytes::Bytes;
use futures_util::future::maybe_done;
use gantry_engine::port_forward::{self, Destination};
use std::collections::HashMap;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long input is still delivered after the pod or the client has closed a connection.
const CLOSE_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot forward a connection: {0:?} is not a port number")]
    Port(String),
    #[error("cannot forward a connection: the client must open one data stream and one error stream")]
    Pair,
    #[error("cannot connect to port {port} of the pod")]
    Connect { port: u16, source: io::Error },
}

/// Returns the channels of a WebSocket session. Both channels of a port begin with its number.
pub(super) fn channels(ports: &[u16]) -> Vec<Channel> {
    let streams = ports.iter().flat_map(|port| [(*port, "data"), (*port, "error")]);
    let channel = |(number, (port, kind)): (u8, (u16, &str))| Channel {
        number,
        headers: Headers::from([
            ("streamtype".to_owned(), kind.to_owned()),
            ("port".to_owned(), port.to_string()),
            ("requestid".to_owned(), (number / 2).to_string()),
        ]),
        greeting: Some(port.to_le_bytes().to_vec()),
    };
    (0..u8::MAX).zip(streams).map(channel).collect()
}

/// Forwards connections until all have ended and the client cannot open any more.
pub(super) async fn serve(mut acceptor: Acceptor, destination: Destination) {
    let mut unpaired = HashMap::<String, oneshot::Sender<Stream>>::new();
    let mut connections = JoinSet::new();
    while let Some(stream) = acceptor.accept().await {
        while connections.try_join_next().is_some() {}
        unpaired.retain(|_, pair| !pair.is_closed());
        let request = stream.header("requestid").to_owned();
        if let Some(pair) = unpaired.remove(&request) {
            let _ = pair.send(stream);
            continue;
        }
        let (pair, second) = oneshot::channel();
        unpaired.insert(request, pair);
        let destination = destination.clone();
        connections.spawn(gantry_task::boxed(async move {
            let second = tokio::select! {
                biased;
                second = timeout(OPEN_TIMEOUT, second) => second.ok().and_then(Result::ok),
                () = stream.output.closed() => None,
            };
            match second {
                Some(second) if stream.header("streamtype") == "data" => {
                    forward(stream, second, destination).await
                }
                Some(second) => forward(second, stream, destination).await,
                None => stream.output.finish().await,
            }
        }));
    }
    drop(unpaired);
    while connections.join_next().await.is_some() {}
}

async fn forward(data: Stream, mut errors: Stream, destination: Destination) {
    errors.input.close();
    let connected = match (data.header("streamtype"), errors.header("streamtype"), data.header("port")) {
        ("data", "error", port) => connect(destination, port).await,
        _ => Err(Error::Pair),
    };
    match connected {
        Ok(socket) => relay(data, socket).await,
        Err(error) => {
            errors.output.send(gantry_model::error::chain(&error).into()).await;
            data.output.finish().await;
        }
    }
    errors.output.finish().await;
}

/// Copies both directions until the pod stops sending or the stream is closed.
async fn relay(stream: Stream, socket: TcpStream) {
    let Stream { mut input, output, .. } = stream;
    let (mut from_pod, mut to_pod) = socket.into_split();
    // Dropping `to_pod` passes the end of the input on to the pod.
    let mut upload = pin!(maybe_done(async move {
        while let Some(bytes) = input.recv().await
            && to_pod.write_all(&bytes).await.is_ok()
        {}
    }));
    let download = async {
        let mut buffer = vec![0; MAX_DATA_LEN];
        while let Ok(len @ 1..) = from_pod.read(&mut buffer).await {
            output.send(Bytes::copy_from_slice(&buffer[..len])).await;
        }
        output.finish().await;
    };
    let keep_uploading = async {
        upload.as_mut().await;
        pending::<()>().await;
    };
    tokio::select! {
        () = download => {}
        () = keep_uploading => {}
        () = output.closed() => {}
    }
    let _ = timeout(CLOSE_DELAY, upload).await;
}

async fn connect(destination: Destination, port: &str) -> Result<TcpStream, Error> {
    let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(|| Error::Port(port.to_owned()))?;
    port_forward::connect(destination, port).await.map_err(|source| Error::Connect { port, source })
}

#[cfg(test)]
mod tests {
    use super::super::multiplex::{self, OnStall};
    use super::super::transport;
    use super::*;
    use futures_util::{SinkExt, StreamExt};
    use std::net::Ipv4Addr;
    use tokio::net::{TcpListener, TcpSocket};
    use tokio_tungstenite::WebSocketStream;
    use tokio_tungstenite::tungstenite::protocol::{Message, Role};

    /// Sends `messages` in a WebSocket session for `port`, and returns what arrives on its two channels.
    async fn exchange(port: u16, messages: &[&'static [u8]]) -> [Vec<u8>; 2] {
        let (near, far) = tokio::io::duplex(1024);
        let (router, outbox, acceptor) = multiplex::new(OnStall::Reset);
        let client = async {
            let mut socket = WebSocketStream::from_raw_socket(near, Role::Client, None).await;
            for message in messages {
                socket.send(Message::Binary(Bytes::from_static(message))).await.unwrap();
            }
            let mut received = [Vec::new(), Vec::new()];
            while let Message::Binary(bytes) = socket.next().await.unwrap().unwrap() {
                received[usize::from(bytes[0])].extend_from_slice(&bytes[1..]);
            }
            received
        };
        let carry = transport::websocket(far, channels(&[port]), router, outbox);
        let (received, _, ()) = tokio::join!(client, carry, serve(acceptor, Destination::Loopback(None)));
        received.map(|bytes| bytes.strip_prefix(&port.to_le_bytes()).unwrap().to_vec())
    }

    #[tokio::test]
    async fn the_pod_can_respond_after_the_end_of_the_input() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let pod = async {
            let (mut socket, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            socket.read_to_end(&mut request).await.unwrap();
            socket.write_all(&request.to_ascii_uppercase()).await.unwrap();
        };
        let messages: [&'static [u8]; 2] = [b"\0hello", &[255, 0]];
        let ([data, errors], ()) = tokio::join!(exchange(port, &messages), pod);
        assert_eq!(data, b"HELLO");
        assert_eq!(errors, b"");
    }

    #[tokio::test]
    async fn a_refused_connection_is_reported_on_the_error_stream() {
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let port = reserved.local_addr().unwrap().port();
        let [data, errors] = exchange(port, &[]).await;
        let message = String::from_utf8(errors).unwrap();
        assert!(message.contains(&format!("port {port}")) && message.contains("refused"), "{message}");
        assert_eq!(data, b"");
    }
}
