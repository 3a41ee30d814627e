//! Limits that apply to both clients and backends.

use std::time::Duration;

/// Maximum size of a header section, in bytes. hyper also buffers up to this much of each HTTP/1.1 body.
pub const MAX_HEADER_BYTES: usize = 256 << 10;
/// Maximum number of HTTP/1.1 header fields. hyper reserves 64 bytes for each while it parses a message.
pub const MAX_HEADER_FIELDS: usize = 500;
/// Maximum time for which a client connection or an HTTP/2 stream may accept no data. It is long because
/// users pause videos and downloads.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
