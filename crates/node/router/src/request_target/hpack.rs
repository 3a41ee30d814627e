//! Encodes the `:path` in HPACK header blocks (RFC 7541), without decoding the other fields.
//!
//! An encoded path is longer than the client's, so adding it to the server's dynamic table would evict
//! entries that the client still refers to. It is kept out of that table instead. References to it are
//! replaced by the path, and references to older entries are renumbered. The server's table then evicts later
//! than the client's, which is harmless, because indexes count from the newest entry.

use httlib_huffman::DecoderSpeed;
use std::collections::VecDeque;

/// The indexes of the two entries of the static table that are named `:path`.
const PATH_INDEXES: [usize; 2] = [4, 5];
/// The index of the newest entry of the dynamic table.
const FIRST_DYNAMIC_INDEX: usize = 62;
/// The size of the client's dynamic table, in bytes, and what each entry takes besides its name and value.
const TABLE_SIZE: usize = 4096;
const ENTRY_OVERHEAD: usize = 32;
/// The first bits of each representation, and the number of bits that are left for its integer (section 6).
const INDEXED: (u8, u32) = (0x80, 7);
const INDEXING: (u8, u32) = (0x40, 6);
const SIZE_UPDATE: (u8, u32) = (0x20, 5);
const NEVER_INDEXED: (u8, u32) = (0x10, 4);
const NOT_INDEXED: (u8, u32) = (0x00, 4);
/// The same for the length of a string without Huffman coding (section 5.2).
const RAW_STRING: (u8, u32) = (0x00, 7);

/// The difference between the dynamic tables of the client and the server.
#[derive(Debug, Default)]
pub struct PathEncoder {
    /// The number of entries that the client has ever added.
    added: usize,
    /// The entries that the server lacks, newest first.
    withheld: VecDeque<Entry>,
}

#[derive(Debug)]
struct Entry {
    /// The value of `added` that includes this entry.
    number: usize,
    /// A lower bound for the entry's size in the client's table, in bytes.
    size: usize,
    encoded: Vec<u8>,
}

impl PathEncoder {
    /// Appends the connection's next header block to `output`. Returns `None` if the block is malformed or
    /// `output` exceeds `limit` bytes.
    pub fn rewrite(&mut self, mut block: &[u8], output: &mut Vec<u8>, limit: usize) -> Option<()> {
        while let Some(first) = block.first() {
            let kinds = [INDEXED, INDEXING, SIZE_UPDATE, NEVER_INDEXED];
            let kind = kinds.into_iter().find(|(bits, _)| first & bits != 0).unwrap_or(NOT_INDEXED);
            let index = read_integer(&mut block, kind.1)?;
            match kind {
                SIZE_UPDATE => write_integer(output, kind, index),
                INDEXED => match self.resolve(index) {
                    Ok(index) => write_integer(output, kind, index),
                    Err(entry) => write_path(output, &entry.encoded),
                },
                _ => self.literal(kind, index, &mut block, output)?,
            }
            if output.len() > limit {
                return None;
            }
        }
        Some(())
    }

    /// Returns the server's index for one of the client's, or the entry if the server lacks it.
    fn resolve(&self, index: usize) -> Result<usize, &Entry> {
        let Some(age) = index.checked_sub(FIRST_DYNAMIC_INDEX) else { return Ok(index) };
        let newer = self.withheld.partition_point(|entry| self.added - entry.number < age);
        match self.withheld.get(newer) {
            Some(entry) if self.added - entry.number == age => Err(entry),
            _ => Ok(index - newer),
        }
    }

    /// Copies a literal field whose name has the client's `index`, or follows as a string if that is 0.
    fn literal(
        &mut self,
        kind: (u8, u32),
        index: usize,
        block: &mut &[u8],
        output: &mut Vec<u8>,
    ) -> Option<()> {
        let (index, strings) = (self.resolve(index).unwrap_or(PATH_INDEXES[0]), *block);
        if index == 0 {
            read_string(block)?;
        }
        let (is_huffman, mut value) = read_string(block)?;
        self.added += usize::from(kind == INDEXING);
        if PATH_INDEXES.contains(&index) {
            let mut decoded = Vec::new();
            if is_huffman {
                httlib_huffman::decode(value, &mut decoded, DecoderSpeed::FourBits).ok()?;
                value = &decoded;
            }
            let encoded = super::encode(value);
            if encoded != value {
                write_path(output, &encoded);
                if kind == INDEXING {
                    self.withhold(Entry { number: self.added, size: value.len() + ENTRY_OVERHEAD, encoded });
                }
                return Some(());
            }
        }
        write_integer(output, kind, index);
        output.extend_from_slice(&strings[..strings.len() - block.len()]);
        Some(())
    }

    /// Records an entry, and forgets those that the client must have evicted.
    fn withhold(&mut self, entry: Entry) {
        self.withheld.push_front(entry);
        let mut size = 0;
        self.withheld.retain(|entry| {
            size += entry.size;
            size <= TABLE_SIZE
        });
    }
}

/// Reads an integer with a prefix of `bits` bits (section 5.1).
fn read_integer(input: &mut &[u8], bits: u32) -> Option<usize> {
    let limit = (1 << bits) - 1;
    let mut value = usize::from(*input.split_off_first()?) & limit;
    if value < limit {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = input.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Reads a string literal. Returns whether it uses Huffman coding, and its bytes as they were sent.
fn read_string<'a>(input: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let is_huffman = input.first()? & 0x80 != 0;
    let length = read_integer(input, RAW_STRING.1)?;
    Some((is_huffman, input.split_off(..length)?))
}

fn write_integer(output: &mut Vec<u8>, (first_bits, bits): (u8, u32), value: usize) {
    let limit = (1 << bits) - 1;
    output.push(first_bits | value.min(limit) as u8);
    let Some(mut rest) = value.checked_sub(limit) else { return };
    while rest >= 0x80 {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}

fn write_path(output: &mut Vec<u8>, path: &[u8]) {
    write_integer(output, NOT_INDEXED, PATH_INDEXES[0]);
    write_integer(output, RAW_STRING, path.len());
    output.extend_from_slice(path);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewrite(encoder: &mut PathEncoder, block: &[u8]) -> Option<Vec<u8>> {
        let mut output = Vec::new();
        encoder.rewrite(block, &mut output, 1000).map(|()| output)
    }

    #[test]
    fn only_the_path_is_encoded_with_and_without_huffman_coding() {
        let others = b"\x3f\xe1\x1f\x82\x41\x01\"\x00\x01a\x01<\x1f\x01\x01<\x04\x05/?%22".as_slice();
        let block = |flag: u8, path: &[u8]| [others, &[0x04, flag | path.len() as u8], path, others].concat();
        let (path, mut coded) = (b"/\"`\xe9\xc3\xa9?\"`<>", Vec::new());
        httlib_huffman::encode(path, &mut coded).expect("any byte can be coded");
        for input in [block(0, path), block(0x80, &coded)] {
            let expected = block(0, "/\"%60%E9é?%22`%3C%3E".as_bytes());
            assert_eq!(rewrite(&mut PathEncoder::default(), &input), Some(expected));
        }
    }

    #[test]
    fn references_skip_the_entries_that_the_server_lacks() {
        let encoder = &mut PathEncoder::default();
        let added = rewrite(encoder, b"\x40\x01a\x01b\x44\x02/<\x40\x01c\x01d").expect("a valid block");
        assert_eq!(added, b"\x40\x01a\x01b\x04\x04/%3C\x40\x01c\x01d");
        assert_eq!(rewrite(encoder, b"\xbe\xbf\xc0").expect("a valid block"), b"\xbe\x04\x04/%3C\xbf");
        // Literals that take their names from the path and from `a`.
        let names = rewrite(encoder, b"\x0f\x30\x01/\x0f\x31\x01e").expect("a valid block");
        assert_eq!(names, b"\x04\x01/\x0f\x30\x01e");
    }

    #[test]
    fn memory_and_output_are_bounded() {
        let encoder = &mut PathEncoder::default();
        for _ in 0..1000 {
            rewrite(encoder, b"\x44\x02/<").expect("a valid block");
        }
        assert_eq!(encoder.withheld.len(), TABLE_SIZE / (2 + ENTRY_OVERHEAD));
        assert_eq!(rewrite(encoder, &[0xbe; 200]), None);
    }

    #[test]
    fn integers_follow_the_specification() {
        for (value, bytes) in [(10, &[10][..]), (31, &[31, 0]), (1337, &[31, 154, 10])] {
            let mut output = Vec::new();
            write_integer(&mut output, (0, 5), value);
            assert_eq!((output.as_slice(), read_integer(&mut &*output, 5)), (bytes, Some(value)));
        }
    }
}
