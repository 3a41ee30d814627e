//! Logging plugins. Lines are written as length-prefixed protobuf messages to the FIFO passed to
//! `LogDriver.StartLogging`.

mod reader;

pub use reader::{Entries, Selection, Store, StoredLine};

use crate::driver::{Driver, Metadata};
use crate::error::Result;
use crate::line::{Batch, Format, Line};
use crate::options::Options;
use crate::origin::Origin;
use crate::route::{Route, Target};
use prost::Message;
use serde_json::{Value, json};

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    source: String,
    #[prost(int64, tag = "2")]
    time_nano: i64,
    #[prost(bytes, tag = "3")]
    line: Vec<u8>,
    #[prost(bool, tag = "4")]
    partial: bool,
    #[prost(message, optional, tag = "5")]
    piece: Option<PartialMetadata>,
}

#[derive(Message)]
struct PartialMetadata {
    #[prost(bool, tag = "1")]
    last: bool,
    #[prost(string, tag = "2")]
    id: String,
    #[prost(uint32, tag = "3")]
    ordinal: u32,
}

/// Configures a plugin driver. The plugin validates its own options when the container starts.
pub(crate) fn driver(options: &mut Options<'_>, about: &Metadata<'_>) -> Result<Driver> {
    options.take_all();
    let info = info(about.origin);
    let target =
        Target { name: about.origin.driver.clone(), holder: format!("log/{}", about.origin.id), info };
    Ok(Driver { format: Box::new(Protobuf), route: Route::Plugin(target), needs_receiver: None })
}

/// Builds the `Info` object of plugin requests.
fn info(origin: &Origin) -> Value {
    let mut info = json!(origin);
    info.as_object_mut().map(|fields| fields.remove("Driver"));
    (info["LogPath"], info["DaemonName"]) = ("".into(), "docker".into());
    info
}

struct Protobuf;

impl Format for Protobuf {
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch) {
        let entry = Entry {
            source: line.stream.name().to_owned(),
            time_nano: i64::try_from(line.time.as_nanosecond()).unwrap_or(i64::MAX),
            line: line.text.to_owned(),
            partial: line.piece.is_some(),
            piece: line.piece.map(|it| PartialMetadata {
                last: it.is_last,
                id: it.id.clone(),
                ordinal: it.ordinal,
            }),
        };
        let bytes = entry.encode_to_vec();
        batch.put(&[&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes(), &bytes]);
        batch.end();
    }
}
