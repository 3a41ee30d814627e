//! Directory storage backend. Blobs live in a `gantry_images` content store. Each record is a file, replaced
//! atomically by a rename.

use parking_lot::RwLock;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::StreamExt;
use gantry_images::content::{ContentError, ContentStore, Ingest};
use gantry_model::digest::Digest;

use super::{
    BlobWriter, ChunkStream, FORMAT, FORMAT_RECORD, Result, Stat, Storage, lacks_format, random_name,
};
use crate::problem::Problem;
use crate::range;

/// Storage in a local directory.
#[derive(Debug)]
pub(crate) struct DirStorage {
    root: PathBuf,
    content: ContentStore,
    /// Prevents a directory from being removed while a record is being written. Writing a record takes the
    /// read lock. Removing an empty directory takes the write lock.
    dirs: RwLock<()>,
}

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Problem {
    let path = path.to_path_buf();
    move |source| Problem::Storage(Box::new(ContentError::Io { operation, path, source }))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        other => other.map(Some),
    }
}

impl DirStorage {
    /// Opens or creates the storage at `root`, discarding partial uploads.
    pub fn open(root: &Path, content: ContentStore) -> Result<DirStorage> {
        content.expire_partials(SystemTime::now() + Duration::from_secs(1))?;
        let dir = DirStorage { root: root.to_owned(), content, dirs: RwLock::default() };
        if lacks_format(dir.record(FORMAT_RECORD)?.as_ref().map(|(text, _)| text.as_str()))? {
            dir.put_record(FORMAT_RECORD, &FORMAT.to_string())?;
        }
        Ok(dir)
    }
}

impl Storage for DirStorage {
    fn record(&self, path: &str) -> Result<Option<(String, SystemTime)>> {
        let path = self.root.join(path);
        let read = File::open(&path).and_then(|mut file| {
            let mut text = Vec::new();
            file.read_to_end(&mut text)?;
            Ok((String::from_utf8_lossy(&text).into_owned(), file.metadata()?.modified()?))
        });
        unless_missing(read).map_err(failed("read", &path))
    }

    fn put_record(&self, path: &str, text: &str) -> Result<()> {
        let (target, tmp) = (self.root.join(path), self.content.tmp().join(random_name()?));
        let directory = target.parent().unwrap_or(&self.root);
        let written = File::create_new(&tmp).and_then(|mut out| {
            out.write_all(text.as_bytes())?;
            out.sync_data()
        });
        written.map_err(failed("write", &tmp))?;
        let _stays = self.dirs.read();
        fs::create_dir_all(directory).map_err(failed("create directory", directory))?;
        fs::rename(&tmp, &target).map_err(failed("rename to", &target))?;
        File::open(directory).and_then(|dir| dir.sync_all()).map_err(failed("sync directory", directory))
    }

    fn remove_record(&self, path: &str) -> Result<()> {
        let path = self.root.join(path);
        unless_missing(fs::remove_file(&path)).map(drop).map_err(failed("remove", &path))
    }

    fn list(&self, dir: &str) -> Result<Vec<String>> {
        let dir = self.root.join(dir);
        let mut names = Vec::new();
        let entries = unless_missing(fs::read_dir(&dir)).map_err(failed("list", &dir))?;
        for entry in entries.into_iter().flatten() {
            names.extend(entry.map_err(failed("list", &dir))?.file_name().into_string());
        }
        names.sort();
        Ok(names)
    }

    fn remove_dir(&self, dir: &str) -> Result<()> {
        let path = self.root.join(dir);
        let _alone = self.dirs.write();
        match unless_missing(fs::remove_dir(&path)) {
            Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => {
                Err(failed("remove", &path)(error))
            }
            _ => Ok(()),
        }
    }

    fn stat(&self, digest: &Digest) -> Result<Option<Stat>> {
        match self.content.stat(digest) {
            Err(ContentError::Missing(_)) => Ok(None),
            other => Ok(other.map(|(size, time)| Some(Stat { size, time }))?),
        }
    }

    fn touch(&self, digest: &Digest) -> Result<bool> {
        match self.content.touch(digest) {
            Err(ContentError::Missing(_)) => Ok(false),
            other => Ok(other.map(|()| true)?),
        }
    }

    fn blobs(&self) -> Result<Vec<(Digest, Stat)>> {
        let mut blobs = Vec::new();
        for digest in self.content.list()? {
            blobs.extend(self.stat(&digest)?.map(|stat| (digest, stat)));
        }
        Ok(blobs)
    }

    fn remove_blob(&self, digest: &Digest) -> Result<()> {
        Ok(self.content.remove(digest)?)
    }

    fn blob_writer(&self) -> Result<Box<dyn BlobWriter>> {
        Ok(Box::new(FileBlobWriter { ingest: Some(self.content.ingest()?), content: self.content.clone() }))
    }

    fn document(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        Ok(self.content.read(digest, limit)?)
    }

    fn read(&self, digest: &Digest, range: Range<u64>) -> ChunkStream {
        match self.content.open_blob(digest) {
            Ok(file) => range::of_file(Arc::new(file), range),
            Err(error) => futures_util::stream::iter([Err(io::Error::other(error))]).boxed(),
        }
    }
}

#[derive(Debug)]
struct FileBlobWriter {
    /// `None` after the commit.
    ingest: Option<Ingest>,
    content: ContentStore,
}

impl BlobWriter for FileBlobWriter {
    fn length(&self) -> u64 {
        self.ingest.as_ref().map_or(0, Ingest::length)
    }

    fn append(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.ingest.as_mut().ok_or(Problem::UploadUnknown)?.append(bytes)?)
    }

    fn commit(&mut self, digest: &Digest) -> Result<()> {
        self.ingest.take().ok_or(Problem::UploadUnknown)?.commit(Some(digest), None)?;
        Ok(self.content.touch(digest)?)
    }
}
