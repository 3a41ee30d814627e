//! Digests tell whether a build reads the same files as an earlier one.
//!
//! Names, kinds, modes, owners, extended attributes, link targets and content count, times do not. So a checkout of the same
//! commit on another machine finds the same results. Unlike in BuildKit, access lists count, because they are copied.
//! It does not count where the files come from: a stage that ran again and made the same files leaves later steps as they are.

use super::attributes::Attributes;
use super::index::{Index, Kind, Record};
use super::seen::Seen;
use super::selection::{Object, Scope, Sieve, Verdict, matches};
use super::tree::{DEEPEST, End, Entry, Folder, Origin, Tree, TreeError, xattrs};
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

/// The digest of all files of trees that a `COPY` or `ADD` takes.
///
/// # Errors
/// A source that does not exist.
pub fn of_copy(copy: &Copy, trees: &BTreeMap<Source, Arc<Tree>>) -> Result<Digest> {
    let mut list = Hasher::default();
    for item in &copy.items {
        let Item::Files { from, selection, .. } = item else { continue };
        let Some(tree) = trees.get(from) else { continue };
        let sieve = Sieve::new(selection, &copy.exclude);
        for found in matches(tree, selection)? {
            match found.what {
                Object::File(folder, entry) => {
                    list.update("file ");
                    add(&mut list, &found.name, &of_entry(&folder, &entry, &mut Vec::new())?, None);
                }
                // The folder itself is not copied, so neither its name nor its mode counts.
                Object::Folder(folder) => {
                    let content = Walk::new(&sieve).content(&folder, &Scope::default())?;
                    list.update("folder ");
                    list.update(content.unwrap_or(NOTHING).as_bytes());
                }
            }
        }
        list.update("end ");
    }
    Ok(list.finish())
}

/// The digest of a file or a folder with all that is in it.
pub fn of_path(tree: &Tree, path: &str) -> Result<Digest> {
    let place = tree.find(path)?;
    let folder = place.folder();
    match &place.end {
        End::File(entry) => of_entry(folder, entry, &mut Vec::new()),
        End::Missing(_) => Err(TreeError::NotFound(path.into())),
        End::Folder => {
            let none = Patterns::default();
            let content = Walk::new(&Sieve::open(&none)).content(folder, &Scope::default())?;
            let mut whole = Hasher::default();
            whole.update(of_folder(folder)?.as_bytes());
            whole.update(content.unwrap_or(NOTHING).as_bytes());
            Ok(whole.finish())
        }
    }
}

/// The index of a tree that nobody has sent.
pub(crate) fn index(tree: &Tree) -> Result<Index> {
    let mut index = Index::new();
    list(tree.root(), &mut index, &mut Vec::new())?;
    Ok(index)
}

fn list(folder: &Folder, index: &mut Index, buffer: &mut Vec<u8>) -> Result<()> {
    for entry in folder.list()? {
        let path = folder.path_of(&entry.name);
        let path = path.strip_prefix("/").unwrap_or(&path).as_os_str().as_bytes();
        let stat = match folder.stat(&entry) {
            Err(error) if error.is_gone() => continue,
            other => other?,
        };
        let (size, stamp) = (u64::try_from(stat.st_size).unwrap_or(0), NOTHING);
        let mut add = |kind, size, digest| {
            let added = index.push(&Record { kind, size, stamp, digest, path });
            added.map(drop).map_err(folder.refused("list", &entry.name))
        };
        if entry.kind == FileType::Directory {
            let below = folder.enter(&entry)?;
            add(Kind::Folder, 0, of_folder(&below)?)?;
            list(&below, index, buffer)?;
        } else {
            let size = if entry.kind == FileType::RegularFile { size } else { 0 };
            add(Kind::Other, size, of_entry(folder, &entry, buffer)?)?;
        }
    }
    Ok(())
}

/// Stands where nothing is.
pub(crate) const NOTHING: Digest = Digest::from_bytes([0; 32]);
const PIECE: usize = 128 * 1024;

struct Walk<'a> {
    sieve: &'a Sieve<'a>,
    buffer: Vec<u8>,
}

impl<'a> Walk<'a> {
    fn new(sieve: &'a Sieve<'a>) -> Walk<'a> {
        Walk { sieve, buffer: Vec::new() }
    }

    /// The digest of what is taken of a folder's content; none if that is nothing.
    fn content(&mut self, folder: &Folder, scope: &Scope) -> Result<Option<Digest>> {
        if self.sieve.is_open()
            && let Some((index, numbers)) = folder.records()
        {
            return of_records(index, numbers, 0);
        }
        let mut list = Hasher::default();
        let mut is_empty = true;
        for entry in folder.list()? {
            let is_folder = entry.kind == FileType::Directory;
            let (scope, must_hold) = match self.sieve.judge(scope, &entry.name, is_folder) {
                Verdict::Leave => continue,
                Verdict::Take(scope) => (scope, false),
                Verdict::Enter(scope) => (scope, true),
            };
            if is_folder {
                let below = folder.enter(&entry)?;
                let content = self.content(&below, &scope)?;
                if must_hold && content.is_none() {
                    continue;
                }
                let content = content.unwrap_or(NOTHING);
                add(&mut list, &entry.name, &of_folder(&below)?, Some(&content));
            } else {
                add(&mut list, &entry.name, &of_entry(folder, &entry, &mut self.buffer)?, None);
            }
            is_empty = false;
        }
        Ok((!is_empty).then(|| list.finish()))
    }
}

/// The same as [`Walk::content`] for a whole folder, without a look at the disk.
fn of_records(index: &Index, mut numbers: Range<usize>, depth: usize) -> Result<Option<Digest>> {
    let mut list = None;
    while let Some(number) = numbers.next() {
        let Some(record) = index.get(number).filter(|record| record.kind != Kind::Nothing) else { continue };
        let content = match record.kind {
            Kind::Folder if depth == DEEPEST => {
                return Err(TreeError::TooDeep(OsStr::from_bytes(record.path).into()));
            }
            Kind::Folder => {
                numbers.start += index.count_below(number);
                Some(of_records(index, number + 1..numbers.start, depth + 1)?.unwrap_or(NOTHING))
            }
            _ => None,
        };
        let name = record.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        add(list.get_or_insert_default(), OsStr::from_bytes(name), &record.digest, content.as_ref());
    }
    Ok(list.map(Hasher::finish))
}

fn add(list: &mut Hasher, name: &OsStr, object: &Digest, content: Option<&Digest>) {
    // Names have no NUL, so the list is clear.
    list.update(name.as_bytes());
    list.update([0]);
    list.update(object.as_bytes());
    if let Some(content) = content {
        list.update(content.as_bytes());
    }
}

/// The digest of a folder without its content.
fn of_folder(folder: &Folder) -> Result<Digest> {
    if let Some(known) = folder.known() {
        return Ok(known);
    }
    let Some(stat) = folder.own_stat()? else { return Ok(NOTHING) };
    let attributes = Attributes { xattrs: folder.own_xattrs()?, ..Attributes::of(&stat) };
    Ok(of_object(FileType::Directory, &attributes, &[]))
}

/// The digest of something that is no folder.
fn of_entry(folder: &Folder, entry: &Entry, buffer: &mut Vec<u8>) -> Result<Digest> {
    match look_at(folder, entry, buffer) {
        Err(error) if error.is_gone() => Ok(NOTHING),
        other => other,
    }
}

fn look_at(folder: &Folder, entry: &Entry, buffer: &mut Vec<u8>) -> Result<Digest> {
    if let Some(known) = folder.known_of(entry) {
        return Ok(known);
    }
    let stat = folder.stat(entry)?;
    // Files of the host are looked at again in each build, and few of them change.
    let seen = (folder.origin() == Origin::Foreign).then(|| Seen::of(&stat));
    if let Some(known) = seen.as_ref().and_then(Seen::known) {
        return Ok(known);
    }
    let mut attributes = Attributes::of(&stat);
    let content = match entry.kind {
        FileType::RegularFile => {
            let mut file = folder.open(entry)?;
            let found = xattrs(file.as_fd()).map_err(folder.refused("read attributes of", &entry.name))?;
            attributes.xattrs = found;
            let digest = of_content(&mut file, buffer).map_err(folder.refused("read", &entry.name))?;
            digest.as_bytes().to_vec()
        }
        FileType::Symlink => folder.read_link(entry)?.into_vec(),
        _ => stat.st_rdev.to_le_bytes().to_vec(),
    };
    let digest = of_object(entry.kind, &attributes, &content);
    if let Some(seen) = seen {
        seen.remember(digest);
    }
    Ok(digest)
}

/// The digest of a file's bytes.
fn of_content(file: &mut File, buffer: &mut Vec<u8>) -> io::Result<Digest> {
    let mut content = Hasher::default();
    buffer.resize(PIECE, 0);
    loop {
        match file.read(buffer) {
            Ok(0) => return Ok(content.finish()),
            Ok(count) => content.update(&buffer[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// The digest of something without its name. The content is the digest of a file's bytes, the target of a link, or the number of a
/// device.
pub(crate) fn of_object(kind: FileType, attributes: &Attributes, content: &[u8]) -> Digest {
    let mut text = Vec::with_capacity(64 + content.len());
    // Links have no mode of their own.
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
    Digest::of(&text)
}
