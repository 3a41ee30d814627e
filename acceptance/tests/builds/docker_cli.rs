//! The Docker CLI and its plugins from conda-forge, because Debian 12 has no buildx.

use acceptance::fixtures;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

pub use acceptance::docker::reference_clients as clients;

/// Configures the client's plugin directory.
pub fn configure(config: &Path, programs: &Path) {
    // The packaged buildx does not report its version, which makes Compose reject it.
    let buildx = format!(
        "#!/bin/sh\n[ \"$1\" = docker-cli-plugin-metadata ] || exec {}/docker-buildx \"$@\"\n\
         echo '{{\"SchemaVersion\":\"0.1.0\",\"Vendor\":\"Docker Inc.\",\"Version\":\"v0.34.1\"}}'\n",
        programs.display()
    );
    let plugins = fixtures::cached("cli-plugins", &buildx, |plugins| {
        std::fs::create_dir(plugins)
            .and_then(|()| std::fs::write(plugins.join("docker-buildx"), &buildx))
            .and_then(|()| {
                std::fs::set_permissions(plugins.join("docker-buildx"), PermissionsExt::from_mode(0o755))
            })
            .and_then(|()| symlink(programs.join("docker-compose"), plugins.join("docker-compose")))
            .unwrap_or_else(|e| panic!("create the plugins in {}: {e}", plugins.display()));
    });
    let text = serde_json::json!({ "cliPluginsExtraDirs": [plugins] }).to_string();
    std::fs::write(config, text).unwrap_or_else(|e| panic!("write {}: {e}", config.display()));
}
