//! Limits on message headers, which apply to both clients and backends.

/// Maximum size of a header section, in bytes. hyper also buffers up to this much of each HTTP/1.1 body.
pub const MAX_HEADER_BYTES: usize = 256 << 10;
/// Maximum number of HTTP/1.1 header fields. hyper reserves 64 bytes for each while it parses a message.
pub const MAX_HEADER_FIELDS: usize = 500;
