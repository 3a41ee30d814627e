//! A note tells the inode of a file in a spare. For a small file it has all that the digest of a layer needs.
//!
//! On the disk it is the inode (8 bytes) and the length of the content (2 bytes). Unless that is [`UNKNOWN`], mode, user and group
//! (4 bytes each), time (8 bytes) and content follow. Numbers have their little end first.

use gantry_images::pack::Face;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// The length of a content that is not noted.
const UNKNOWN: u16 = u16::MAX;

/// What is known of a regular file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Note<'a> {
    pub inode: u64,
    /// Its face and content, if it is small and has no extended attributes.
    pub whole: Option<(Face, &'a [u8])>,
}

impl<'a> Note<'a> {
    /// Gives the number of bytes that were written.
    pub(super) fn write(&self, out: &mut impl Write) -> io::Result<u64> {
        let mut write = |parts: &[&[u8]]| {
            parts.iter().try_fold(0, |sum, part| out.write_all(part).map(|()| sum + part.len() as u64))
        };
        let inode = self.inode.to_le_bytes();
        let length = self.whole.and_then(|(_, content)| content.len().try_into().ok()).unwrap_or(UNKNOWN);
        let Some((face, content)) = self.whole.filter(|_| length != UNKNOWN) else {
            return write(&[&inode, &UNKNOWN.to_le_bytes()]);
        };
        let [mode, uid, gid] = [face.mode, face.uid, face.gid].map(u32::to_le_bytes);
        write(&[&inode, &length.to_le_bytes(), &mode, &uid, &gid, &face.modified.to_le_bytes(), content])
    }

    fn read(rest: &mut &'a [u8]) -> Option<Note<'a>> {
        let (inode, length) = (u64::from_le_bytes(take(rest)?), u16::from_le_bytes(take(rest)?));
        if length == UNKNOWN {
            return Some(Note { inode, whole: None });
        }
        let [mode, uid, gid] = [take(rest)?, take(rest)?, take(rest)?].map(u32::from_le_bytes);
        let face = Face { mode, uid, gid, modified: i64::from_le_bytes(take(rest)?) };
        Some(Note { inode, whole: Some((face, rest.split_off(..usize::from(length))?)) })
    }
}

fn take<const COUNT: usize>(rest: &mut &[u8]) -> Option<[u8; COUNT]> {
    rest.split_off(..COUNT)?.try_into().ok()
}

/// The notes of one spare.
#[derive(Debug)]
pub(crate) struct Notes(Vec<u8>);

impl Notes {
    pub(super) fn read(file: &File, place: &Range<u64>) -> io::Result<Notes> {
        let mut bytes = vec![0; usize::try_from(place.end - place.start).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, place.start)?;
        Ok(Notes(bytes))
    }

    pub fn iter(&self) -> impl Iterator<Item = Note<'_>> {
        let mut rest = self.0.as_slice();
        std::iter::from_fn(move || Note::read(&mut rest))
    }
}
