//! Writes an archive to standard output, or to a file that is replaced atomically.

use crate::error::{Error, Result};
use std::io;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncRead, AsyncWriteExt};

/// Writes an archive to the file `output`, replacing the file atomically. If `output` is `None`, writes the
/// archive to stdout.
pub async fn write_out(mut reader: impl AsyncRead + Unpin, output: Option<&Path>) -> Result<()> {
    let Some(path) = output else {
        let mut stdout = tokio::io::stdout();
        tokio::io::copy(&mut reader, &mut stdout).await.map_err(Error::io("write the archive to STDOUT"))?;
        return stdout.flush().await.map_err(Error::io("write the archive to STDOUT"));
    };
    write_with_mode(reader, path, 0o666).await
}

/// Atomically writes an archive to a file created with `mode`, subject to the umask.
pub async fn write_with_mode(mut reader: impl AsyncRead + Unpin, path: &Path, mode: u32) -> Result<()> {
    let operation = format!("write the archive to {}", path.display());
    // Devices and pipes are written directly; regular files are replaced by a rename.
    let special = std::fs::metadata(path).is_ok_and(|m| !m.is_file());
    let target = if special { path.to_owned() } else { partial_name(path) };
    if !special {
        forget_partial(path);
    }
    // The guard removes the partial file on error or cancellation.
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

/// Removes partial copies of `path` left behind by killed processes.
fn forget_partial(path: &Path) {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let other = entry.file_name();
        let process =
            other.to_str().and_then(|other| other.strip_prefix(&format!(".{name}."))?.parse::<u32>().ok());
        let process = process.and_then(|it| rustix::process::Pid::from_raw(it.try_into().ok()?));
        if process.is_some_and(|it| rustix::process::test_kill_process(it) == Err(rustix::io::Errno::SRCH)) {
            // Best effort: the file may belong to another user.
            let _removed = std::fs::remove_file(entry.path());
        }
    }
}

fn partial_name(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.{}", std::process::id()))
}
