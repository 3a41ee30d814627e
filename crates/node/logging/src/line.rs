//! Log lines and batches of encoded messages.

use jiff::Timestamp;

/// The stream that a line was written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    pub fn name(self) -> &'static str {
        match self {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        }
    }

    /// Returns the syslog severity: Informational for stdout and Error for stderr (RFC 5424, section 6.2.1).
    pub fn severity(self) -> u8 {
        match self {
            Stream::Stdout => 6,
            Stream::Stderr => 3,
        }
    }
}

/// A line without its newline, or a fragment of a long line.
pub(crate) struct Line<'a> {
    pub stream: Stream,
    pub time: Timestamp,
    pub text: &'a [u8],
    pub piece: Option<&'a Partial>,
}

/// Metadata that lets a receiver reassemble a split line.
pub(crate) struct Partial {
    /// ID shared by all fragments of the line.
    pub id: String,
    /// Position of the fragment, starting at 1.
    pub ordinal: u32,
    pub is_last: bool,
    /// Timestamp of the first fragment.
    pub time: Timestamp,
}

/// Encodes one container's lines in a driver's wire format.
pub(crate) trait Format: Send {
    /// Appends the messages for `line`, usually exactly one.
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch);
}

/// Messages that are sent together.
#[derive(Default)]
pub(crate) struct Batch {
    pub bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Batch {
    /// Appends bytes to the current message.
    pub fn put(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
    }

    /// Appends `text` as a JSON string.
    pub fn put_json(&mut self, text: &[u8]) {
        // Writing to memory does not fail.
        let _ = serde_json::to_writer(&mut self.bytes, &String::from_utf8_lossy(text));
    }

    /// Finishes the current message.
    pub fn end(&mut self) {
        self.ends.push(self.bytes.len());
    }

    pub fn messages(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(&0).chain(&self.ends).zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end])
    }
}

/// Returns random bytes for an ID. The bytes need not be secret, so this falls back to the clock if
/// `getrandom` fails.
pub(crate) fn unique<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    if getrandom::fill(&mut bytes).is_err() {
        bytes
            .iter_mut()
            .zip(Timestamp::now().as_nanosecond().to_le_bytes())
            .for_each(|(to, from)| *to = from);
    }
    bytes
}

/// Returns a random ID of 64 hex digits.
pub(crate) fn unique_id() -> String {
    unique::<32>().iter().map(|byte| format!("{byte:02x}")).collect()
}
