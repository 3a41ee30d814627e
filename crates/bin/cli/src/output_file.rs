//! Writes an archive to standard output, or to a file that is replaced atomically.

use crate::error::{Error, Result};
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncRead, AsyncWriteExt};

/// Writes an archive to a file or to stdout. The file appears whole or not at all.
pub async fn write_out(mut reader: impl AsyncRead + Unpin, output: Option<&Path>) -> Result<()> {
    let Some(path) = output else {
        let mut stdout = tokio::io::stdout();
        tokio::io::copy(&mut reader, &mut stdout).await.map_err(Error::io("write the archive to STDOUT"))?;
        return stdout.flush().await.map_err(Error::io("write the archive to STDOUT"));
    };
    write_with_mode(reader, path, 0o666).await
}

/// Writes an archive to a file that appears whole or not at all, with this mode less the umask.
pub async fn write_with_mode(mut reader: impl AsyncRead + Unpin, path: &Path, mode: u32) -> Result<()> {
    let operation = format!("write the archive to {}", path.display());
    // A device or a pipe is written directly. A file is replaced.
    let special = std::fs::metadata(path).is_ok_and(|m| !m.is_file());
    let target = if special { path.to_owned() } else { partial_name(path) };
    if !special {
        forget_partial(path);
    }
    // What is left of it goes when this function ends, also if the caller stops waiting.
    let partial = if special { None } else { Some(tempfile::TempPath::try_from_path(&target)) };
    let _partial = partial.transpose().map_err(Error::io(operation.clone()))?;
    let copied: io::Result<()> = async {
        let mut file = tokio::fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode)
            .open(&target)
            .await?;
        tokio::io::copy(&mut reader, &mut file).await?;
        file.flush().await?;
        if !special {
            file.sync_all().await?;
            tokio::fs::rename(&target, path).await?;
        }
        Ok(())
    }
    .await;
    copied.map_err(Error::io(operation))
}

/// Removes what killed processes have left of this file.
fn forget_partial(path: &Path) {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let other = entry.file_name();
        let process =
            other.to_str().and_then(|other| other.strip_prefix(&format!(".{name}."))?.parse::<u32>().ok());
        if process.is_some_and(|process| !Path::new(&format!("/proc/{process}")).exists()) {
            // Another user's file may have to stay.
            let _removed = std::fs::remove_file(entry.path());
        }
    }
}

fn partial_name(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.{}", std::process::id()))
}
