//! `gantry cp`: copies files between the host and a container, as tar archives over the API.

use crate::client::{Call, frames};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::unpack::Owners;
use base64::Engine as _;
use clap::Args;
use gantry_api::container::PathStat;
use gantry_endpoints::docker::{GetArchive, PutArchive, StatArchive};
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use tokio::io::AsyncWriteExt;
use tokio_util::io::SyncIoBridge;

/// Arguments of `gantry cp`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Archive mode (copy all uid/gid information)
    #[arg(short, long)]
    pub archive: bool,
    /// Always follow symlinks in SRC_PATH
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// Suppress progress output during copy
    #[arg(short, long)]
    pub quiet: bool,
    /// CONTAINER:SRC_PATH, SRC_PATH, or - for a tar archive on STDIN
    pub source: String,
    /// DEST_PATH, CONTAINER:DEST_PATH, or - for a tar archive on STDOUT
    pub destination: String,
}

/// Splits `container:path`. The container is `None` for a host path.
fn split(text: &str) -> (Option<&str>, &str) {
    if text.starts_with('/') || text.starts_with('.') {
        return (None, text);
    }
    match text.split_once(':') {
        Some((container, path)) => (Some(container), path),
        None => (None, text),
    }
}

/// Copies files to or from a container.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let (source, destination) = (split(&arguments.source), split(&arguments.destination));
    match (source, destination) {
        ((Some(container), from), (None, to)) => copy_out(container, from, to, &arguments, context).await,
        ((None, from), (Some(container), to)) => copy_in(from, container, to, &arguments, context).await,
        ((Some(_), _), (Some(_), _)) => Err(Error::invalid("copying between containers is not supported")),
        _ => Err(Error::invalid("must specify at least one container source")),
    }
}

/// Returns the metadata of a path inside a container.
async fn stat(container: &str, inside: &str, context: &Context) -> Result<PathStat> {
    let response = context.client.send(StatArchive { id: container.into(), path: inside.into() }).await?;
    let header = response.headers().get("x-docker-container-path-stat").map(|h| h.as_bytes().to_vec());
    let decoded = header.and_then(|text| base64::engine::general_purpose::STANDARD.decode(text).ok());
    decoded.and_then(|bytes| serde_json::from_slice(&bytes).ok()).ok_or_else(|| {
        Error::Stream(format!("the daemon returned no file information for {container}:{inside}"))
    })
}

/// Go's `os.ModeDir` and `os.ModeSymlink`.
const MODE_DIR: u32 = 1 << 31;
const MODE_SYMLINK: u32 = 1 << 27;

fn absolute_inside(text: &str) -> String {
    if text.starts_with('/') { text.to_owned() } else { format!("/{text}") }
}

async fn copy_out(
    container: &str,
    from: &str,
    to: &str,
    arguments: &Arguments,
    context: &Context,
) -> Result<()> {
    let mut from = absolute_inside(from);
    if arguments.follow_link {
        let found = stat(container, &from, context).await?;
        let target = &found.link_target;
        if found.mode & MODE_SYMLINK != 0 && !target.is_empty() {
            from = if target.starts_with('/') {
                target.to_owned()
            } else {
                let parent = Path::new(&from).parent().unwrap_or(Path::new("/"));
                parent.join(target).display().to_string()
            };
        }
    }
    let response = context.client.send(GetArchive { id: container.into(), path: from.clone() }).await?;
    let mut reader = frames::reader(response);
    if to == "-" {
        let mut stdout = tokio::io::stdout();
        tokio::io::copy(&mut reader, &mut stdout).await.map_err(Error::io("write the archive to STDOUT"))?;
        return stdout.flush().await.map_err(Error::io("write the archive to STDOUT"));
    }
    let name = from.trim_end_matches('/').rsplit('/').next().unwrap_or_default().to_owned();
    let contents_only = from.ends_with("/.") || name.is_empty();
    let target = PathBuf::from(to);
    let ownership = arguments.archive;
    let bridge = SyncIoBridge::new(Box::pin(reader));
    let unpacked =
        gantry_task::spawn_blocking(move || unpack(bridge, &name, contents_only, &target, ownership)).await;
    let count = unpacked.map_err(|e| Error::Stream(e.to_string()))??;
    if !arguments.quiet {
        eprintln!("Successfully copied {} to {to}", crate::units::size(count as i64));
    }
    Ok(())
}

/// Extracts the archive entry `name`. If `target` is a directory, the entry is written to `target/name`.
/// Otherwise, it is written to `target`. The archive is untrusted, so no path in it is allowed to escape the
/// destination.
fn unpack(
    archive: impl Read,
    name: &str,
    contents_only: bool,
    target: &Path,
    ownership: bool,
) -> Result<u64> {
    let into_dir = target.is_dir();
    if !into_dir && target.as_os_str().to_string_lossy().ends_with('/') && !target.exists() && !contents_only
    {
        return Err(Error::invalid(format!("the destination directory {} does not exist", target.display())));
    }
    let parent = if into_dir {
        target.to_owned()
    } else {
        match target.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
            _ => PathBuf::from("."),
        }
    };
    let renamed = if into_dir {
        name.to_owned()
    } else {
        target.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default()
    };
    let base = if contents_only && into_dir { Path::new("") } else { Path::new(&renamed) };
    let owners = if ownership { Owners::Archive } else { Owners::Caller };
    crate::unpack::unpack(archive, &parent, owners, |path| base.join(below_first(path)))
        .map_err(Error::io(format!("write to {}", parent.display())))
}

/// Strips the first path component, which is the copied entry's name or `.`.
fn below_first(inside: &Path) -> PathBuf {
    inside.components().filter(|part| *part != Component::RootDir).skip(1).collect()
}

/// A writer that counts the bytes written.
struct CountingWriter<W>(W, u64);

impl<W: io::Write> io::Write for CountingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.0.write(bytes)?;
        self.1 += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

async fn copy_in(
    from: &str,
    container: &str,
    to: &str,
    arguments: &Arguments,
    context: &Context,
) -> Result<()> {
    let to = absolute_inside(to);
    let put = |path: String| {
        Call::from(PutArchive {
            id: container.into(),
            path,
            keep_types: true,
            copy_owners: arguments.archive,
        })
    };
    if from == "-" {
        return context.client.execute(put(to).stream(tokio::io::stdin(), "application/x-tar")).await;
    }
    let destination = stat(container, &to, context).await;
    let is_dir = match &destination {
        Ok(found) => found.mode & MODE_DIR != 0 || found.mode & MODE_SYMLINK != 0,
        Err(error) if error.is_not_found() => false,
        Err(_) => return destination.map(drop),
    };
    let source = PathBuf::from(from);
    let metadata = std::fs::symlink_metadata(&source).map_err(Error::io(format!("copy {from}")))?;
    let source_name = source.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
    let contents_only = from.ends_with("/.") || from == ".";
    if destination.is_err() && to.ends_with('/') && !metadata.is_dir() {
        return Err(Error::invalid(format!("destination directory {container}:{to} must exist")));
    }
    let (dir, name) = if is_dir {
        (to.clone(), if contents_only { String::new() } else { source_name })
    } else {
        let trimmed = to.trim_end_matches('/');
        let (parent, name) = trimmed.rsplit_once('/').unwrap_or(("", trimmed));
        (format!("{parent}/"), name.to_owned())
    };
    let call = put(dir);
    let (reader, writer) = tokio::io::duplex(256 * 1024);
    let follow = arguments.follow_link;
    let packing =
        gantry_task::spawn_blocking(move || pack(SyncIoBridge::new(writer), &source, &name, follow));
    let sent = context.client.execute(call.stream(reader, "application/x-tar")).await;
    let packed = packing.await.map_err(|e| Error::Stream(e.to_string()))?;
    sent?;
    let count = packed?;
    if !arguments.quiet {
        eprintln!("Successfully copied {} to {container}:{to}", crate::units::size(count as i64));
    }
    Ok(())
}

/// Writes the host file or directory `source` to a tar archive under the entry name `name`. Returns the
/// archive size in bytes.
fn pack(to: impl io::Write, source: &Path, name: &str, follow: bool) -> Result<u64> {
    let operation = || format!("pack {}", source.display());
    let mut builder = tar::Builder::new(CountingWriter(to, 0));
    // -L follows only the source path itself. Symlinks inside a directory are preserved.
    builder.follow_symlinks(false);
    let resolved =
        if follow { source.canonicalize().map_err(Error::io(operation()))? } else { source.to_owned() };
    let metadata = std::fs::symlink_metadata(&resolved).map_err(Error::io(operation()))?;
    if metadata.is_dir() {
        let inside = if name.is_empty() { "." } else { name };
        builder.append_dir_all(inside, &resolved).map_err(Error::io(operation()))?;
    } else {
        builder.append_path_with_name(&resolved, name).map_err(Error::io(operation()))?;
    }
    let mut counted = builder.into_inner().map_err(Error::io(operation()))?;
    io::Write::flush(&mut counted).map_err(Error::io(operation()))?;
    Ok(counted.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_and_paths_are_told_apart() {
        assert_eq!(split("web:/etc"), (Some("web"), "/etc"));
        assert_eq!(split("./a:b"), (None, "./a:b"));
        assert_eq!(split("/a:b"), (None, "/a:b"));
        assert_eq!(split("a"), (None, "a"));
    }

    fn archive(entries: &[(&str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, content) in entries {
            let mut header = tar::Header::new_gnu();
            header.as_gnu_mut().unwrap().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_size(content.len() as u64);
            header.set_mode(0o4755);
            header.set_mtime(0);
            header.set_cksum();
            builder.append(&header, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn a_file_gets_the_name_of_the_target_and_no_set_user_id_bit() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("new");
        unpack(&archive(&[("old", "text")])[..], "old", false, &target, false).unwrap();
        assert_eq!(std::fs::read_to_string(&target).unwrap(), "text");
        assert_eq!(std::fs::metadata(&target).unwrap().permissions().mode() & 0o7777, 0o755);
    }

    #[test]
    fn the_first_part_of_a_path_is_the_name_of_what_was_copied() {
        let rests = ["etc/a/b", "./a/b", "/etc/a", "etc"].map(|it| below_first(Path::new(it)));
        assert_eq!(rests, ["a/b", "a/b", "a", ""].map(PathBuf::from));
    }

    #[test]
    fn an_archive_cannot_leave_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let inside = dir.path().join("in");
        std::fs::create_dir(&inside).unwrap();
        assert!(unpack(&archive(&[("a/../../x", "evil")])[..], "a", false, &inside, false).is_err());
        std::os::unix::fs::symlink(dir.path(), inside.join("a")).unwrap();
        assert!(unpack(&archive(&[("a/x", "evil")])[..], "a", false, &inside, false).is_err());
        assert!(!dir.path().join("x").exists());
    }
}
