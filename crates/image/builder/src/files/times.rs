//! Timestamp rewriting for reproducible builds.

use crate::error::{Cause, Result};
use gantry_images::pack::walk;
use gantry_linux::root::{FileTime, Links, Root};
use jiff::Timestamp;
use rustix::fs::FileType;
use std::path::Path;

/// Which timestamps to rewrite in a step's layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rewrite {
    /// Keep the actual timestamps.
    Nothing,
    /// Resets the timestamps of implicitly created directories, because such a directory has no source
    /// directory to take timestamps from. The new timestamps do not depend on `SOURCE_DATE_EPOCH`, so
    /// changing that variable does not invalidate the cache.
    MadeDirs,
    /// Clamp all timestamps to this time.
    Later(Timestamp),
}

impl Rewrite {
    /// Rewrites the timestamps in `upper` for a step that started at `begun`.
    pub fn apply(self, upper: &Path, begun: Timestamp) -> Result<()> {
        let (least, time) = match self {
            Rewrite::Nothing => return Ok(()),
            // File system timestamps lag slightly behind the system clock.
            Rewrite::MadeDirs => (begun.as_second() - 1, 0),
            Rewrite::Later(epoch) => (epoch.as_second(), epoch.as_second()),
        };
        let failed = |error: &dyn std::error::Error| {
            Cause::Client(format!("failed to rewrite file timestamps: {}", gantry_model::error::chain(error)))
        };
        let root = Root::open(upper).map_err(|error| failed(&error))?;
        let time = FileTime { seconds: time, nanoseconds: 0 };
        for found in walk(&root).map_err(|error| failed(&error))? {
            let is_meant = self != Rewrite::MadeDirs || found.kind() == FileType::Directory;
            if is_meant && found.stat.st_mtime >= least {
                root.set_times(&found.path, Links::Keep, (time, time)).map_err(|error| failed(&error))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::os::unix::fs::MetadataExt;
    use std::time::{Duration, SystemTime};

    #[test]
    fn only_the_meant_times_change() {
        let dir = tempfile::tempdir().unwrap();
        let old = SystemTime::UNIX_EPOCH + Duration::from_secs(1000);
        for name in ["made", "copied"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        File::create(dir.path().join("made/new")).unwrap();
        File::create(dir.path().join("old")).unwrap().set_modified(old).unwrap();
        File::open(dir.path().join("copied")).unwrap().set_modified(old).unwrap();
        let times = || {
            let time = |name: &str| std::fs::symlink_metadata(dir.path().join(name)).unwrap().mtime();
            [time("made"), time("copied"), time("old"), time("made/new")]
        };
        let now = times()[3];
        let begun = Timestamp::from_second(now).unwrap();
        Rewrite::Nothing.apply(dir.path(), begun).unwrap();
        assert_eq!(times(), [now, 1000, 1000, now]);
        Rewrite::MadeDirs.apply(dir.path(), begun).unwrap();
        assert_eq!(times(), [0, 1000, 1000, now]);
        Rewrite::Later(Timestamp::from_second(2000).unwrap()).apply(dir.path(), begun).unwrap();
        assert_eq!(times(), [0, 1000, 1000, 2000]);
    }
}
