//! Backup sources and destinations: a file, `-` for stdin or stdout, or an S3 object.

use crate::error::{Error, Result};
use crate::output_file::{write_out, write_with_mode};
use futures_util::{StreamExt, TryStreamExt};
use gantry_s3::{Address, Bucket, Writer};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::io::StreamReader;

/// Read buffer size in bytes.
const CHUNK_SIZE: usize = 256 << 10;

/// A byte stream containing a backup.
pub type Reader = Pin<Box<dyn AsyncRead + Send + Sync>>;

/// The source or destination of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupLocation {
    /// Stdout when writing, stdin when reading.
    Standard,
    /// A local file, created with mode 0600.
    File(PathBuf),
    /// An object in an S3 bucket.
    S3(Box<Address>),
}

impl BackupLocation {
    /// Parses `-`, `s3://BUCKET/KEY[?…]` or a path. This is not a clap value parser because clap's error
    /// would echo the value, which may contain a secret.
    pub fn parse(text: &str) -> Result<BackupLocation> {
        match text.split_once("://") {
            None if text == "-" => Ok(BackupLocation::Standard),
            None => Ok(BackupLocation::File(text.into())),
            Some(("s3", _)) => {
                match Address::parse(text).map_err(|error| Error::invalid(error.to_string()))? {
                    dir if dir.key().is_empty() || dir.key().ends_with('/') => {
                        Err(Error::invalid(format!("{dir} has no object key: expected s3://BUCKET/KEY")))
                    }
                    address => Ok(BackupLocation::S3(Box::new(address))),
                }
            }
            Some((scheme, _)) => Err(Error::invalid(format!(
                "unsupported backup location {scheme}://: expected a file, `-` or s3://BUCKET/KEY"
            ))),
        }
    }

    /// Writes the `backup` stream to this location. If a file or S3 object already exists there, it is
    /// replaced only after the whole stream has been read successfully.
    pub async fn write(&self, backup: impl AsyncRead + Unpin) -> Result<()> {
        match self {
            BackupLocation::Standard if io::stdout().is_terminal() => Err(Error::invalid(
                "cannot write a backup to a terminal: specify a file or redirect the output",
            )),
            BackupLocation::Standard => write_out(backup, None).await,
            BackupLocation::File(path) => unless_stopped(write_file(backup, path)).await,
            BackupLocation::S3(address) => {
                let (key, runtime) = (address.key().to_owned(), tokio::runtime::Handle::current());
                let mut writer = Writer::new(
                    &Bucket::open(address).map_err(s3_error)?,
                    key,
                    std::env::temp_dir(),
                    runtime,
                );
                let written = unless_stopped(upload(backup, &mut writer)).await;
                writer.abort().await;
                written
            }
        }
    }

    /// Opens the backup for reading. An incomplete transfer surfaces as a read error.
    pub async fn read(&self) -> Result<Reader> {
        match self {
            BackupLocation::Standard if io::stdin().is_terminal() => Err(Error::invalid(
                "cannot read a backup from a terminal: specify a file or redirect the input",
            )),
            BackupLocation::Standard => Ok(Box::pin(tokio::io::stdin())),
            BackupLocation::File(path) => {
                let file = tokio::fs::File::open(path).await;
                Ok(Box::pin(file.map_err(Error::io(format!("open the backup {self}")))?))
            }
            BackupLocation::S3(address) => {
                let bucket = Bucket::open(address).map_err(s3_error)?;
                let object = bucket.head(address.key()).await.map_err(s3_error)?;
                let object = object.ok_or_else(|| Error::invalid(format!("backup {self} not found")))?;
                let pieces = bucket.read(address.key(), 0..object.size).map_err(io::Error::other).boxed();
                // Request bodies must be `Sync`.
                let mut pieces = parking_lot::Mutex::new(pieces);
                Ok(Box::pin(StreamReader::new(futures_util::stream::poll_fn(move |context| {
                    pieces.get_mut().poll_next_unpin(context)
                }))))
            }
        }
    }
}

impl std::fmt::Display for BackupLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BackupLocation::Standard => f.write_str("-"),
            BackupLocation::File(path) => path.display().fmt(f),
            BackupLocation::S3(address) => address.fmt(f),
        }
    }
}

/// Runs `work` until it completes or the process receives SIGINT or SIGTERM. On a signal, cancels `work` and
/// returns an error. The caller can then clean up partial output before the process exits.
async fn unless_stopped(work: impl Future<Output = Result<()>>) -> Result<()> {
    let listen = |kind| signal(kind).map_err(Error::io("listen for signals"));
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    tokio::select! {
        done = work => done,
        _ = interrupt.recv() => Err(Error::Exit(130)),
        _ = terminate.recv() => Err(Error::Exit(143)),
    }
}

async fn write_file(backup: impl AsyncRead + Unpin, path: &Path) -> Result<()> {
    write_with_mode(tokio::io::BufReader::with_capacity(CHUNK_SIZE, backup), path, 0o600).await?;
    // Sync the directory so that the rename survives a power loss.
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match std::fs::File::open(dir).and_then(|dir| dir.sync_all()) {
        Err(error) if path.is_file() => {
            Err(Error::io(format!("sync the directory {}", dir.display()))(error))
        }
        _ => Ok(()),
    }
}

async fn upload(mut backup: impl AsyncRead + Unpin, writer: &mut Writer) -> Result<()> {
    let mut buffer = vec![0; CHUNK_SIZE];
    loop {
        let count = backup.read(&mut buffer).await.map_err(Error::io("receive the backup"))?;
        if count == 0 {
            return writer.finish().await.map_err(s3_error);
        }
        let mut rest = &buffer[..count];
        while !rest.is_empty() {
            rest = &rest[writer.write(rest).await.map_err(s3_error)?..];
        }
    }
}

fn s3_error(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Library(Box::new(error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn places_are_told_apart() {
        assert_eq!(BackupLocation::parse("-").unwrap(), BackupLocation::Standard);
        assert_eq!(BackupLocation::parse("./-").unwrap(), BackupLocation::File("./-".into()));
        assert_eq!(BackupLocation::parse("s3://b/k?region=r").unwrap().to_string(), "s3://b/k");
        for wrong in ["s3://b", "s3://b/folder/", "gs://b/k", "s3://anna:geheim@b/k"] {
            assert!(!BackupLocation::parse(wrong).unwrap_err().sentence().contains("geheim"));
        }
    }

    #[tokio::test]
    async fn a_stream_that_breaks_leaves_the_former_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let place = BackupLocation::File(path.clone());
        place.write(&b"former"[..]).await.unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let pieces = [Ok(&b"half"[..]), Err(io::Error::other("broken"))];
        place.write(StreamReader::new(futures_util::stream::iter(pieces))).await.unwrap_err();
        let mut text = String::new();
        place.read().await.unwrap().read_to_string(&mut text).await.unwrap();
        assert_eq!((text.as_str(), dir.path().read_dir().unwrap().count()), ("former", 1));
    }
}
