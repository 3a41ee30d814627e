//! Stand-ins for the Docker Hub images that client test suites pull, built from host executables and served
//! by a registry mirror.

use acceptance::image::{Rootfs, busybox};
use acceptance::nodes::{Nodes, gantry};
use acceptance::{plugin, wait};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The mirror's address on the node itself.
const MIRROR: &str = "127.0.0.1:5001";
/// The flag that makes the daemon use the mirror.
pub const FLAG: &str = "--registry-mirror=http://127.0.0.1:5001";

/// The content of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Busybox with all its commands.
    Busybox,
    /// Busybox and the machine's bash.
    Bash,
    /// Busybox and a program that prints a greeting.
    Hello,
    /// Busybox and the machine's Python.
    Python,
    /// Busybox and Gantry's registry, which accepts the settings of Docker's.
    Registry,
    /// A volume plugin rather than an image. It exists only in the mirror.
    Plugin,
}

/// A registry that takes the place of Docker Hub. It stops on drop.
pub struct Mirror(Child);

impl Mirror {
    /// Starts the mirror on the first node and pushes `images` to it. The images also remain on the node.
    pub fn start(nodes: &Nodes, images: &[(&str, Kind)]) -> Self {
        let log = nodes.path("mirror.log");
        let output = std::fs::File::create(&log).unwrap_or_else(|e| panic!("make {}: {e}", log.display()));
        let mut command = Command::new(gantry());
        command.args(["registry", "--listen", MIRROR, "--data"]).arg(nodes.path("mirror"));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(output);
        let mirror = Self(nodes.spawn_on(1, command));
        wait::until("the mirror is ready", Duration::from_secs(20), || {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            wait::that(text.contains("registry is ready"), text)
        });
        for (name, kind) in images {
            provide(nodes, name, *kind);
        }
        mirror
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _ended = self.0.wait();
    }
}

fn provide(nodes: &Nodes, name: &str, kind: Kind) {
    let docker = nodes.docker(1);
    if kind == Kind::Plugin {
        let (dir, there) =
            (plugin::write(&nodes.path("plugin"), &plugin::volumes()), format!("{MIRROR}/{name}"));
        for line in [format!("create {there} {dir}"), format!("push {there}"), format!("rm {there}")] {
            docker.ok(&format!("plugin {line}"));
        }
        return;
    }
    let archive = nodes.path(&format!("{kind:?}.tar"));
    if !archive.exists() {
        std::fs::write(&archive, rootfs(kind)).unwrap_or_else(|e| panic!("write {}: {e}", archive.display()));
    }
    let command = match kind {
        Kind::Busybox | Kind::Plugin => r#"CMD ["sh"]"#,
        Kind::Bash => r#"CMD ["/bin/bash"]"#,
        Kind::Hello => r#"CMD ["/hello"]"#,
        // The real image takes seconds to start. aiodocker's tests inspect the service during that time and
        // expect to see its first task.
        Kind::Python => r#"CMD ["sh", "-c", "trap exit TERM; sleep 5 & wait; exec python3"]"#,
        Kind::Registry => r#"CMD ["/registry"]"#,
    };
    let path = archive.display().to_string();
    docker.ok_args(&["import", "-c", command, "-c", "ENV PATH=/usr/local/bin:/usr/bin:/bin", &path, name]);
    let there = format!("{MIRROR}/library/{name}");
    docker.ok(&format!("tag {name} {there}"));
    docker.ok(&format!("push -q {there}"));
    docker.ok(&format!("rmi {there}"));
}

fn rootfs(kind: Kind) -> Vec<u8> {
    let names = output(Command::new(busybox()).arg("--list"));
    let names: Vec<&str> = names.lines().filter(|name| *name != "busybox").collect();
    let mut rootfs = Rootfs::with_busybox(&names);
    match kind {
        Kind::Busybox | Kind::Plugin => {}
        Kind::Bash => add_program(&mut rootfs, Path::new("/bin/bash"), "bin/bash"),
        Kind::Hello => rootfs.file("hello", 0o755, b"#!/bin/sh\necho Hello from Docker!\n"),
        Kind::Python => add_python(&mut rootfs),
        Kind::Registry => add_registry(&mut rootfs),
    }
    rootfs.finish()
}

/// Adds Debian's Python, with only the files that it needs to run one line of code.
fn add_python(rootfs: &mut Rootfs) {
    let told = "import os, sys, sysconfig; print(os.path.realpath(sys.executable)); print(sysconfig.get_path('stdlib'))";
    let told = output(Command::new("/usr/bin/python3").args(["-I", "-c", told]));
    let (program, library) = told.trim().split_once('\n').unwrap_or_else(|| panic!("Python says {told:?}"));
    add_program(rootfs, Path::new(program), "usr/bin/python3");
    rootfs.link("usr/bin/python", "python3");
    // Python prints a warning if this directory is missing.
    rootfs.file(&format!("{}/lib-dynload/empty", library.trim_start_matches('/')), 0o644, b"");
    for part in ["", "encodings", "collections", "importlib", "re", "json"] {
        let dir = Path::new(library).join(part);
        let entries = std::fs::read_dir(&dir).unwrap_or_else(|e| panic!("read {}: {e}", dir.display()));
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.extension().is_some_and(|end| end == "py") {
                add(rootfs, &path, path.to_string_lossy().trim_start_matches('/'));
            }
        }
    }
}

/// Adds `gantry registry`, configured by the environment variables of Docker's registry image.
fn add_registry(rootfs: &mut Rootfs) {
    let small = tempfile::NamedTempFile::new().unwrap_or_else(|e| panic!("make a file: {e}"));
    // Symbols make up 90% of the executable.
    output(Command::new("strip").arg("-o").arg(small.path()).arg(gantry()));
    add_program(rootfs, small.path(), "usr/bin/gantry");
    let script = br#"#!/bin/sh
set -- --listen "${REGISTRY_HTTP_ADDR:-0.0.0.0:5000}" --data /var/lib/registry
[ -z "$REGISTRY_HTTP_TLS_CERTIFICATE" ] || set -- "$@" --tls-cert "$REGISTRY_HTTP_TLS_CERTIFICATE" --tls-key "$REGISTRY_HTTP_TLS_KEY"
[ -z "$REGISTRY_AUTH_HTPASSWD_PATH" ] || set -- "$@" --htpasswd "$REGISTRY_AUTH_HTPASSWD_PATH"
exec gantry registry "$@"
"#;
    rootfs.file("registry", 0o755, script);
}

/// Adds an executable and its shared libraries, at the paths where the dynamic linker looks for them.
fn add_program(rootfs: &mut Rootfs, program: &Path, name: &str) {
    add(rootfs, program, name);
    let libraries = output(Command::new("ldd").arg(program));
    for library in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
        add(rootfs, Path::new(library), library.trim_start_matches('/'));
    }
}

fn add(rootfs: &mut Rootfs, from: &Path, name: &str) {
    let content = std::fs::read(from).unwrap_or_else(|e| panic!("read {}: {e}", from.display()));
    rootfs.file(name, 0o755, &content);
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|e| panic!("start {command:?}: {e}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
