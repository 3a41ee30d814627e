//! Reads a database of bbolt, in which Docker and containerd keep their records.
//!
//! The file consists of pages. The first two name the root of a B+ tree, and the one of the later transaction counts. A value
//! may be a bucket: a further tree, whose only page stands in the value itself if it is small. Numbers have the host's order.

use crate::error::{Result, on};
use std::collections::BTreeMap;
use std::path::Path;

const MAGIC: u32 = 0xED0C_DAED;
/// Bytes of a page's header, of an element's, and of a bucket's.
const HEADER_LEN: usize = 16;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
/// Bytes of a meta page that its checksum covers.
const META_LEN: usize = 56;
/// No honest file nests trees and buckets deeper.
const MAX_DEPTH: usize = 64;
/// So many times a file is read that changes meanwhile.
const MAX_READ_ATTEMPTS: usize = 20;

/// A bucket with all that it holds.
#[derive(Debug, Default)]
pub struct Bucket {
    pub values: BTreeMap<String, Vec<u8>>,
    pub buckets: BTreeMap<String, Bucket>,
}

impl Bucket {
    /// The bucket at the end of a path.
    pub fn at(&self, path: &[&str]) -> Option<&Bucket> {
        path.iter().try_fold(self, |bucket, name| bucket.buckets.get(*name))
    }

    pub fn text(&self, key: &str) -> Option<&str> {
        std::str::from_utf8(self.values.get(key)?).ok()
    }
}

/// Reads the whole file. Its owner may be writing: pages of a transaction are used again only after a later one.
pub fn read(path: &Path) -> Result<Bucket> {
    let mut bytes = crate::files::read(path)?;
    for _ in 0..MAX_READ_ATTEMPTS {
        let again = crate::files::read(path)?;
        if newest(&again) == newest(&bytes) {
            return parse(&bytes).ok_or_else(|| on("read", path)("it is no whole database of bbolt"));
        }
        bytes = again;
    }
    Err(on("read", path)("it changes all the time"))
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

/// FNV-1a.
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
    /// So many more the file can hold. Pages that refer to each other in a circle use them up.
    elements: usize,
}

impl<'f> Pages<'f> {
    /// A page and all behind it, because long values run over its end.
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

    /// The networks of Docker 28.5.2.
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
