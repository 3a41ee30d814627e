//! Lists the files of built images for export to a client directory.

use gantry_builder::error::Cause;
use gantry_builder::{BindSource, Builder, BuiltImage, Result};
use gantry_buildkit::Exporter;
use gantry_buildkit::session::Tree;
use gantry_images::pack::{TreeEntry, walk};
use gantry_linux::root::{Links, Root};
use gantry_model::build::{Entry, Kind};
use jiff::Timestamp;
use rustix::fs::{FileType, major, minor};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The sorted entries to send. Keeps the images mounted until dropped.
pub(super) struct Listing {
    images: Vec<(Root, BindSource)>,
    entries: std::vec::IntoIter<(Entry, Option<Content>)>,
}

/// The location of an exported file. The first field is the image's position in the list of built images. The
/// second field is the file's path within that image.
pub(super) struct Content(usize, PathBuf);

impl Listing {
    /// Mounts the images and lists their files. Performs blocking I/O.
    pub fn open(builder: &Builder, images: &[(PathBuf, Arc<BuiltImage>)]) -> Result<Listing> {
        let (mut mounted, mut entries) = (Vec::new(), Vec::new());
        for (index, (dir, image)) in images.iter().enumerate() {
            let shown = builder.show(&image.layers)?;
            let failed = |error: &dyn std::error::Error| {
                Cause::Client(format!(
                    "failed to list the image's files: {}",
                    gantry_model::error::chain(error)
                ))
            };
            let root = Root::open(shown.path()).map_err(|error| failed(&error))?;
            let found = walk(&root).map_err(|error| failed(&error))?;
            let first = entries.len();
            if !dir.as_os_str().is_empty() {
                entries.push((entry(dir.clone(), Kind::Directory, 0o755), None));
            }
            list(&root, dir, index, &found, &mut entries);
            if let Some(epoch) = image.epoch {
                entries[first..].iter_mut().for_each(|(entry, _)| entry.modified = epoch);
            }
            mounted.push((root, shown));
        }
        if share_a_dir(images) {
            merge(&mut entries)?;
        }
        Ok(Listing { images: mounted, entries: entries.into_iter() })
    }
}

/// Returns whether several platforms are exported to the same directory.
pub(super) fn share_a_dir(images: &[(PathBuf, Arc<BuiltImage>)]) -> bool {
    matches!(images, [(one, _), (other, _), ..] if one == other)
}

/// Merges the file listings of several platforms into one listing. Fails if two platforms contain the same
/// path, unless that path is a directory in both.
fn merge(entries: &mut Vec<(Entry, Option<Content>)>) -> Result<()> {
    entries.sort_by(|(one, _), (other, _)| one.path.cmp(&other.path));
    entries.dedup_by(|(one, _), (other, _)| {
        one.path == other.path && matches!((&one.kind, &other.kind), (Kind::Directory, Kind::Directory))
    });
    let Some(pair) = entries.windows(2).find(|pair| pair[0].0.path == pair[1].0.path) else { return Ok(()) };
    let path = pair[0].0.path.display();
    Err(Cause::Client(format!(
        "cannot export with platform-split=false because the outputs for multiple platforms contain /{path}"
    ))
    .into())
}

/// Pairs each image with its output directory. Multi-platform builds use subdirectories such as
/// `linux_amd64`, unless overridden by `platform-split`.
pub(super) fn in_dirs(images: &[Arc<BuiltImage>], exporter: &Exporter) -> Vec<(PathBuf, Arc<BuiltImage>)> {
    let dir = |image: &BuiltImage| match exporter.splits_platforms.unwrap_or(images.len() > 1) {
        true => PathBuf::from(image.platform.to_string().replace('/', "_")),
        false => PathBuf::new(),
    };
    let mut images: Vec<_> = images.iter().map(|image| (dir(image), Arc::clone(image))).collect();
    images.sort_by(|one, other| one.0.cmp(&other.0));
    images
}

fn entry(path: PathBuf, kind: Kind, mode: u32) -> Entry {
    let modified = Timestamp::UNIX_EPOCH;
    Entry { path, kind, mode, uid: 0, gid: 0, modified, xattrs: BTreeMap::new() }
}

fn list(
    root: &Root,
    above: &Path,
    image: usize,
    found: &[TreeEntry],
    entries: &mut Vec<(Entry, Option<Content>)>,
) {
    let mut links: HashMap<u64, PathBuf> = HashMap::new();
    for TreeEntry { path, stat } in found {
        let sent = above.join(path);
        let kind = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => Kind::Directory,
            FileType::Symlink => match root.readlink(path) {
                Ok(target) => Kind::Symlink(target),
                Err(_) => continue,
            },
            FileType::CharacterDevice => Kind::CharacterDevice(major(stat.st_rdev), minor(stat.st_rdev)),
            FileType::BlockDevice => Kind::BlockDevice(major(stat.st_rdev), minor(stat.st_rdev)),
            FileType::Fifo => Kind::Fifo,
            FileType::RegularFile => match links.get(&stat.st_ino).filter(|_| stat.st_nlink > 1) {
                Some(first) => Kind::HardLink(first.clone()),
                None => {
                    links.insert(stat.st_ino, sent.clone());
                    Kind::File(u64::try_from(stat.st_size).unwrap_or_default())
                }
            },
            _ => continue,
        };
        let content = matches!(kind, Kind::File(_)).then(|| Content(image, path.clone()));
        let modified = Timestamp::new(stat.st_mtime, i32::try_from(stat.st_mtime_nsec).unwrap_or_default());
        let modified = modified.unwrap_or(Timestamp::UNIX_EPOCH);
        let entry = Entry {
            uid: stat.st_uid,
            gid: stat.st_gid,
            modified,
            ..entry(sent, kind, stat.st_mode & 0o7777)
        };
        entries.push((entry, content));
    }
}

impl Tree for Listing {
    type File = Content;
    type Content = tokio::fs::File;

    async fn next(&mut self) -> io::Result<Option<(Entry, Option<Content>)>> {
        Ok(self.entries.next())
    }

    async fn open(&mut self, Content(image, path): Content) -> io::Result<tokio::fs::File> {
        let file = self.images[image].0.open_regular(&path, Links::Keep).map_err(io::Error::other)?;
        Ok(tokio::fs::File::from_std(file))
    }
}
