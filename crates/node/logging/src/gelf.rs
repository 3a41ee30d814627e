//! The `gelf` driver (Graylog Extended Log Format 1.1). Messages are compressed and chunked over UDP, and
//! NUL-terminated over TCP.

use crate::driver::{Driver, Metadata};
use crate::error::{Error, Result, invalid};
use crate::line::{Batch, Format, Line, unique};
use crate::link::{Address, Host};
use crate::options::Options;
use crate::origin::host_name;
use crate::route::Route;
use flate2::{Compress, Compression, FlushCompress};
use serde_json::json;

/// Datagram size that avoids IP fragmentation on almost all networks.
const MAX_DATAGRAM_BYTES: usize = 1420;
const CHUNK_HEADER_LEN: usize = 12;
const CHUNK_MAGIC: [u8; 2] = [0x1e, 0x0f];
const MAX_CHUNKS: u8 = 128;
/// Maximum length of the container's command in a message, in bytes. Longer commands are truncated because
/// the command is sent with every line.
const MAX_COMMAND_BYTES: usize = 16 << 10;

#[derive(Clone, Copy)]
enum CompressionType {
    Gzip,
    Zlib,
    None,
}

enum Framing {
    Ended,
    Datagrams(Option<Compress>),
}

pub(crate) fn driver(options: &mut Options<'_>, about: &Metadata<'_>) -> Result<Driver> {
    let address = options.read("gelf-address", "udp://host:port or tcp://host:port", |text| {
        match text.split_once("://")? {
            ("udp", rest) => Host::parse(rest, None).map(Address::Udp),
            ("tcp", rest) => Host::parse(rest, None).map(Address::Tcp),
            _ => None,
        }
    });
    let address = address?.ok_or(Error::Missing("gelf-address"))?;
    let framing = framing(options, &address)?;
    let origin = about.origin;
    let mut command = origin.command();
    command.truncate(command.floor_char_boundary(MAX_COMMAND_BYTES));
    let mut same = json!({
        "version": "1.1", "host": host_name(), "_container_id": origin.id, "_container_name": origin.plain_name(),
        "_image_id": origin.image_id, "_image_name": origin.image, "_command": command, "_tag": about.tag,
        "_created": origin.created,
    });
    for (key, value) in &about.attributes {
        same[format!("_{}", key.strip_prefix('_').unwrap_or(key))] = value.as_str().into();
    }
    let mut head = same.to_string();
    // Remove the closing brace so that per-line fields can be appended.
    head.pop();
    let format = Box::new(Gelf { head, framing, next_id: u64::from_le_bytes(unique()) });
    Ok(Driver { format, route: Route::Plain(address), needs_receiver: None })
}

fn framing(options: &mut Options<'_>, address: &Address) -> Result<Framing> {
    let packings =
        [("gzip", CompressionType::Gzip), ("zlib", CompressionType::Zlib), ("none", CompressionType::None)];
    let (packing, level) =
        (options.word("gelf-compression-type", &packings)?, options.level("gelf-compression-level")?);
    let is_tcp = matches!(address, Address::Tcp(_));
    // Validated but ignored: the queue retries indefinitely.
    for key in ["gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay"] {
        if options.count(key)?.is_some() && !is_tcp {
            return Err(invalid(key, "it is only valid for TCP"));
        }
    }
    if is_tcp && (packing.is_some() || level.is_some()) {
        return Err(invalid("gelf-compression-type", "compression is only supported on UDP"));
    }
    let level = level.unwrap_or(Compression::fast());
    Ok(match packing.unwrap_or(CompressionType::Gzip) {
        _ if is_tcp => Framing::Ended,
        CompressionType::Gzip => Framing::Datagrams(Some(Compress::new_gzip(level, 15))),
        CompressionType::Zlib => Framing::Datagrams(Some(Compress::new(level, true))),
        CompressionType::None => Framing::Datagrams(None),
    })
}

struct Gelf {
    /// JSON prefix common to all messages.
    head: String,
    framing: Framing,
    /// Counter for the IDs of chunked messages.
    next_id: u64,
}

impl Format for Gelf {
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch) {
        if line.text.is_empty() {
            return;
        }
        let start = batch.bytes.len();
        let (second, milli, level) =
            (line.time.as_second(), line.time.subsec_millisecond(), line.stream.severity());
        let own = format!(r#","timestamp":{second}.{milli:03},"level":{level},"short_message":"#);
        batch.put(&[self.head.as_bytes(), own.as_bytes()]);
        batch.put_json(line.text);
        batch.put(&[b"}"]);
        let Framing::Datagrams(packer) = &mut self.framing else {
            batch.put(&[b"\0"]);
            return batch.end();
        };
        let plain = batch.bytes.split_off(start);
        let message = packer.as_mut().and_then(|packer| compress(packer, &plain)).unwrap_or(plain);
        self.chunks(&message, batch);
    }
}

impl Gelf {
    fn chunks(&mut self, message: &[u8], batch: &mut Batch) {
        let chunks = message.chunks(MAX_DATAGRAM_BYTES - CHUNK_HEADER_LEN);
        let count = u8::try_from(chunks.len()).ok().filter(|count| *count <= MAX_CHUNKS);
        // A message that exceeds the chunk limit cannot fit in a single datagram either, so it is counted as
        // dropped.
        let Some(count) = count.filter(|_| message.len() > MAX_DATAGRAM_BYTES) else {
            batch.put(&[message]);
            return batch.end();
        };
        self.next_id = self.next_id.wrapping_add(1);
        for (number, chunk) in (0..count).zip(chunks) {
            batch.put(&[&CHUNK_MAGIC, &self.next_id.to_le_bytes(), &[number, count], chunk]);
            batch.end();
        }
    }
}

fn compress(packer: &mut Compress, plain: &[u8]) -> Option<Vec<u8>> {
    // At the fastest level, incompressible data can take nine bits per byte.
    let mut out = Vec::with_capacity(plain.len() + plain.len() / 4 + 64);
    packer.reset();
    let status = packer.compress_vec(plain, &mut out, FlushCompress::Finish).ok()?;
    (status == flate2::Status::StreamEnd).then_some(out)
}
