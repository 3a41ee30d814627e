//! Compresses responses with gzip or zstd (RFC 9110, sections 8.4 and 12.5.3).
//!
//! Each piece of a body is compressed and sent when it arrives, so streamed responses are not delayed.

use crate::headers::has_token;
use bytes::Bytes;
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_TYPE, ETAG, RANGE, VARY,
};
use http::{HeaderMap, HeaderValue, Method, StatusCode, request};
use hyper::body::Frame;
use std::io::{self, Write};

/// Smaller bodies are not worth compressing. This is also Traefik's default.
pub const DEFAULT_MIN_BYTES: u64 = 1024;
/// The media types that compress well, besides `text/*`, `*+json` and `*+xml`.
const COMPRESSIBLE_TYPES: [&str; 12] = [
    "application/javascript",
    "application/json",
    "application/wasm",
    "application/x-javascript",
    "application/x-ndjson",
    "application/xml",
    "application/yaml",
    "font/otf",
    "font/ttf",
    "image/bmp",
    "image/vnd.microsoft.icon",
    "image/x-icon",
];
/// A window of 128 KiB limits the memory that a slow client occupies.
const ZSTD_WINDOW_LOG: u32 = 17;
const ZSTD_LEVEL: i32 = 3;
const GZIP_LEVEL: u32 = 5;

/// A content coding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// RFC 8878.
    Zstd,
    /// RFC 1952.
    Gzip,
}

impl Encoding {
    /// The supported encodings, in the default order of preference.
    pub const ALL: [Self; 2] = [Self::Zstd, Self::Gzip];

    /// Returns the name in `Accept-Encoding` and `Content-Encoding`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Zstd => "zstd",
            Self::Gzip => "gzip",
        }
    }
}

/// The settings of the `compress` middleware.
#[derive(Debug)]
pub struct Compress {
    /// The encodings to offer. If the client accepts several equally, the first is used.
    pub encodings: Vec<Encoding>,
    /// The minimum `Content-Length`. A body of unknown length is always compressed.
    pub min_bytes: u64,
    /// The media types to compress, in lowercase. If empty, those that compress well.
    pub included: Vec<String>,
    /// The media types never to compress, in lowercase.
    pub excluded: Vec<String>,
}

impl Default for Compress {
    fn default() -> Self {
        let encodings = Encoding::ALL.into();
        Self { encodings, min_bytes: DEFAULT_MIN_BYTES, included: Vec::new(), excluded: Vec::new() }
    }
}

impl Compress {
    /// Returns the default settings, or settings that compress nothing.
    pub fn new(is_on: bool) -> Self {
        if is_on { Self::default() } else { Self { encodings: Vec::new(), ..Self::default() } }
    }

    /// Returns the encoding that the client prefers, or `None` if the response must stay as it is.
    pub fn negotiate(&self, request: &request::Parts) -> Option<Encoding> {
        if request.method == Method::HEAD || request.headers.contains_key(RANGE) {
            return None;
        }
        let fields = request.headers.get_all(ACCEPT_ENCODING);
        let weight = |wanted: &str| {
            let entries = fields.iter().filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(','));
            let mut entries = entries.map(|entry| entry.split_once(';').unwrap_or((entry, "q=1")));
            let (_, parameter) = entries.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
            let number = parameter.trim().trim_start_matches(['q', 'Q']).strip_prefix('=');
            Some(number.and_then(|it| it.parse::<f32>().ok()).unwrap_or(0.0))
        };
        // A client that sends `*` is unlikely to know an encoding as new as zstd.
        let wildcard = |encoding| weight("*").filter(|_| encoding == Encoding::Gzip);
        let weighted = |it: &Encoding| Some((*it, weight(it.as_str()).or_else(|| wildcard(*it))?));
        let identity = weight("identity").unwrap_or_default();
        let accepted =
            self.encodings.iter().filter_map(weighted).filter(|(_, it)| *it > 0.0 && *it >= identity);
        accepted.min_by(|a, b| b.1.total_cmp(&a.1)).map(|(encoding, _)| encoding)
    }

    /// Updates a response's headers. Returns the encoder for its body, if that is to be compressed.
    pub fn apply(
        &self,
        encoding: Option<Encoding>,
        status: StatusCode,
        headers: &mut HeaderMap,
    ) -> Option<Box<Encoder>> {
        if self.encodings.is_empty() {
            return None;
        }
        let is_eligible = self.is_eligible(status, headers);
        // A cache replaces its stored headers with those of a 304 response, which has no type to decide by.
        let is_affected = is_eligible || status == StatusCode::NOT_MODIFIED;
        if is_affected && !["accept-encoding", "*"].iter().any(|name| has_token(headers, VARY, name)) {
            headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        // A strong validator promises identical bytes (RFC 9110, section 8.8.1).
        if encoding.is_some()
            && is_affected
            && let Some(tag) = headers.get(ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/"))
            && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
        {
            headers.insert(ETAG, weak);
        }
        let encoding = encoding.filter(|_| is_eligible)?;
        let encoder = Encoder::new(encoding).ok()?;
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding.as_str()));
        headers.remove(CONTENT_LENGTH);
        headers.remove(ACCEPT_RANGES);
        Some(Box::new(encoder))
    }

    fn is_eligible(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let length = text(CONTENT_LENGTH).and_then(|it| it.parse::<u64>().ok());
        let media_type = text(CONTENT_TYPE).and_then(|it| it.split(';').next()).unwrap_or_default();
        let describes_bytes =
            [CONTENT_ENCODING.as_str(), CONTENT_RANGE.as_str(), "content-digest", "repr-digest"];
        !matches!(status.as_u16(), ..200 | 204..=206 | 304)
            && !describes_bytes.iter().any(|name| headers.contains_key(*name))
            && !has_token(headers, CACHE_CONTROL, "no-transform")
            && length.is_none_or(|length| length >= self.min_bytes.max(1))
            && self.compresses(&media_type.trim().to_ascii_lowercase())
    }

    fn compresses(&self, media_type: &str) -> bool {
        let is_in = |list: &[String]| list.iter().any(|it| it == media_type);
        // Other proxies hold compressed event streams back, and gRPC compresses single messages.
        if media_type == "text/event-stream" || media_type.starts_with("application/grpc") {
            return false;
        }
        let is_default = media_type.starts_with("text/")
            || media_type.ends_with("+json")
            || media_type.ends_with("+xml")
            || COMPRESSIBLE_TYPES.contains(&media_type);
        !is_in(&self.excluded) && if self.included.is_empty() { is_default } else { is_in(&self.included) }
    }
}

/// Compresses the frames of one body.
pub struct Encoder {
    /// `None` after the end of the compressed data.
    writer: Option<Writer>,
    /// The trailers that follow the end of the compressed data.
    trailers: Option<Frame<Bytes>>,
}

enum Writer {
    Gzip(flate2::write::GzEncoder<Vec<u8>>),
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

impl std::fmt::Debug for Encoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Encoder {
    fn new(encoding: Encoding) -> io::Result<Self> {
        let writer = match encoding {
            Encoding::Gzip => {
                Writer::Gzip(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(GZIP_LEVEL)))
            }
            Encoding::Zstd => {
                let mut writer = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                writer.window_log(ZSTD_WINDOW_LOG)?;
                Writer::Zstd(writer)
            }
        };
        Ok(Self { writer: Some(writer), trailers: None })
    }

    /// Returns the frame to send for the next frame of the body. `None` stands for the end of either body.
    /// `is_last` says that no more frames follow.
    pub fn encode(&mut self, frame: Option<Frame<Bytes>>, is_last: bool) -> io::Result<Option<Frame<Bytes>>> {
        let Some(writer) = &mut self.writer else { return Ok(self.trailers.take()) };
        let data = frame.map(Frame::into_data).transpose().unwrap_or_else(|trailers| {
            self.trailers = Some(trailers);
            None
        });
        let data = data.unwrap_or_default();
        let output = match writer {
            Writer::Gzip(writer) => {
                writer.write_all(&data)?;
                if is_last { writer.try_finish() } else { writer.flush() }?;
                std::mem::take(writer.get_mut())
            }
            Writer::Zstd(writer) => {
                writer.write_all(&data)?;
                if is_last { writer.do_finish() } else { writer.flush() }?;
                std::mem::take(writer.get_mut())
            }
        };
        if is_last {
            self.writer = None;
        }
        Ok(Some(Frame::data(output.into())))
    }

    /// Returns whether all frames have been returned.
    pub fn has_ended(&self) -> bool {
        self.writer.is_none() && self.trailers.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(text: &str) -> HeaderMap {
        let pairs = text.split('|').filter_map(|line| line.split_once(": "));
        pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn the_clients_weights_choose_the_encoding() {
        for (accepted, expected) in [
            ("gzip, deflate, br, zstd", Some("zstd")),
            ("zstd;q=0.5, GZIP", Some("gzip")),
            ("zstd; Q=0, gzip;q=0.001", Some("gzip")),
            ("*", Some("gzip")),
            ("identity, gzip;q=0.1", None),
            ("gzip;q=0, *", None),
            ("gzip;q=NaN, br, identity", None),
            ("gzip|range: bytes=0-9", None),
        ] {
            let mut request = http::Request::new(()).into_parts().0;
            request.headers = headers(&format!("accept-encoding: {accepted}"));
            assert_eq!(Compress::default().negotiate(&request).map(Encoding::as_str), expected, "{accepted}");
        }
    }

    #[test]
    fn only_whole_responses_that_compress_well_are_changed() {
        for (status, fields, expected) in [
            (200, "content-type: Text/HTML; charset=utf-8", true),
            (500, "content-type: application/problem+json|content-length: 1024", true),
            (200, "content-type: text/html|content-length: 1023", false),
            (200, "content-type: text/html|content-encoding: br", false),
            (200, "content-type: text/html|cache-control: private, no-transform", false),
            (200, "content-type: text/html|repr-digest: sha-256=:AA==:", false),
            (206, "content-type: text/html", false),
            (204, "content-type: text/html", false),
            (200, "content-type: text/event-stream", false),
            (200, "content-type: application/grpc+json", false),
            (200, "content-type: image/png", false),
            (200, "", false),
        ] {
            let (status, mut response) = (StatusCode::from_u16(status).unwrap(), headers(fields));
            let encoder = Compress::default().apply(Some(Encoding::Gzip), status, &mut response);
            assert_eq!((encoder.is_some(), response != headers(fields)), (expected, expected), "{fields}");
        }
    }

    #[test]
    fn caches_can_tell_the_encodings_apart() {
        let original = "content-type: text/css|etag: \"1\"|content-length: 2000|accept-ranges: bytes";
        let apply = |encoding| {
            let mut response = headers(original);
            Compress::default().apply(encoding, StatusCode::OK, &mut response);
            response
        };
        assert_eq!(apply(None), headers(&format!("{original}|vary: Accept-Encoding")));
        let compressed = "content-type: text/css|etag: W/\"1\"|vary: Accept-Encoding|content-encoding: zstd";
        assert_eq!(apply(Some(Encoding::Zstd)), headers(compressed));
        let mut unchanged = headers("etag: \"1\"");
        assert!(
            Compress::default()
                .apply(Some(Encoding::Zstd), StatusCode::NOT_MODIFIED, &mut unchanged)
                .is_none()
        );
        assert_eq!(unchanged, headers("etag: W/\"1\"|vary: Accept-Encoding"));
    }

    #[test]
    fn trailers_follow_the_end_of_the_compressed_data() {
        let mut encoder = Encoder::new(Encoding::Zstd).unwrap();
        let frames = [(Frame::data("text".into()), false), (Frame::trailers(headers("a: 1")), true)];
        let data = frames.map(|(frame, is_last)| encoder.encode(Some(frame), is_last).unwrap().unwrap());
        let data = data.map(|frame| frame.into_data().unwrap()).concat();
        assert_eq!(zstd::decode_all(&data[..]).unwrap(), b"text");
        assert!(!encoder.has_ended() && encoder.encode(None, true).unwrap().unwrap().is_trailers());
        assert!(encoder.has_ended());
    }
}
