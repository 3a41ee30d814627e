//! Virtual machines: Debian's cloud kernel with only cgroup v2, in qemu's software emulation.
//!
//! The machine that runs the tests may have cgroup v1, but the guests never do. Each guest is an initramfs
//! with busybox, the static runtime and test programs. Guests that need more have a disk with Debian's
//! packages as their root. The results arrive over the serial console.

mod console;
mod debian;
mod engine;
mod guests;
mod initramfs;
mod kernel;
mod package;
mod programs;

use crate::{Outcome, create_directory, packages, run};
use guests::{Guest, Root, SecurityModule};
use initramfs::Archive;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Size of the empty ext4 disk, in bytes.
const DISK: u64 = 64 << 20;

/// Builds and boots the guests in sequence, and fails if any of them fails. Arguments select guests by name,
/// or tests by substring.
pub fn run_all(args: &[String]) -> Outcome {
    packages::install(packages::FOR_VM)?;
    let directory = crate::build::target().join("vm");
    create_directory(&directory)?;
    let (chosen, filter) = guests::choose(args)?;
    let has_programs = chosen.iter().any(|guest| !guest.programs.is_empty());
    let built = if has_programs { programs::build(&directory, &chosen)? } else { Vec::new() };
    if chosen.iter().any(|guest| guest.root == Root::Engine) {
        engine::build(&directory)?;
    }
    let mut failed = Vec::new();
    for guest in chosen {
        let start = std::time::Instant::now();
        let outcome = try_guest(guest, &built, &directory, &filter);
        println!("gantry-vm: guest {} took {} s", guest.name, start.elapsed().as_secs());
        if let Err(reason) = outcome {
            failed.push(format!("guest {}: {reason}", guest.name));
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(failed.join("\n")) }
}

fn try_guest(guest: &Guest, programs: &[programs::Program], directory: &Path, filter: &str) -> Outcome {
    let kernel = &kernel::get(directory, guest.arch())?;
    let disks = match guest.root {
        Root::Memory => {
            let disk = directory.join("disk.ext4");
            make_disk(&disk)?;
            vec![disk]
        }
        Root::Engine => engine::disks(directory)?,
        Root::Debian { .. } => vec![debian::disk(directory)?],
        Root::Package(_) => vec![package::disk(directory, guest, kernel)?],
    };
    let archive = directory.join(format!("{}.cpio", guest.name));
    pack(guest, kernel, programs, directory, filter)?.write(&archive)?;
    console::watch(boot(guest, kernel, &archive, &disks)?, guest.limit)
}

/// Creates an empty ext4 filesystem for the ID-mapped mount tests, which need on-disk ownership.
fn make_disk(path: &Path) -> Outcome {
    let make = || std::fs::File::create(path).and_then(|file| file.set_len(DISK));
    make().map_err(|e| format!("failed to create {}: {e}", path.display()))?;
    run(Command::new("/usr/sbin/mkfs.ext4").args(["-q", "-F"]).arg(path))
}

fn pack(
    guest: &Guest,
    kernel: &kernel::Kernel,
    programs: &[programs::Program],
    directory: &Path,
    filter: &str,
) -> Result<Archive, String> {
    let mut archive = Archive::new();
    archive.file("/init", 0o755, include_bytes!("vm/init.sh"));
    archive.file("/sbin-init", 0o755, include_bytes!("vm/run.sh"));
    if let Root::Package(_) = guest.root {
        archive.copy("/bin/busybox", &package::busybox(directory))?;
        let script = match guest.name {
            guests::KUBERNETES => concat!(
                "#!/bin/sh -e\ndpkg --install /gantry.deb\n",
                include_str!("../../acceptance/tests/kubernetes/systemd.sh")
            ),
            _ => include_str!("vm/package.sh"),
        };
        archive.file("/tests/package", 0o755, script.as_bytes());
    } else {
        archive.copy("/bin/busybox", Path::new("/bin/busybox"))?;
    }
    let more = if guest.root == Root::Engine { engine::MODULES } else { &[] };
    if guest.root == Root::Engine {
        engine::pack(&mut archive, guest, directory)?;
    }
    for (number, module) in kernel.modules(guest.without, more)?.iter().enumerate() {
        // The numbers keep the modules in dependency order.
        let name = module.file_name().unwrap_or_default().to_string_lossy();
        archive.copy(&format!("/modules/{number:02}-{name}"), module)?;
    }
    for program in programs.iter().filter(|program| program.is_for(guest)) {
        archive.copy(&program.inside, &program.file)?;
        if program.inside == programs::OCI {
            let libraries = engine::libraries(&program.file)?;
            libraries.iter().try_for_each(|path| archive.copy(path, Path::new(path)))?;
        }
    }
    for (name, text) in PROFILES {
        archive.file(&format!("/apparmor/{name}"), 0o644, &compile_profile(directory, name, text)?);
    }
    if guest.module == SecurityModule::SeLinux {
        archive.file("/policy", 0o644, &compile_policy(directory)?);
    }
    archive.file("/filter", 0o644, filter.as_bytes());
    let skipped = [&programs::SKIPPED.map(|(name, _)| name)[..], programs::HOST_ONLY].concat();
    archive.file("/skipped", 0o644, skipped.join("\n").as_bytes());
    Ok(archive)
}

/// The AppArmor profile that `vm-guest` uses for its containers: `gty-strict` allows everything except writes
/// below /denied.
const PROFILES: &[(&str, &str)] = &[(
    "gty-strict",
    "profile gty-strict flags=(attach_disconnected,mediate_deleted) {\n  file,\n  capability,\n  network,\n  mount,\n  umount,\n  \
     pivot_root,\n  signal,\n  ptrace,\n  unix,\n  deny /denied/** w,\n}\n",
)];

/// Compiles a profile to the binary form that the kernel loads, independently of the host's kernel.
fn compile_profile(directory: &Path, name: &str, text: &str) -> Result<Vec<u8>, String> {
    let source = directory.join(format!("{name}.profile"));
    std::fs::write(&source, text).map_err(|e| format!("failed to write {}: {e}", source.display()))?;
    let mut command = Command::new("/usr/sbin/apparmor_parser");
    // The parser must use neither a cache nor the features of the host's kernel. It then uses its own default
    // ABI, which also fits the guest.
    command.args(["--skip-cache", "--skip-kernel-load", "--stdout"]).arg(&source).stderr(Stdio::piped());
    let output = command.output().map_err(|e| format!("failed to run apparmor_parser: {e}"))?;
    if output.status.success() && !output.stdout.is_empty() {
        return Ok(output.stdout);
    }
    Err(format!("failed to compile AppArmor profile {name}: {}", String::from_utf8_lossy(&output.stderr)))
}

/// Compiles the guest's policy to the binary form that the kernel loads.
fn compile_policy(directory: &Path) -> Result<Vec<u8>, String> {
    let (source, policy) = (directory.join("policy.cil"), directory.join("policy"));
    let names: Vec<String> = (0..1024).map(|number| format!("c{number}")).collect();
    let categories: String = names.iter().map(|name| format!("(category {name})\n")).collect();
    let text =
        format!("{}{categories}(categoryorder ({}))\n", include_str!("vm/policy.cil"), names.join(" "));
    std::fs::write(&source, text).map_err(|e| format!("failed to write {}: {e}", source.display()))?;
    // The newest policy version that Linux 6.1 supports.
    let mut command = Command::new("/usr/bin/secilc");
    run(command.args(["-c", "33", "-f", "/dev/null", "-o"]).arg(&policy).arg(&source))?;
    std::fs::read(&policy).map_err(|e| format!("failed to read {}: {e}", policy.display()))
}

fn boot(
    guest: &Guest,
    kernel: &kernel::Kernel,
    archive: &Path,
    disks: &[PathBuf],
) -> Result<std::process::Child, String> {
    let (line, arch) = (guest.kernel_line(), guest.arch());
    let mut command = Command::new(arch.system_emulator()?);
    command.args(arch.qemu_machine).args(["-accel", "tcg,thread=multi", "-smp", "2", "-m", "1536"]);
    command.args(["-nodefaults", "-display", "none", "-serial", "stdio"]);
    if !matches!(guest.root, Root::Package(_)) {
        command.arg("-no-reboot");
    }
    command.arg("-kernel").arg(&kernel.image).arg("-initrd").arg(archive).args(["-append", &line]);
    for (number, disk) in disks.iter().enumerate() {
        // A guest's writes to the disk are discarded, so the next guest finds the disk unchanged.
        command
            .arg("-drive")
            .arg(format!("if=none,id=disk{number},format=raw,snapshot=on,file={}", disk.display()));
        command.arg("-device").arg(format!("virtio-blk-pci,drive=disk{number}"));
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    eprintln!("+ qemu-system-{} with {} for {}", arch.cpu, kernel.release, guest.name);
    command.spawn().map_err(|e| format!("failed to start QEMU: {e}"))
}
