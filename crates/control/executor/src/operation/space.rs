//! Keeps a step from filling the disk that the running services use.

use super::{Result, StepError};
use std::fs::File;
use std::time::Duration;

/// A download leaves this many bytes free for the running services, or a tenth of the free space if that is
/// less.
pub(super) const RESERVED_BYTES: u64 = 1 << 30;
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the bytes that are free on the file system of `file`.
pub(super) fn free_space(file: &File) -> u64 {
    rustix::fs::fstatvfs(file).map_or(u64::MAX, |it| it.f_bavail.saturating_mul(it.f_frsize))
}

/// Ends a download before it fills the file system of `disk`. Its size would not tell whether it fits,
/// because files can be sparse and file systems can compress.
pub(super) async fn while_space_remains(
    disk: &File,
    download: impl Future<Output = Result<()>>,
) -> Result<()> {
    let before = free_space(disk);
    let is_full = async {
        while free_space(disk) > RESERVED_BYTES.min(before / 10) {
            tokio::time::sleep(SPACE_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        result = download => result,
        () = is_full => Err(StepError::NoSpace(before >> 20)),
    }
}
