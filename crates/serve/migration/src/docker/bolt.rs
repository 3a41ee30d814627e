//! Read-only parser for bbolt, the metadata database of Docker and containerd.
//!
//! A database is a sequence of pages. The first two are meta pages that point to the root of a B+ tree, and
//! the one with the higher transaction ID is current. A value can be a nested bucket with its own tree,
//! stored inline if it is small. Integers use native byte order.

use crate::error::{Result, on};
use std::collections::BTreeMap;
use std::path::Path;

const MAGIC: u32 = 0xED0C_DAED;
/// Size in bytes of page, element and bucket headers.
const HEADER_LEN: usize = 16;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
/// Number of bytes in a meta page that are covered by the checksum.
const META_LEN: usize = 56;
/// Maximum nesting depth of trees and buckets. Only a corrupt file exceeds it.
const MAX_DEPTH: usize = 64;
/// Maximum number of attempts to read a file that is being modified concurrently.
const MAX_READ_ATTEMPTS: usize = 20;

/// A fully loaded bucket, including its nested buckets.
#[derive(Debug, Default)]
pub struct Bucket {
    pub values: BTreeMap<String, Vec<u8>>,
    pub buckets: BTreeMap<String, Bucket>,
}

impl Bucket {
    /// Returns the nested bucket at `path`.
    pub fn at(&self, path: &[&str]) -> Option<&Bucket> {
        path.iter().try_fold(self, |bucket, name| bucket.buckets.get(*name))
    }

    pub fn text(&self, key: &str) -> Option<&str> {
        std::str::from_utf8(self.values.get(key)?).ok()
    }
}

/// Reads a whole database. If another process commits a transaction during the read, reads the database
/// again.
///
/// bbolt overwrites the pages of a transaction only after a later transaction has committed. If no commit
/// happened during the read, the data is therefore consistent.
pub fn read(path: &Path) -> Result<Bucket> {
    let mut bytes = crate::files::read(path)?;
    for _ in 0..MAX_READ_ATTEMPTS {
        let again = crate::files::read(path)?;
        if newest(&again) == newest(&bytes) {
            return parse(&bytes).ok_or_else(|| on("read", path)("not a valid bbolt database"));
        }
        bytes = again;
    }
    Err(on("read", path)("the file keeps changing"))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Meta {
    transaction: u64,
    page_size: usize,
    root: u64,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn short(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u32::from_ne_bytes(field(bytes, at)?)).ok()
}

fn long(bytes: &[u8], at: usize) -> Option<u64> {
    field(bytes, at).map(u64::from_ne_bytes)
}

/// Computes the 64-bit FNV-1a hash.
fn checksum(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

fn meta(page: &[u8]) -> Option<Meta> {
    let meta = page.get(HEADER_LEN..)?;
    let is_whole =
        field(meta, 0)? == MAGIC.to_ne_bytes() && long(meta, META_LEN)? == checksum(meta.get(..META_LEN)?);
    is_whole.then_some(Meta {
        transaction: long(meta, 48)?,
        page_size: short(meta, 8)?,
        root: long(meta, 16)?,
    })
}

fn newest(file: &[u8]) -> Option<Meta> {
    let first = meta(file);
    let second = file.get(first.as_ref().map_or(rustix::param::page_size(), |first| first.page_size)..);
    first.max(second.and_then(meta))
}

fn parse(file: &[u8]) -> Option<Bucket> {
    let Meta { page_size, root, .. } = newest(file)?;
    let mut pages = Pages { file, page_size, elements: file.len() / HEADER_LEN };
    let mut bucket = Bucket::default();
    pages.collect(pages.page(root)?, &mut bucket, 0)?;
    Some(bucket)
}

struct Pages<'f> {
    file: &'f [u8],
    page_size: usize,
    /// The number of elements that the parser may still visit. The initial value is derived from the file
    /// size. If the pages of a corrupt file form a cycle, this limit ends the traversal.
    elements: usize,
}

impl<'f> Pages<'f> {
    /// Returns the bytes from the start of page `number` to the end of the file. The result is not cut at the
    /// page boundary, because a large value continues on the following pages.
    fn page(&self, number: u64) -> Option<&'f [u8]> {
        self.file.get(usize::try_from(number).ok()?.checked_mul(self.page_size)?..)
    }

    fn collect(&mut self, page: &'f [u8], into: &mut Bucket, depth: usize) -> Option<()> {
        let (kind, count) = (u16::from_ne_bytes(field(page, 8)?), u16::from_ne_bytes(field(page, 10)?));
        self.elements = self.elements.checked_sub(count.into()).filter(|_| depth < MAX_DEPTH)?;
        if !matches!(kind, BRANCH | LEAF) {
            return None;
        }
        for index in 1..=usize::from(count) {
            let element = page.get(index * HEADER_LEN..)?;
            if kind == BRANCH {
                self.collect(self.page(long(element, 8)?)?, into, depth + 1)?;
                continue;
            }
            let (key, rest) = element.get(short(element, 4)?..)?.split_at_checked(short(element, 8)?)?;
            let (key, value) = (String::from_utf8_lossy(key).into_owned(), rest.get(..short(element, 12)?)?);
            if short(element, 0)? & 1 == 0 {
                into.values.insert(key, value.to_vec());
                continue;
            }
            let root = match long(value, 0)? {
                0 => value.get(HEADER_LEN..)?,
                number => self.page(number)?,
            };
            self.collect(root, into.buckets.entry(key).or_default(), depth + 1)?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    /// Returns a network database written by Docker 28.5.2.
    fn sample() -> Vec<u8> {
        let mut bytes = Vec::new();
        let packed = include_bytes!("../../tests/local-kv.db.gz");
        flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut bytes).unwrap();
        bytes
    }

    fn networks(file: &[u8]) -> Option<usize> {
        let keys = parse(file)?.buckets.remove("libnetwork")?.values.into_keys();
        Some(keys.filter(|key| key.contains("/network/v1.0/network/") && key.len() > 64).count())
    }

    #[test]
    fn a_real_file_is_read_through_its_branches() {
        assert_eq!(networks(&sample()), Some(8));
    }

    #[test]
    fn a_torn_meta_page_yields_to_the_other() {
        let file = sample();
        let transaction = |torn: usize| {
            let mut file = file.clone();
            file[torn * 4096 + HEADER_LEN + 20] ^= 1;
            newest(&file).unwrap().transaction
        };
        assert_eq!(transaction(0).abs_diff(transaction(1)), 1);
    }

    #[test]
    fn a_damaged_file_never_ends_the_reader() {
        let file = sample();
        assert_eq!(networks(&file[..3 * 4096]), None);
        for at in (2 * 4096..file.len()).filter(|at| at % 4096 < 48) {
            for byte in [0, 3, 0xff] {
                let mut file = file.clone();
                file[at] = byte;
                networks(&file);
            }
        }
    }
}
