//! The `fluentd` driver. Uses the Forward protocol's Message mode: `[tag, time, record, options]` in
//! MessagePack.

use crate::driver::{Driver, Metadata};
use crate::error::Result;
use crate::line::{Batch, Format, Line};
use crate::link::{Address, Host, Tls};
use crate::msgpack::{field, length, string};
use crate::options::Options;
use crate::route::Route;
use rmp::encode::{ByteBuf, write_array_len, write_ext_meta, write_map_len, write_sint};
use std::collections::BTreeMap;
use std::time::Duration;

const PORT: u16 = 24224;
/// The fields that differ from line to line.
const PER_LINE_FIELDS: [&str; 6] =
    ["source", "log", "partial_message", "partial_id", "partial_ordinal", "partial_last"];

pub(crate) fn driver(options: &mut Options<'_>, about: &Metadata<'_>) -> Result<Driver> {
    let expected = "[tcp://]host[:port], tls://host[:port] or unix:///path";
    let address = options.read("fluentd-address", expected, address)?;
    let address = address.unwrap_or_else(|| Address::Tcp(Host("127.0.0.1".to_owned(), PORT)));
    let needs_receiver = options.switch("fluentd-async")?.and_then(|is_async| is_async.then_some(false));
    let is_precise = options.switch("fluentd-sub-second-precision")?.unwrap_or(false);
    let route = match options.switch("fluentd-request-ack")? {
        Some(true) => Route::Acknowledged(address),
        _ => Route::Plain(address),
    };
    // Validated but ignored: the on-disk queue replaces Docker's in-memory buffer and retries.
    options.size("fluentd-buffer-limit")?;
    options.count("fluentd-max-retries")?;
    options.duration("fluentd-retry-wait")?;
    options.duration("fluentd-write-timeout")?;
    options.duration("fluentd-read-timeout")?;
    options.read("fluentd-async-reconnect-interval", "a duration from 100ms to 10s", |text| {
        let allowed = Duration::from_millis(100)..=Duration::from_secs(10);
        gantry_model::duration::parse(text).ok().filter(|time| time.is_zero() || allowed.contains(time))
    })?;
    let own = [("container_id", &about.origin.id), ("container_name", &about.origin.name)];
    let attributes = about.attributes.iter().map(|(key, value)| (key.as_str(), value));
    let fields: BTreeMap<&str, &String> =
        own.into_iter().chain(attributes).filter(|(key, _)| !PER_LINE_FIELDS.contains(key)).collect();
    let mut same = ByteBuf::new();
    fields.iter().for_each(|(key, value)| field(&mut same, key, value.as_bytes()));
    let format =
        Forward { tag: about.tag.clone(), is_precise, count: length(fields.len()), same: same.into_vec() };
    Ok(Driver { format: Box::new(format), route, needs_receiver })
}

fn address(text: &str) -> Option<Address> {
    match text.split_once("://").unwrap_or(("tcp", text)) {
        ("tcp", rest) => Host::parse(rest, Some(PORT)).map(Address::Tcp),
        ("tls", rest) => Host::parse(rest, Some(PORT)).map(|host| Address::Tls(host, Tls::default())),
        ("unix", path) if path.len() > 1 && path.starts_with('/') => Some(Address::Unix(path.into())),
        _ => None,
    }
}

struct Forward {
    tag: String,
    is_precise: bool,
    /// Pre-encoded fields common to all lines. `count` is the number of fields.
    same: Vec<u8>,
    count: u32,
}

impl Format for Forward {
    /// Encodes a line, ignoring write results because writing to memory cannot fail.
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch) {
        let mut out = ByteBuf::from_vec(std::mem::take(&mut batch.bytes));
        let _ = write_array_len(&mut out, 4);
        string(&mut out, self.tag.as_bytes());
        if self.is_precise {
            // Encode as the protocol's EventTime extension type.
            let _ = write_ext_meta(&mut out, 8, 0);
            let seconds = u32::try_from(line.time.as_second()).unwrap_or(0);
            out.as_mut_vec()
                .extend([seconds.to_be_bytes(), line.time.subsec_nanosecond().to_be_bytes()].as_flattened());
        } else {
            let _ = write_sint(&mut out, line.time.as_second());
        }
        let _ = write_map_len(&mut out, self.count + if line.piece.is_some() { 6 } else { 2 });
        out.as_mut_vec().extend_from_slice(&self.same);
        field(&mut out, "source", line.stream.name().as_bytes());
        field(&mut out, "log", line.text);
        if let Some(piece) = line.piece {
            field(&mut out, "partial_message", b"true");
            field(&mut out, "partial_id", piece.id.as_bytes());
            field(&mut out, "partial_ordinal", piece.ordinal.to_string().as_bytes());
            field(&mut out, "partial_last", piece.is_last.to_string().as_bytes());
        }
        let _ = write_map_len(&mut out, 0);
        batch.bytes = out.into_vec();
        batch.end();
    }
}
