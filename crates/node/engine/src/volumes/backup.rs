//! Restores the volume archives that earlier releases wrote. Each is a zstd-compressed tar stream.
//!
//! ```text
//! skippable frame (RFC 8878, 3.1.2)   digest of the JSON, then {"format": 1, "labels": {…}}
//! zstd frame with a checksum          tar archive; the first entry is the volume root
//! ```
//!
//! A restore extracts into a temporary directory and renames it into place only after reading the whole
//! stream, so an interrupted restore leaves the volume unchanged. The temporary directory is inside the
//! `leaving` directory, which the engine empties on its next start.

use super::{LOCAL, Volumes, local, run_to_completion};
use crate::context::blocking;
use crate::error::{Cause, Conflict, Result, invalid, io, rejected};
use crate::request::{VolumeRequest, VolumeView};
use gantry_images::tarball::TarReader;
use gantry_images::unpack::{Limits, UnpackError, Whiteouts, unpack};
use gantry_linux::root::Root;
use gantry_model::container::check_volume_name;
use gantry_model::digest::Digest;
use gantry_model::format;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read};
use std::path::Path;

/// One of the 16 magic numbers for zstd skippable frames.
const MAGIC: [u8; 4] = 0x184D_2A57_u32.to_le_bytes();
const FORMAT: u32 = 1;
/// Maximum size of the backup header in bytes. Large enough for any set of labels that the API accepts.
const MAX_HEADER_BYTES: u32 = 16 << 20;
const CHUNK_SIZE: usize = 128 << 10;

/// Volume metadata stored in a backup. The driver and options are omitted because they refer to host-specific
/// devices and servers.
#[derive(Debug, Deserialize)]
struct BackupHeader {
    format: u32,
    labels: BTreeMap<String, String>,
}

/// How a restore handles a volume that is not empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverwritePolicy {
    /// Fail without changing the volume.
    Refuse,
    /// Replace the existing contents.
    Replace,
}

impl Volumes {
    /// Atomically replaces a volume's contents with a backup. If the volume does not exist, it is created
    /// with the backup's labels.
    ///
    /// # Errors
    ///
    /// Fails if [`Self::check_restore`] fails, the backup is corrupt, truncated or in a newer format, or the
    /// files cannot be written.
    pub async fn restore(
        &self,
        name: &str,
        backup: impl Read + Send + 'static,
        occupied: OverwritePolicy,
    ) -> Result<VolumeView> {
        self.check_restore(name, occupied)?;
        let (this, name) = (self.clone(), name.to_owned());
        let stage = self.temp_dir()?;
        let restore = async move { this.restore_through(stage.path(), name, backup, occupied).await };
        run_to_completion("restoring a volume", restore).await
    }

    async fn restore_through(
        &self,
        stage: &Path,
        name: String,
        backup: impl Read + Send + 'static,
        occupied: OverwritePolicy,
    ) -> Result<VolumeView> {
        let (content, volume) = (stage.join("_data"), name.clone());
        let target = content.clone();
        let head = blocking("unpacking a backup", move || read(backup, &target, &volume)).await?;
        // Container creation takes the same lock, so no new references can appear.
        let _alone = self.inner.locks.acquire(&name).await;
        self.check_restore(&name, occupied)?;
        let own = self.driver(LOCAL).path(&name);
        let dir = own.parent().unwrap_or(&own);
        if let Some(record) = self.known(&name) {
            self.take_over(&record);
            rename(&content, &own, RenameFlags::EXCHANGE)?;
            return Ok(self.view(record));
        }
        // If the engine crashes before writing the record, it adopts the complete volume on restart.
        rename(stage, dir, RenameFlags::empty())?;
        let (driver, labels) = (LOCAL.to_owned(), head.labels);
        let request = VolumeRequest { name: Some(name.clone()), driver, options: BTreeMap::new(), labels };
        match self.ensure(name, request, false, None).await {
            Ok(record) => Ok(self.view(record)),
            Err(error) => self.inner.context.discard(dir).and(Err(error)),
        }
    }

    /// Checks whether a backup can be restored to the named volume.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, or if the volume is being moved, is in use, has a plugin driver or
    /// options, or is not empty and `occupied` forbids replacing it.
    pub fn check_restore(&self, name: &str, occupied: OverwritePolicy) -> Result<()> {
        check_volume_name(name).map_err(rejected)?;
        self.check_not_moving(name)?;
        let Some(record) = self.known(name) else { return Ok(()) };
        if let Some(users) = self.users().remove(name) {
            let users = users.iter().map(|id| id.short().to_owned()).collect();
            return Err(Conflict::RestoreInUse { volume: name.to_owned(), users }.into());
        }
        if record.driver != LOCAL || !record.options.is_empty() {
            return Err(Conflict::RestoreNotLocal(name.to_owned()).into());
        }
        let path = self.path(name);
        if occupied == OverwritePolicy::Refuse && !crate::dirs::names(&path)?.is_empty() {
            return Err(Conflict::RestoreOccupied(name.to_owned()).into());
        }
        Ok(())
    }
}

pub(super) fn rename(from: &Path, to: &Path, flags: RenameFlags) -> Result<()> {
    renameat_with(CWD, from, CWD, to, flags)
        .map_err(|errno| io("move restored files to", to)(errno.into()))?;
    to.parent().map_or(Ok(()), local::sync_dir)
}

fn read_header(backup: &mut impl Read) -> std::io::Result<BackupHeader> {
    let (mut magic, mut length, mut digest) = ([0; 4], [0; 4], [0; 32]);
    backup.read_exact(&mut magic)?;
    if magic != MAGIC {
        return Err(std::io::Error::other("not a Gantry volume archive"));
    }
    backup.read_exact(&mut length)?;
    backup.read_exact(&mut digest)?;
    let (length, mut text) = (u32::from_le_bytes(length).clamp(32, MAX_HEADER_BYTES), Vec::new());
    backup.take(u64::from(length - 32)).read_to_end(&mut text)?;
    if *Digest::from_content(&text).as_bytes() != digest {
        return Err(std::io::Error::other("header checksum mismatch"));
    }
    Ok(serde_json::from_slice(&text)?)
}

/// Extracts a backup into a new directory and syncs it to disk.
fn read(mut backup: impl Read, dir: &Path, volume: &str) -> Result<BackupHeader> {
    let damaged = |error: Cause| {
        invalid(format!("cannot restore volume {volume}: the backup is damaged or incomplete"), error)
    };
    let head = read_header(&mut backup).map_err(|error| damaged(error.into()))?;
    let known = format::FormatHeader { format: head.format }.check(FORMAT);
    known.map_err(|newer| invalid(format!("cannot restore volume {volume}"), newer))?;
    std::fs::create_dir_all(dir).map_err(io("create directory", dir))?;
    let decoder = zstd::Decoder::new(backup).map_err(io("start extracting into", dir))?;
    let mut tar = BufReader::with_capacity(CHUNK_SIZE, decoder);
    let limits = Limits { entries: u64::MAX, bytes: u64::MAX, ..Limits::default() };
    let unpacked = unpack(&mut TarReader::new(&mut tar), Root::open(dir)?, &limits, Whiteouts::Literal);
    match unpacked {
        Err(error @ (UnpackError::Refused { .. } | UnpackError::Root(_))) => {
            return Err(io("restore volume", volume)(std::io::Error::other(error)));
        }
        Err(error) => return Err(damaged(error.into())),
        // zstd does not report a missing frame as an error.
        Ok(done) if done.entries == 0 => {
            return Err(damaged(std::io::Error::from(ErrorKind::UnexpectedEof).into()));
        }
        Ok(_) => {}
    }
    // Drain the stream to verify the checksum, which follows the tar data.
    std::io::copy(&mut tar, &mut std::io::sink()).map_err(|error| damaged(error.into()))?;
    File::open(dir).and_then(|open| Ok(rustix::fs::syncfs(open)?)).map_err(io("sync", dir))?;
    Ok(head)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARCHIVE: &[u8] = include_bytes!("../../tests/records/volume-1.tar.zst");

    #[test]
    fn an_archive_of_format_1_is_read_and_a_newer_one_refused() {
        let dir = tempfile::tempdir().unwrap();
        let head = read(ARCHIVE, dir.path(), "v").unwrap();
        assert_eq!(head.labels["a"], "b");
        assert_eq!(std::fs::read(dir.path().join("file")).unwrap(), b"content");
        let text = br#"{"format":99,"labels":{}}"#;
        let length = u32::try_from(32 + text.len()).unwrap().to_le_bytes();
        let newer = [&MAGIC[..], &length, Digest::from_content(text).as_bytes(), text].concat();
        let refusal = read(newer.as_slice(), dir.path(), "v").unwrap_err().full_message();
        assert!(refusal.starts_with("cannot restore volume v: format 99 is newer"), "{refusal}");
    }

    #[test]
    fn no_backup_is_taken_with_a_byte_changed_or_missing() {
        let dir = tempfile::tempdir().unwrap();
        let backup = ARCHIVE.to_vec();
        let restored = |name: String, bytes: &[u8]| {
            let target = dir.path().join(name);
            let labels = read(bytes, &target, "v").ok()?.labels;
            Some((labels, std::fs::read(target.join("file")).ok()))
        };
        let sound = Some(([("a".to_owned(), "b".to_owned())].into(), Some(b"content".to_vec())));
        assert_eq!(restored("whole".into(), &backup), sound);
        for at in 0..backup.len() {
            assert_eq!(restored(format!("cut-{at}"), &backup[..at]), None, "{at} bytes");
            let mut changed = backup.clone();
            changed[at] ^= 0x41;
            // Some bits, such as the window size, do not affect the content.
            let outcome = restored(format!("changed-{at}"), &changed);
            assert!(outcome.is_none() || outcome == sound, "byte {at}");
        }
    }
}
