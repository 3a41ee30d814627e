//! Lines, and batches of the messages that a format makes of them.

use jiff::Timestamp;

/// The stream of a line.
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

    /// "Informational" and "error" (RFC 5424, 6.2.1).
    pub fn severity(self) -> u8 {
        match self {
            Stream::Stdout => 6,
            Stream::Stderr => 3,
        }
    }
}

/// A line without its newline, or a piece of a long one.
pub(crate) struct Line<'a> {
    pub stream: Stream,
    pub time: Timestamp,
    pub text: &'a [u8],
    pub piece: Option<&'a Partial>,
}

/// What a receiver needs to put a long line together again.
pub(crate) struct Partial {
    /// The same for all pieces of the line.
    pub id: String,
    /// From 1.
    pub ordinal: u32,
    pub is_last: bool,
    /// That of the first piece.
    pub time: Timestamp,
}

/// Makes the messages of one container for one kind of receiver.
pub(crate) trait Format: Send {
    /// Adds the messages of a line: usually one.
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch);
}

/// Messages that are sent together.
#[derive(Default)]
pub(crate) struct Batch {
    pub bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Batch {
    /// Adds to the present message.
    pub fn put(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
    }

    /// Adds a text as a JSON string.
    pub fn put_json(&mut self, text: &[u8]) {
        // Writing to memory does not fail.
        let _ = serde_json::to_writer(&mut self.bytes, &String::from_utf8_lossy(text));
    }

    /// Ends the present message.
    pub fn end(&mut self) {
        self.ends.push(self.bytes.len());
    }

    pub fn messages(&self) -> impl Iterator<Item = &[u8]> {
        std::iter::once(&0).chain(&self.ends).zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end])
    }
}

/// Bytes that nobody else has drawn. They need not be secret, so the clock serves if the kernel does not.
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

/// 64 such hex digits.
pub(crate) fn unique_id() -> String {
    unique::<32>().iter().map(|byte| format!("{byte:02x}")).collect()
}
