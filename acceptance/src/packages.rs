//! Packages and files that suites download or make once. They outlast the suites, below `target/`, and nothing is installed on
//! the machine.

use crate::wait;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Time limit for making a package. A Debian system with a dozen servers takes over five minutes beside two other suites.
const LONGEST: Duration = Duration::from_secs(20 * 60);

/// The file or folder of this name in the suites' folder (`CARGO_TARGET_TMPDIR`). The command makes it if it is missing.
pub fn once(folder: &str, name: &str, make: impl FnOnce(&Path) -> Command) -> PathBuf {
    let folder = Path::new(folder);
    let (whole, half) = (folder.join(name), folder.join(format!("half-{name}")));
    let _turn = turn(&whole);
    if !whole.exists() {
        // An earlier run may have been stopped.
        let _left = std::fs::remove_dir_all(&half);
        printed_within(&mut make(&half), LONGEST);
        std::fs::rename(&half, &whole).unwrap_or_else(|e| panic!("rename {}: {e}", half.display()));
    }
    whole
}

/// Waits until no other suite or thread makes what is kept at this path. Then they wait, as long as the result lives.
pub fn turn(kept: &Path) -> File {
    let path = kept.with_added_extension("lock");
    let file = std::fs::create_dir_all(path.with_file_name("")).and_then(|()| File::create(&path));
    file.and_then(|file| file.lock().map(|()| file))
        .unwrap_or_else(|e| panic!("lock {}: {e}", path.display()))
}

/// What a command prints, which must succeed.
pub fn printed(command: &mut Command) -> String {
    printed_within(command, wait::LONGEST)
}

fn printed_within(command: &mut Command, limit: Duration) -> String {
    let output = gantry_linux::process::output_within(command, limit);
    let output = output.unwrap_or_else(|e| panic!("run {command:?}: {e}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}

/// The command that downloads packages of conda-forge into a folder.
pub fn download(folder: &Path, packages: &[&str]) -> Command {
    let mut command = Command::new("micromamba");
    command.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
    command.arg(folder).args(packages);
    command
}
