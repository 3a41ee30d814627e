//! Builds directories for `docker plugin create`. Each plugin mounts the host's `/usr` for its executables.

use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Returns the directory of the example plugins from docs/guides/plugins.md.
pub fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/plugins")
}

/// Returns a bind mount entry for a plugin config.
pub fn mount(source: &Path, destination: &str, access: &str) -> Value {
    json!({ "source": source, "destination": destination, "type": "bind", "options": ["rbind", access] })
}

/// Returns the config for a plugin of type `kind` (such as `volumedriver`) that listens on
/// `/run/docker/plugins/p.sock`.
pub fn config(kind: &str, entrypoint: &[&str]) -> Value {
    json!({
        "description": format!("a {kind} for tests"),
        "interface": { "types": [format!("docker.{kind}/1.0")], "socket": "p.sock" },
        "entrypoint": entrypoint,
        "mounts": [mount(Path::new("/usr"), "/usr", "ro")],
        "env": [{ "name": "DEBUG", "value": "0", "settable": ["value"] }],
    })
}

/// Returns the config for an example script, which is passed its socket path and `argument`.
pub fn example(kind: &str, script: &str, argument: &str) -> Value {
    config(
        kind,
        &["/usr/bin/python3", "-B", &format!("/{script}.py"), "/run/docker/plugins/p.sock", argument],
    )
}

/// Returns the config for the example volume plugin.
pub fn volumes() -> Value {
    let mut config = example("volumedriver", "volume", "/mnt/volumes");
    config["propagatedMount"] = "/mnt/volumes".into();
    config
}

/// Writes a plugin directory with `config` and a root filesystem containing the examples.
pub fn write(dir: &Path, config: &Value) -> String {
    let rootfs = dir.join("rootfs");
    let write = || {
        std::fs::create_dir_all(rootfs.join("tmp"))?;
        for name in ["bin", "sbin", "lib", "lib64"] {
            std::os::unix::fs::symlink(Path::new("usr").join(name), rootfs.join(name))?;
        }
        for script in std::fs::read_dir(examples())?.flatten().filter(|entry| entry.path().is_file()) {
            std::fs::copy(script.path(), rootfs.join(script.file_name()))?;
        }
        std::fs::write(dir.join("config.json"), config.to_string())
    };
    write().unwrap_or_else(|e| panic!("write {}: {e}", dir.display()));
    dir.display().to_string()
}
