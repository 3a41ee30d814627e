//! The protocol between two nodes. A connection carries one request and its response.
//!
//! Both are sequences of frames: a kind (1 byte), a length (4 bytes, big-endian) and that many bytes. The
//! request is a `Header` frame with a [`Query`], and a `Data` frame with the hashes of the receiver's
//! [`Base`](super::delta::Base). The response is a `Header` frame, `Data` frames and an `End` frame. `Error`
//! can replace any of these, and `Wait` can precede any.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use gantry_model::digest::Digest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::Stream;
use crate::client::Documents;

const MAX_FRAME_BYTES: u32 = 64 << 20;
/// The longest `Data` frame that a response contains. The receiver measures the rate between frames.
pub const DATA_FRAME_BYTES: usize = 64 << 10;
/// How long a peer may send nothing at all, and the period over which its rate is measured.
pub const WINDOW: Duration = Duration::from_secs(10);
/// How long a peer may send nothing but `Wait` frames. It may be pulling other layers from a slow registry.
const MAX_WAIT: Duration = Duration::from_mins(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Header,
    Data,
    /// The sender is waiting for its own source, so its rate says nothing about the sender.
    Wait,
    End,
    /// The content is a message.
    Error,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Query {
    /// The image's key.
    pub image: String,
    pub part: Part,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Part {
    /// The response is a header with an [`Offer`].
    Documents {
        /// Fingerprints of the credentials that the receiver could use.
        credentials: Vec<Digest>,
    },
    /// The response is a header with a [`Form`], and the layer in that form.
    Layer {
        chain: Digest,
        /// The digest and size of the blob in the receiver's manifest.
        blob: (Digest, u64),
        /// The sender gives up if it gets the blob at fewer bytes per second.
        min_rate: u64,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Offer {
    pub documents: Documents,
    /// Those of the receiver's fingerprints that the registry has accepted for the image.
    pub credentials: Vec<Digest>,
}

/// An encoding of a layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    /// The blob with this digest.
    Blob(Digest),
    /// The tar as a delta against the base with this ID.
    Delta(Digest),
}

pub async fn write(stream: &mut dyn Stream, kind: Kind, content: &[u8]) -> io::Result<()> {
    let length = u32::try_from(content.len()).map_err(io::Error::other)?;
    stream.write_all(&[&[kind as u8], length.to_be_bytes().as_slice(), content].concat()).await?;
    stream.flush().await
}

pub async fn read(stream: &mut dyn Stream) -> io::Result<(Kind, Bytes)> {
    let kinds = [Kind::Header, Kind::Data, Kind::Wait, Kind::End, Kind::Error];
    let (kind, length) = (kinds.get(usize::from(stream.read_u8().await?)), stream.read_u32().await?);
    let kind = kind.filter(|_| length <= MAX_FRAME_BYTES).ok_or_else(|| invalid("an invalid frame"))?;
    let mut content = Vec::with_capacity(DATA_FRAME_BYTES.min(length as usize));
    if stream.take(length.into()).read_to_end(&mut content).await? < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok((*kind, content.into()))
}

pub fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the peer has sent {what}"))
}

fn slow(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, reason)
}

/// The receiving end of a response, which fails if the peer is silent or slow.
pub struct Response {
    stream: Box<dyn Stream>,
    pace: Pace,
}

/// Decides whether a peer is too slow.
#[derive(Default)]
struct Pace {
    /// Bytes per second.
    min_rate: u64,
    /// Time spent reading since the last `Wait` frame, and the bytes that arrived in it.
    rate: (Duration, u64),
    /// Time spent reading since the last full frame's worth of data, and the bytes that arrived in it.
    progress: (Duration, u64),
}

impl Pace {
    /// Takes a frame that arrived after `waited`. Fails with the reason to give up on the peer.
    fn record(&mut self, kind: Kind, length: usize, waited: Duration) -> io::Result<()> {
        for (time, bytes) in [&mut self.rate, &mut self.progress] {
            *time += waited;
            *bytes += if kind == Kind::Data { length as u64 } else { 0 };
        }
        if self.progress.1 >= DATA_FRAME_BYTES as u64 {
            self.progress = Default::default();
        } else if self.progress.0 > MAX_WAIT {
            return Err(slow("the peer makes no progress".to_owned()));
        }
        if kind == Kind::Wait {
            self.rate = Default::default();
        } else if kind == Kind::Data && self.rate.0 >= WINDOW {
            let (time, bytes) = std::mem::take(&mut self.rate);
            let rate = bytes / time.as_secs();
            if rate < self.min_rate {
                return Err(slow(format!("the peer sends only {rate} bytes per second")));
            }
        }
        Ok(())
    }
}

impl Response {
    /// Sends a request, and returns the response with its header.
    pub async fn to<T: DeserializeOwned>(
        mut stream: Box<dyn Stream>,
        query: &Query,
        hashes: &[u8],
        min_rate: u64,
    ) -> io::Result<(T, Self)> {
        let send = async {
            write(&mut *stream, Kind::Header, &serde_json::to_vec(query)?).await?;
            write(&mut *stream, Kind::Data, hashes).await
        };
        timeout(WINDOW + Duration::from_secs(hashes.len() as u64 / min_rate), send).await??;
        let mut this = Self { stream, pace: Pace { min_rate, ..Pace::default() } };
        match this.frame().await? {
            (Kind::Header, header) => Ok((serde_json::from_slice(&header)?, this)),
            _ => Err(invalid("no header")),
        }
    }

    /// Returns the next part of the layer, or `None` at its end.
    pub async fn data(&mut self) -> io::Result<Option<Bytes>> {
        match self.frame().await? {
            (Kind::Data, data) => Ok(Some(data)),
            (Kind::End, _) => Ok(None),
            _ => Err(invalid("a second header")),
        }
    }

    async fn frame(&mut self) -> io::Result<(Kind, Bytes)> {
        loop {
            // Only time spent here counts, because the receiver's disk may be the bottleneck.
            let begun = Instant::now();
            let (kind, content) = timeout(WINDOW, read(&mut *self.stream))
                .await
                .map_err(|_| slow(format!("the peer has not answered for {} s", WINDOW.as_secs())))?
                .map_err(|error| match error.kind() {
                    io::ErrorKind::UnexpectedEof => io::Error::other("the peer has closed the connection"),
                    _ => error,
                })?;
            if kind == Kind::Error {
                let text = String::from_utf8_lossy(&content[..content.len().min(500)]);
                return Err(io::Error::other(text.replace(char::is_control, " ")));
            }
            self.pace.record(kind, content.len(), begun.elapsed())?;
            if kind != Kind::Wait {
                return Ok((kind, content));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns when and why a peer is given up that sends these frames every second, for ten minutes.
    fn failure(frames: &[(Kind, usize)]) -> Option<(u32, String)> {
        let mut pace = Pace { min_rate: 2000, ..Pace::default() };
        let waited = Duration::from_secs(1) / frames.len() as u32;
        (1..=600).find_map(|second| {
            let recorded = frames.iter().try_for_each(|(kind, length)| pace.record(*kind, *length, waited));
            Some((second, recorded.err()?.to_string()))
        })
    }

    #[test]
    fn a_peer_is_slow_only_if_it_does_not_wait_for_its_own_source() {
        assert_eq!(failure(&[(Kind::Data, 2000)]), None);
        assert_eq!(failure(&[(Kind::Data, 1000), (Kind::Wait, 0)]), None);
        assert_eq!(
            failure(&[(Kind::Data, 1000)]),
            Some((10, "the peer sends only 1000 bytes per second".into()))
        );
        assert_eq!(
            failure(&[(Kind::Data, 1), (Kind::Wait, 0)]),
            Some((301, "the peer makes no progress".into()))
        );
    }
}
