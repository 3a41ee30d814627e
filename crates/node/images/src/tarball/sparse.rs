//! Sparse maps, which list the file regions stored in the archive.

use super::HeaderError;
use super::pax::number;

/// Maximum number of segments per file.
pub(super) const MAX_SEGMENTS: usize = 65_536;

/// A data region of a sparse file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment {
    /// Byte offset in the expanded file.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
}

/// Sparse file metadata from PAX records (GNU formats 0.0, 0.1 and 1.0).
#[derive(Clone, Debug, Default)]
pub(super) struct PaxSparse {
    pub name: Option<Vec<u8>>,
    pub real_size: Option<u64>,
    pub map: Vec<Segment>,
    pub pending_offset: Option<u64>,
    pub map_in_data: bool,
}

impl PaxSparse {
    pub fn push(&mut self, segment: Segment) -> Result<(), HeaderError> {
        if self.map.len() == MAX_SEGMENTS {
            return Err(HeaderError::MapTooLong);
        }
        self.map.push(segment);
        Ok(())
    }
}

/// An incremental parser for the sparse map that precedes the data in format 1.0.
#[derive(Debug, Default)]
pub(super) struct MapText {
    count: Option<usize>,
    numbers: Vec<u64>,
}

impl MapText {
    /// Consumes complete lines from `text`. Returns the map once it is fully parsed.
    pub fn feed(&mut self, text: &mut Vec<u8>) -> Result<Option<Vec<Segment>>, HeaderError> {
        while self.count.is_none_or(|count| self.numbers.len() < count * 2) {
            let Some(end) = text.iter().position(|b| *b == b'\n') else {
                return if text.len() > 1024 { Err(HeaderError::MapWithoutNewlines) } else { Ok(None) };
            };
            let line: Vec<u8> = text.drain(..=end).collect();
            let value = number(&line[..end])?.ok_or(HeaderError::MapEmptyNumber)?;
            match self.count {
                Some(_) => self.numbers.push(value),
                None => {
                    let count = usize::try_from(value).ok().filter(|count| *count <= MAX_SEGMENTS);
                    self.count = Some(count.ok_or(HeaderError::MapTooLong)?);
                }
            }
        }
        let segments = self.numbers.as_chunks().0.iter();
        Ok(Some(segments.map(|&[offset, length]| Segment { offset, length }).collect()))
    }
}

/// Validates a sparse map. The segments must be in ascending order and must end within the file's `size`. The
/// segment lengths must add up to `stored` bytes.
pub(super) fn check(map: &[Segment], size: u64, stored: u64) -> Result<(), HeaderError> {
    let mut end = 0u64;
    let mut sum = 0u64;
    for segment in map {
        if segment.offset < end {
            return Err(HeaderError::MapUnordered);
        }
        end = segment.offset.checked_add(segment.length).ok_or(HeaderError::MapOutOfRange)?;
        sum += segment.length;
    }
    if end > size {
        return Err(HeaderError::MapBeyondFile);
    }
    if sum != stored {
        return Err(HeaderError::MapSizeMismatch);
    }
    Ok(())
}
