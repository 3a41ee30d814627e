//! Exports a Docker container's log in `json-file` format.
//!
//! Logs of the `local` driver are converted. They consist of protobuf messages, each preceded and followed by
//! its length. Docker uses the same format for its local cache of logs sent to a remote driver.

use crate::error::{Result, on};
use crate::files;
use prost::Message;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// Maximum number of bytes imported from the tail of a log. Matches Gantry's default retention.
pub const MAX_IMPORT_BYTES: u64 = 100 << 20;
/// Assumed ratio for estimating the uncompressed size of a rotated file.
const COMPRESSION_RATIO: u64 = 10;
/// Sanity limit on the message size. Docker splits messages at 16 KiB.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// A current or rotated log file.
struct Part {
    path: PathBuf,
    is_json: bool,
    is_packed: bool,
    /// Number of bytes to import from the tail of the file.
    size: u64,
}

/// A log entry of the `local` driver.
#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    source: String,
    #[prost(int64, tag = "2")]
    time_nano: i64,
    #[prost(bytes, tag = "3")]
    line: Vec<u8>,
    #[prost(message, optional, tag = "5")]
    partial: Option<Partial>,
}

#[derive(Message)]
struct Partial {
    #[prost(bool, tag = "1")]
    last: bool,
}

/// Returns the log files to import, oldest first.
fn parts(dir: &Path) -> Vec<Part> {
    let json = format!("{}-json.log", files::name(dir));
    let names = [json.as_str(), "local-logs/container.log", "container-cached.log"];
    let Some(name) = names.into_iter().find(|name| dir.join(name).exists()) else { return Vec::new() };
    let (mut parts, mut left) = (Vec::new(), MAX_IMPORT_BYTES);
    for age in 0.. {
        let plain = if age == 0 { name.to_owned() } else { format!("{name}.{age}") };
        let mut forms = [(dir.join(&plain), false), (dir.join(format!("{plain}.gz")), true)].into_iter();
        let found = forms.find_map(|(path, is_packed)| Some((path.metadata().ok()?.len(), path, is_packed)));
        let Some((length, path, is_packed)) = found.filter(|_| left > 0) else { break };
        let (size, is_json) = (if is_packed { length * COMPRESSION_RATIO } else { length }, name == json);
        // Only uncompressed JSON lines can be read from an arbitrary offset.
        let size = if is_json && !is_packed { size.min(left) } else { size };
        left = left.saturating_sub(size);
        parts.push(Part { path, is_json, is_packed, size });
    }
    parts.reverse();
    parts
}

/// Estimates how many bytes [`copy`] writes.
pub fn size(dir: &Path) -> u64 {
    parts(dir).iter().map(|part| part.size).sum()
}

/// Copies the tail of the log in the container directory `dir` to `to`. Performs blocking I/O.
pub fn copy(dir: &Path, to: &mut dyn Write) -> Result<()> {
    parts(dir).iter().try_for_each(|part| part.copy(to).map_err(on("copy", &part.path)))
}

impl Part {
    fn copy(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut file = File::open(&self.path)?;
        let start = if self.is_packed { 0 } else { file.metadata()?.len().saturating_sub(self.size) };
        let mut from: Box<dyn BufRead> = match self.is_packed {
            true => Box::new(BufReader::new(flate2::read::GzDecoder::new(file))),
            false => {
                file.seek(SeekFrom::Start(start))?;
                Box::new(BufReader::with_capacity(128 << 10, file))
            }
        };
        if !self.is_json {
            return convert(&mut from, to);
        }
        if start > 0 {
            from.skip_until(b'\n')?;
        }
        // Drop a final line that a crash truncated, or the next entry would be appended to it.
        let mut line = Vec::new();
        while from.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            to.write_all(&line)?;
            line.clear();
        }
        Ok(())
    }
}

/// Converts `local` driver entries to JSON lines, stopping at the first incomplete entry.
fn convert(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
    let mut next = || {
        let mut length = [0; 4];
        from.read_exact(&mut length).ok()?;
        let length =
            usize::try_from(u32::from_be_bytes(length)).ok().filter(|length| *length <= MAX_MESSAGE_BYTES)?;
        let mut message = vec![0; length + 4];
        from.read_exact(&mut message).ok()?;
        Entry::decode(&message[..length]).ok()
    };
    while let Some(mut entry) = next() {
        if entry.partial.is_none_or(|partial| partial.last) {
            entry.line.push(b'\n');
        }
        let time = jiff::Timestamp::from_nanosecond(entry.time_nano.into()).unwrap_or_default();
        let line = serde_json::json!({ "log": String::from_utf8_lossy(&entry.line), "stream": entry.source, "time": time });
        writeln!(to, "{line}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(files: &[(&str, &[u8])]) -> String {
        let place = tempfile::tempdir().unwrap();
        let dir = place.path().join("id");
        std::fs::create_dir_all(dir.join("local-logs")).unwrap();
        for (name, content) in files {
            std::fs::write(dir.join(name), content).unwrap();
        }
        let mut log = Vec::new();
        copy(&dir, &mut log).unwrap();
        String::from_utf8(log).unwrap()
    }

    #[test]
    fn rotated_files_come_first_and_half_a_line_is_dropped() {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(b"1\n").unwrap();
        let packed = packed.finish().unwrap();
        let files: [(&str, &[u8]); 3] =
            [("id-json.log", b"3\n{\"lo"), ("id-json.log.1", b"2\n"), ("id-json.log.2.gz", &packed)];
        assert_eq!(copied(&files), "1\n2\n3\n");
        assert_eq!(copied(&[]), "");
    }

    #[test]
    fn messages_of_the_local_driver_become_lines() {
        // Docker 28.5.2 wrote this for `echo out`.
        let one = b"\0\0\0\x17\n\x06stdout\x10\xbe\xbb\xe0\xa3\xd1\xc5\xa4\xfa\x18\x1a\x03out\0\0\0\x17";
        let log = copied(&[("local-logs/container.log", &[&one[..], &one[..9]].concat())]);
        assert!(log.starts_with(r#"{"log":"out\n","stream":"stdout","time":"2026-12-25T18:21:13."#), "{log}");
        assert_eq!(log.lines().count(), 1);
    }
}
