//! Docker's client with its plug-ins, from conda-forge. Debian 12 has no buildx.

use acceptance::packages;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// A new version of a client may want something else, so somebody has to look at it first.
const PACKAGES: &[&str] = &["docker-cli=29.5.2", "docker-buildx=0.34.1", "docker-compose=5.5.1"];

/// Folder of the plug-ins, beside the programs.
const PLUGINS: &str = "plugins";

/// The folder with the programs. They are downloaded once.
pub fn clients() -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("stock-{}", PACKAGES.join("-")));
    let programs = folder.join("bin");
    let _turn = packages::turn(&folder);
    if programs.join(PLUGINS).exists() {
        return programs;
    }
    packages::printed(&mut packages::download(&folder, PACKAGES));
    make_plugins(&programs).unwrap_or_else(|e| panic!("make the plug-ins in {}: {e}", programs.display()));
    programs
}

/// The package's buildx does not know its own version, and compose refuses to build with such a one.
fn make_plugins(programs: &Path) -> std::io::Result<()> {
    let script = format!(
        "#!/bin/sh\n[ \"$1\" = docker-cli-plugin-metadata ] || exec {}/docker-buildx \"$@\"\n\
         echo '{{\"SchemaVersion\":\"0.1.0\",\"Vendor\":\"Docker Inc.\",\"Version\":\"v0.34.1\"}}'\n",
        programs.display()
    );
    let half = programs.join("half");
    std::fs::create_dir_all(&half)?;
    std::fs::write(half.join("docker-buildx"), script)?;
    std::fs::set_permissions(half.join("docker-buildx"), std::fs::Permissions::from_mode(0o755))?;
    std::os::unix::fs::symlink(programs.join("docker-compose"), half.join("docker-compose"))?;
    std::fs::rename(half, programs.join(PLUGINS))
}

/// Tells the client where its plug-ins are.
pub fn configure(config: &Path, programs: &Path) {
    let text = serde_json::json!({ "cliPluginsExtraDirs": [programs.join(PLUGINS)] }).to_string();
    std::fs::write(config, text).unwrap_or_else(|e| panic!("write {}: {e}", config.display()));
}
