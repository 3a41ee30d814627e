//! Volume archives in the format that earlier releases wrote, for `gantry volume restore`.

use crate::wait;
use std::path::Path;
use std::process::Command;

/// An archive that `gantry volume backup` of an earlier release wrote. It has the label `a=b`, and the file
/// `file` with the text `content`.
pub const RELEASED: &[u8] = include_bytes!("../../crates/node/engine/tests/records/volume-1.tar.zst");

/// Returns an archive of `dir` with the header of [`RELEASED`].
pub fn pack(dir: &Path) -> Vec<u8> {
    let header = 8 + usize::from(u16::from_le_bytes([RELEASED[4], RELEASED[5]]));
    let mut tar = Command::new("tar");
    tar.args(["--zstd", "--xattrs", "--numeric-owner", "--sort=name", "-cf", "-", "-C"]).arg(dir).arg(".");
    let packed = wait::output(&mut tar).unwrap_or_else(|e| panic!("run tar: {e}"));
    assert!(packed.status.success(), "{}", String::from_utf8_lossy(&packed.stderr));
    [&RELEASED[..header], &packed.stdout].concat()
}
