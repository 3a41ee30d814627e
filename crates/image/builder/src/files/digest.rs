//! Content digests of source files, used in cache keys.
//!
//! A digest covers names, file types, modes, owners, extended attributes, symlink targets and content. It
//! excludes timestamps, so checkouts of one commit on different machines share cache entries. Unlike in
//! BuildKit, ACLs are included, because they are copied. The origin of the files is excluded, so rerunning a
//! stage with identical output does not invalidate later steps.

use super::attributes::Attributes;
use super::index::{Index, Kind, Record};
use super::selection::{Object, Scope, SelectionFilter, Verdict, matches};
use super::stat_cache::StatKey;
use super::tree::{Entry, MAX_DEPTH, Origin, PathEnd, Tree, TreeDir, xattrs};
use crate::error::TreeError;
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Copy, Item, Source};
use gantry_images::hasher::Hasher;
use gantry_model::digest::Digest;
use rustix::fs::FileType;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::sync::Arc;

type Result<T> = std::result::Result<T, TreeError>;

/// Computes the digest of the files that a `COPY` or `ADD` selects from `trees`.
///
/// # Errors
///
/// Fails if a source does not exist or cannot be read.
pub fn of_copy(copy: &Copy, trees: &BTreeMap<Source, Arc<Tree>>) -> Result<Digest> {
    let mut list = Hasher::default();
    for item in &copy.items {
        let Item::Files { from, selection, .. } = item else { continue };
        let Some(tree) = trees.get(from) else { continue };
        let sieve = SelectionFilter::new(selection, &copy.exclude);
        for found in matches(tree, selection)? {
            match found.what {
                Object::File(dir, entry) => {
                    list.update("file ");
                    add(&mut list, &found.name, &of_entry(&dir, &entry, &mut Vec::new())?, None);
                }
                // Only the contents are copied, so the directory's own name and mode are excluded.
                Object::Dir(dir) => {
                    let content = Walk::new(&sieve).content(&dir, &Scope::default())?;
                    list.update("folder ");
                    list.update(content.unwrap_or(ZERO_DIGEST).as_bytes());
                }
            }
        }
        list.update("end ");
    }
    Ok(list.finish())
}

/// Computes the digest of a file, or of a directory and its contents.
///
/// # Errors
///
/// Fails if `path` does not exist, or if it or any entry below it cannot be read.
pub fn of_path(tree: &Tree, path: &str) -> Result<Digest> {
    let place = tree.find(path)?;
    let dir = place.dir();
    match &place.end {
        PathEnd::File(entry) => of_entry(dir, entry, &mut Vec::new()),
        PathEnd::Missing(_) => Err(TreeError::NotFound(path.into())),
        PathEnd::Dir => {
            let none = Patterns::default();
            let content = Walk::new(&SelectionFilter::open(&none)).content(dir, &Scope::default())?;
            let mut whole = Hasher::default();
            whole.update(of_dir(dir)?.as_bytes());
            whole.update(content.unwrap_or(ZERO_DIGEST).as_bytes());
            Ok(whole.finish())
        }
    }
}

/// Builds the index of a locally created tree by scanning it.
pub(crate) fn index(tree: &Tree) -> Result<Index> {
    let mut index = Index::new();
    list(tree.root(), &mut index, &mut Vec::new())?;
    Ok(index)
}

fn list(dir: &TreeDir, index: &mut Index, buffer: &mut Vec<u8>) -> Result<()> {
    for entry in dir.list()? {
        let path = dir.path_of(&entry.name);
        let path = path.strip_prefix("/").unwrap_or(&path).as_os_str().as_bytes();
        let stat = match dir.stat(&entry) {
            Err(error) if error.is_gone() => continue,
            other => other?,
        };
        let (size, stamp) = (u64::try_from(stat.st_size).unwrap_or(0), ZERO_DIGEST);
        let mut add = |kind, size, digest| {
            let added = index.push(&Record { kind, size, stamp, digest, path });
            added.map(drop).map_err(dir.refused("list", &entry.name))
        };
        if entry.kind == FileType::Directory {
            let below = dir.enter(&entry)?;
            add(Kind::Dir, 0, of_dir(&below)?)?;
            list(&below, index, buffer)?;
        } else {
            let size = if entry.kind == FileType::RegularFile { size } else { 0 };
            add(Kind::Other, size, of_entry(dir, &entry, buffer)?)?;
        }
    }
    Ok(())
}

/// Placeholder for missing or empty content.
pub(crate) const ZERO_DIGEST: Digest = Digest::from_bytes([0; 32]);
const CHUNK_SIZE: usize = 128 * 1024;

struct Walk<'a> {
    sieve: &'a SelectionFilter<'a>,
    buffer: Vec<u8>,
}

impl<'a> Walk<'a> {
    fn new(sieve: &'a SelectionFilter<'a>) -> Walk<'a> {
        Walk { sieve, buffer: Vec::new() }
    }

    /// Computes the digest of a directory's selected contents, or `None` if nothing is selected.
    fn content(&mut self, dir: &TreeDir, scope: &Scope) -> Result<Option<Digest>> {
        if self.sieve.is_open()
            && let Some((index, numbers)) = dir.records()
        {
            return of_records(index, numbers, 0);
        }
        let mut list = Hasher::default();
        let mut is_empty = true;
        for entry in dir.list()? {
            let is_dir = entry.kind == FileType::Directory;
            let (scope, must_hold) = match self.sieve.classify(scope, &entry.name, is_dir) {
                Verdict::Leave => continue,
                Verdict::Take(scope) => (scope, false),
                Verdict::Enter(scope) => (scope, true),
            };
            if is_dir {
                let below = dir.enter(&entry)?;
                let content = self.content(&below, &scope)?;
                if must_hold && content.is_none() {
                    continue;
                }
                let content = content.unwrap_or(ZERO_DIGEST);
                add(&mut list, &entry.name, &of_dir(&below)?, Some(&content));
            } else {
                add(&mut list, &entry.name, &of_entry(dir, &entry, &mut self.buffer)?, None);
            }
            is_empty = false;
        }
        Ok((!is_empty).then(|| list.finish()))
    }
}

/// Computes the digest of a directory's contents from the index, without reading the files. The result equals
/// the digest that [`Walk::content`] computes when no filter is set.
fn of_records(index: &Index, mut numbers: Range<usize>, depth: usize) -> Result<Option<Digest>> {
    let mut list = None;
    while let Some(number) = numbers.next() {
        let Some(record) = index.get(number).filter(|record| record.kind != Kind::Nothing) else { continue };
        let content = match record.kind {
            Kind::Dir if depth == MAX_DEPTH => {
                return Err(TreeError::TooDeep(OsStr::from_bytes(record.path).into()));
            }
            Kind::Dir => {
                numbers.start += index.count_below(number);
                Some(of_records(index, number + 1..numbers.start, depth + 1)?.unwrap_or(ZERO_DIGEST))
            }
            _ => None,
        };
        let name = record.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        add(list.get_or_insert_default(), OsStr::from_bytes(name), &record.digest, content.as_ref());
    }
    Ok(list.map(Hasher::finish))
}

fn add(list: &mut Hasher, name: &OsStr, object: &Digest, content: Option<&Digest>) {
    // Names cannot contain NUL, so the encoding is unambiguous.
    list.update(name.as_bytes());
    list.update([0]);
    list.update(object.as_bytes());
    if let Some(content) = content {
        list.update(content.as_bytes());
    }
}

/// Computes the digest of a directory's own metadata.
fn of_dir(dir: &TreeDir) -> Result<Digest> {
    if let Some(known) = dir.known() {
        return Ok(known);
    }
    let Some(stat) = dir.own_stat()? else { return Ok(ZERO_DIGEST) };
    let attributes = Attributes { xattrs: dir.own_xattrs()?, ..Attributes::from_stat(&stat) };
    Ok(of_object(FileType::Directory, &attributes, &[]))
}

/// Computes the digest of a non-directory entry.
fn of_entry(dir: &TreeDir, entry: &Entry, buffer: &mut Vec<u8>) -> Result<Digest> {
    match look_at(dir, entry, buffer) {
        Err(error) if error.is_gone() => Ok(ZERO_DIGEST),
        other => other,
    }
}

fn look_at(dir: &TreeDir, entry: &Entry, buffer: &mut Vec<u8>) -> Result<Digest> {
    if let Some(known) = dir.known_of(entry) {
        return Ok(known);
    }
    let stat = dir.stat(entry)?;
    // Host files are scanned in every build but rarely change, so cache their digests.
    let seen = (dir.origin() == Origin::Foreign).then(|| StatKey::from_stat(&stat));
    if let Some(known) = seen.as_ref().and_then(StatKey::known) {
        return Ok(known);
    }
    let mut attributes = Attributes::from_stat(&stat);
    let content = match entry.kind {
        FileType::RegularFile => {
            let mut file = dir.open(entry)?;
            let found = xattrs(file.as_fd()).map_err(dir.refused("read attributes of", &entry.name))?;
            attributes.xattrs = found;
            let digest = of_content(&mut file, buffer).map_err(dir.refused("read", &entry.name))?;
            digest.as_bytes().to_vec()
        }
        FileType::Symlink => dir.read_link(entry)?.into_vec(),
        _ => stat.st_rdev.to_le_bytes().to_vec(),
    };
    let digest = of_object(entry.kind, &attributes, &content);
    if let Some(seen) = seen {
        seen.remember(digest);
    }
    Ok(digest)
}

/// Hashes a file's content.
fn of_content(file: &mut File, buffer: &mut Vec<u8>) -> io::Result<Digest> {
    let mut content = Hasher::default();
    buffer.resize(CHUNK_SIZE, 0);
    loop {
        match file.read(buffer) {
            Ok(0) => return Ok(content.finish()),
            Ok(count) => content.update(&buffer[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Computes the digest of an entry, excluding its name. `content` is a file's content digest, a symlink
/// target or a device number.
pub(crate) fn of_object(kind: FileType, attributes: &Attributes, content: &[u8]) -> Digest {
    let mut text = Vec::with_capacity(64 + content.len());
    // The mode of a symlink is meaningless.
    let mode = if kind == FileType::Symlink { 0 } else { attributes.mode };
    let (uid, gid) = attributes.owner.unwrap_or_default();
    for number in [kind.as_raw_mode(), mode, uid, gid] {
        text.extend_from_slice(&number.to_le_bytes());
    }
    for (name, value) in &attributes.xattrs {
        text.extend_from_slice(name.as_bytes());
        text.push(0);
        text.extend_from_slice(&(value.len() as u64).to_le_bytes());
        text.extend_from_slice(value);
    }
    text.push(0);
    text.extend_from_slice(content);
    Digest::from_content(&text)
}
