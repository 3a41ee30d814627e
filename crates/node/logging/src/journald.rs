//! The `journald` driver. Sends one datagram per line using the native protocol
//! (systemd.io/JOURNAL_NATIVE_PROTOCOL).

use crate::driver::{Driver, Metadata};
use crate::error::Result;
use crate::line::{Batch, Format, Line, unique_id};
use crate::link::Address;
use crate::options::Options;
use crate::origin::short;
use crate::route::Route;
use std::collections::BTreeMap;

const SOCKET: &str = "/run/systemd/journal/socket";

pub(crate) fn driver(_: &mut Options<'_>, about: &Metadata<'_>) -> Result<Driver> {
    let (origin, epoch) = (about.origin, unique_id());
    let own = [
        ("CONTAINER_ID", short(&origin.id)),
        ("CONTAINER_ID_FULL", &origin.id),
        ("CONTAINER_NAME", origin.plain_name()),
        ("CONTAINER_TAG", &about.tag),
        ("CONTAINER_LOG_EPOCH", &epoch),
        ("IMAGE_NAME", &origin.image),
        ("SYSLOG_IDENTIFIER", &about.tag),
    ];
    let attributes = about.attributes.iter().map(|(key, value)| (field_name(key), value.as_str()));
    let all: BTreeMap<String, &str> =
        own.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(attributes).collect();
    let mut same = Batch::default();
    for (key, value) in all.iter().filter(|(key, _)| !key.is_empty()) {
        field(&mut same, key, value.as_bytes());
    }
    let format = Box::new(Journal { same: same.bytes, ordinal: 0 });
    Ok(Driver { format, route: Route::Plain(Address::Unixgram(SOCKET.into())), needs_receiver: None })
}

/// Converts a key to a journal field name, which may contain only uppercase letters, digits and underscores.
/// Leading underscores are stripped, because journald reserves names that start with an underscore.
fn field_name(key: &str) -> String {
    let plain = |one: char| if one.is_ascii_alphanumeric() { one.to_ascii_uppercase() } else { '_' };
    key.chars().map(plain).skip_while(|one| *one == '_').collect()
}

fn field(batch: &mut Batch, name: &str, value: &[u8]) {
    if value.contains(&b'\n') {
        batch.put(&[name.as_bytes(), b"\n", &(value.len() as u64).to_le_bytes(), value, b"\n"]);
    } else {
        batch.put(&[name.as_bytes(), b"=", value, b"\n"]);
    }
}

struct Journal {
    /// Pre-encoded fields common to all lines.
    same: Vec<u8>,
    ordinal: u64,
}

impl Format for Journal {
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch) {
        self.ordinal += 1;
        field(batch, "MESSAGE", line.text);
        field(batch, "PRIORITY", &[b'0' + line.stream.severity()]);
        field(batch, "SYSLOG_TIMESTAMP", line.time.to_string().as_bytes());
        field(batch, "CONTAINER_LOG_ORDINAL", self.ordinal.to_string().as_bytes());
        if let Some(piece) = line.piece {
            field(batch, "CONTAINER_PARTIAL_ID", piece.id.as_bytes());
            field(batch, "CONTAINER_PARTIAL_ORDINAL", piece.ordinal.to_string().as_bytes());
            field(batch, "CONTAINER_PARTIAL_LAST", piece.is_last.to_string().as_bytes());
            if !piece.is_last {
                field(batch, "CONTAINER_PARTIAL_MESSAGE", b"true");
            }
        }
        batch.put(&[&self.same]);
        batch.end();
    }
}
