//! Build steps for other architectures run in the emulator registered with `binfmt_misc`.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::suite::{Case, full, require};
use acceptance::{fixtures, wait};
use std::path::Path;
use std::process::Command;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[full(
    "a_foreign_step_runs_in_the_hosts_emulator",
    a_foreign_step_runs_in_the_hosts_emulator,
)
.requires(|| {
    require(Path::new(HANDLERS).exists(), "this kernel has no binfmt_misc").and(fixtures::micromamba())
})];

const HANDLERS: &str = "/proc/sys/fs/binfmt_misc";
const NAME: &str = "gantry-acceptance-arm64";

/// The arm64 ELF magic and mask, as in Debian's package.
const MAGIC: &str = r"\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\xb7\x00";
const MASK: &str = r"\xff\xff\xff\xff\xff\xff\xff\x00\xff\xff\xff\xff\xff\xff\xff\xff\xfe\xff\xff\xff";

/// Extracts the emulator without installing the package, which would register all of its emulators.
const FETCH: &str = r#"set -e; mkdir -p "$0"; cd "$0"
apt-get -qq -o APT::Sandbox::User=root download qemu-user-static
dpkg --fsys-tarfile *.deb | tar x ./usr/bin/qemu-aarch64-static; rm *.deb"#;

/// An arm64 `binfmt_misc` handler, unregistered on drop. The filesystem is mounted only in the node's
/// namespace.
struct Handler {
    /// A process in the node's namespaces.
    holder: u32,
}

impl Handler {
    fn register(bench: &Fixture) -> Self {
        let fetch = |path: &Path| {
            let mut command = Command::new("sh");
            command.args(["-c", FETCH]).arg(path);
            command
        };
        let dir = fixtures::built_by("qemu-arm64", fetch);
        let emulator = dir.join("usr/bin/qemu-aarch64-static");
        let handler = Self { holder: bench.nodes.playground().node(1).expect("the node").holder() };
        // The F flag makes the kernel open the emulator now rather than look it up in the image.
        let rule = format!(":{NAME}:M::{MAGIC}:{MASK}:{}:F", emulator.display());
        // Remove any handler left by a killed test run.
        wait::stdout(&mut handler.on_node(&format!(
            "set -e; mount -t binfmt_misc none {HANDLERS}; cd {HANDLERS}
             [ ! -e {NAME} ] || echo -1 >{NAME}; printf %s '{rule}' >register"
        )));
        handler
    }

    fn on_node(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &self.holder.to_string(), "sh", "-c", script]);
        command
    }
}

impl Drop for Handler {
    fn drop(&mut self) {
        let removed =
            wait::output(&mut self.on_node(&format!("echo -1 >{HANDLERS}/{NAME}; umount {HANDLERS}")));
        if !removed.as_ref().is_ok_and(|output| output.stderr.is_empty()) {
            eprintln!("  remove the handler {NAME}: {removed:?}");
        }
    }
}

/// Builds an arm64 executable that prints `text`. See elf(5).
fn program(text: &str) -> Vec<u8> {
    const ADDRESS: u64 = 0x40_0000;
    const HEADERS: u64 = 64 + 56;
    let length = u32::try_from(text.len()).expect("a short text");
    let code: [u32; 8] = [
        0xd280_0020,                 // mov x0, 1
        0x1000_00e1,                 // adr x1, text (follows the code)
        0xd280_0002 | (length << 5), // mov x2, length
        0xd280_0808,                 // mov x8, write
        0xd400_0001,                 // svc 0
        0xd280_0000,                 // mov x0, 0
        0xd280_0ba8,                 // mov x8, exit
        0xd400_0001,                 // svc 0
    ];
    let size = HEADERS + 32 + u64::from(length);
    let mut file = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
    // ET_EXEC, EM_AARCH64, version 1.
    file.extend([2, 183, 1, 0].into_iter().flat_map(u16::to_le_bytes));
    // Entry point, program header offset, section header offset.
    file.extend([ADDRESS + HEADERS, 64, 0].into_iter().flat_map(u64::to_le_bytes));
    // No flags, the sizes of the headers, one segment, no sections.
    file.extend([0, 0, 64, 56, 1, 0, 0, 0].into_iter().flat_map(u16::to_le_bytes));
    // A single readable and executable segment covers the whole file.
    file.extend([1, 5].into_iter().flat_map(u32::to_le_bytes));
    file.extend([0, ADDRESS, ADDRESS, size, size, 0x1000].into_iter().flat_map(u64::to_le_bytes));
    file.extend(code.into_iter().flat_map(u32::to_le_bytes));
    file.extend(text.bytes());
    file
}

fn a_foreign_step_runs_in_the_hosts_emulator(bench: &Fixture) {
    let _handler = Handler::register(bench);
    let project = Project::new("FROM scratch\nCOPY --chmod=755 program /\nRUN [\"/program\"]\n");
    std::fs::write(project.path().join("program"), program("said by arm64\n")).expect("the program");
    for docker in [bench.docker(), bench.gantry()] {
        let told = project.build(&docker, "-t foreign --no-cache --platform linux/arm64");
        assert!(told.contains("said by arm64"), "{told}");
        assert_eq!(docker.inspect("foreign")["Architecture"], "arm64");
        docker.ok("rmi foreign");
    }
    let builder = bench.docker().ok("buildx inspect");
    assert!(builder.contains("linux/arm64"), "{builder}");
}
