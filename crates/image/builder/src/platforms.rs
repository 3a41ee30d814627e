//! Detects the platforms that this host can run, natively or through a `binfmt_misc` emulator.
//!
//! See the kernel's Documentation/admin-guide/binfmt-misc.rst, and elf(5) for the header fields that handlers
//! match.

use gantry_model::platform::Platform;

const BINFMT_MISC_DIR: &str = "/proc/sys/fs/binfmt_misc";

/// The CPU architectures that can be recognized from an ELF header. Each entry is
/// `(EI_CLASS and EI_DATA, e_machine, architecture, variant)`. The header fields are in hexadecimal.
const ELF_MACHINES: [(&str, &str, &str, Option<&str>); 10] = [
    ("0201", "3e00", "amd64", None),
    ("0101", "0300", "386", None),
    ("0201", "b700", "arm64", None),
    ("0101", "2800", "arm", Some("v7")),
    ("0101", "2800", "arm", Some("v6")),
    ("0201", "f300", "riscv64", None),
    ("0201", "1500", "ppc64le", None),
    ("0202", "0016", "s390x", None),
    ("0201", "0800", "mips64le", None),
    ("0201", "0201", "loong64", None),
];

/// Returns the platforms on which `RUN` can execute, starting with the host's.
pub fn platforms() -> Vec<Platform> {
    let mut all = vec![Platform::host()];
    if cfg!(target_arch = "x86_64") {
        all.push(Platform::new("linux", "386", None));
    }
    let handlers = std::fs::read_dir(BINFMT_MISC_DIR).into_iter().flatten().flatten();
    let handlers: Vec<String> =
        handlers.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
    for (class, machine, architecture, variant) in ELF_MACHINES {
        let platform = Platform::new("linux", architecture, variant);
        if !all.contains(&platform) && handlers.iter().any(|handler| emulates(handler, class, machine)) {
            all.push(platform);
        }
    }
    all
}

/// Returns whether a `binfmt_misc` handler can run executables of the given ELF class and machine inside
/// containers. The handler must have the `F` flag. Without the flag, the kernel looks for the emulator in the
/// container's image instead of on the host.
fn emulates(handler: &str, class: &str, machine: &str) -> bool {
    let field = |name: &str| handler.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let header = field("magic 7f454c46");
    handler.starts_with("enabled")
        && field("flags: ").contains('F')
        && header.starts_with(class)
        && header.get(28..32) == Some(machine)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_counts_if_it_is_on_and_its_emulator_is_loaded() {
        let handler = "enabled\ninterpreter /usr/libexec/qemu-binfmt/aarch64-binfmt-P\nflags: POCF\noffset 0\n\
                       magic 7f454c460201010000000000000000000200b700\nmask ffffffffffffff00fffffffffffffffffeffffff\n";
        assert!(emulates(handler, "0201", "b700"));
        assert!(!emulates(handler, "0201", "f300") && !emulates(handler, "0101", "b700"));
        assert!(!emulates(&handler.replace("POCF", "POC"), "0201", "b700"));
        assert!(!emulates(&handler.replace("enabled", "disabled"), "0201", "b700"));
    }
}
