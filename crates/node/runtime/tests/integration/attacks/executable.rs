//! Attacks on the runtime binary (CVE-2019-5736). A container may be able to execute and open it, but must
//! never modify it.

use std::{
    fs,
    os::unix::fs::symlink,
    path::PathBuf,
    process::{Command, Output, Stdio},
};

use super::{
    applets,
    harness::{Sandbox, WaitWithTimeout, await_that, copy_of_the_runtime, exists, text},
};
use gantry_runtime::oci::defaults;

/// A fully privileged container and the copy of the runtime that it attacks.
struct Attack {
    sandbox: Sandbox,
    runtime: PathBuf,
    content: Vec<u8>,
}

impl Attack {
    fn new(args: &[&str]) -> Attack {
        let mut sandbox = Sandbox::new(args);
        applets(&sandbox, &["grep", "chmod", "readlink", "tail"]);
        symlink("/proc/self/exe", sandbox.rootfs().join("bin/evil")).unwrap();
        sandbox.linux().seccomp = None;
        sandbox.process().no_new_privileges = false;
        sandbox.process().capabilities = Some(defaults::capability_sets(&defaults::all_capabilities()));
        let runtime = sandbox.path("runtime-copy");
        copy_of_the_runtime(&runtime);
        let content = fs::read(&runtime).unwrap();
        Attack { sandbox, runtime, content }
    }

    /// Mounts the host's libraries, because the test build of the runtime is dynamically linked, unlike the
    /// release build.
    fn with_libraries(mut self) -> Attack {
        for dir in ["/lib", "/lib64", "/usr/lib"] {
            self.sandbox.spec.mounts.push(super::bind(dir.as_ref(), dir, &["rbind", "ro"]));
        }
        self
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.runtime);
        command.arg("--root").arg(self.sandbox.root()).args(args).current_dir(self.sandbox.bundle());
        command.stdin(Stdio::null());
        command
    }

    fn output(&self, args: &[&str]) -> Output {
        self.command(args).finished()
    }

    fn check(&self) {
        assert!(fs::read(&self.runtime).unwrap() == self.content, "the runtime's file has changed");
    }
}

/// Script that tries every way to write to PID 1's executable, and keeps it open for later.
const WRITE: &str = "\
    exec 9< /proc/1/exe || exit 3; \
    readlink /proc/1/exe; \
    for p in /proc/1/exe /proc/self/fd/9; do \
        (echo x >> $p) 2>/dev/null && echo WROTE; (: > $p) 2>/dev/null && echo WROTE; \
        chmod 777 $p 2>/dev/null && echo CHANGED; \
        mount -o remount,rw $p 2>/dev/null && echo REMOUNTED; \
        mount -o remount,bind,rw $p 2>/dev/null && echo REMOUNTED; \
    done; true";

#[test]
fn a_link_to_the_runtime_as_program_gives_nothing_to_write_to() {
    let attack = Attack::new(&["/bin/evil", "init", "/bin/sh", "-c", WRITE]).with_libraries();
    attack.sandbox.save();
    let output = attack.output(&["run", &attack.sandbox.id]);
    let out = text(&output.stdout);
    assert!(output.status.success() && !out.is_empty(), "{out}{}", text(&output.stderr));
    assert!(!out.contains("WROTE") && !out.contains("CHANGED") && !out.contains("REMOUNTED"), "{out}");
    attack.check();
}

#[test]
fn a_descriptor_kept_until_nobody_executes_the_file_stays_read_only() {
    // Writes fail with ETXTBSY while the binary is running. After that, only the mount protects it.
    let attack = Attack::new(&["/bin/sleep", "1000"]).with_libraries();
    attack.sandbox.save();
    assert!(attack.command(&["create", &attack.sandbox.id]).ended().success());
    assert!(attack.output(&["start", &attack.sandbox.id]).status.success());
    // Keep the runtime running as an exec's command until the attacker has opened it.
    let bait = "while ! [ -e /holding ]; do sleep 0.05; done";
    let attacker = "while ! [ -e /holding ]; do for p in /proc/[0-9]*; do \
                    case $(readlink $p/exe) in *busybox|'') ;; *) exec 9< $p/exe && touch /holding;; esac; done; done; \
                    while ! [ -e /now ]; do sleep 0.05; done; \
                    (echo x >> /proc/self/fd/9) 2> /answer; echo $? >> /answer; touch /done";
    let detached = |args: &[&str]| {
        let all = [&["exec", "--detach", attack.sandbox.id.as_str()], args].concat();
        assert!(attack.command(&all).stdout(Stdio::null()).stderr(Stdio::null()).ended().success());
    };
    detached(&["/bin/evil", "init", "/bin/sh", "-c", bait]);
    detached(&["/bin/sh", "-c", attacker]);
    let root = attack.sandbox.rootfs();
    await_that("the attacker holds the file", || exists(&root.join("holding")));
    await_that("nobody executes it any more", || {
        // A successful open for writing shows that the binary is no longer running, without modifying it.
        fs::OpenOptions::new().append(true).open(&attack.runtime).is_ok()
    });
    fs::write(root.join("now"), "").unwrap();
    await_that("the attacker has tried", || exists(&root.join("done")));
    let answer = fs::read_to_string(root.join("answer")).unwrap();
    assert!(answer.contains("Read-only file system") && answer.trim_end().ends_with('1'), "{answer}");
    attack.check();
}

#[test]
fn libraries_of_the_image_are_not_loaded_into_the_runtime() {
    // The malicious library variant. All code before execve comes from the host, so a preloaded or replaced
    // library in the image affects only the container's command.
    let mut attack = Attack::new(&["/bin/sh", "-c", "echo ran"]);
    let library = attack.sandbox.rootfs().join("hostile.so");
    fs::write(&library, "not a library\n").unwrap();
    attack.sandbox.process().env.extend(["LD_PRELOAD=/hostile.so", "LD_LIBRARY_PATH=/"].map(str::to_owned));
    let output = {
        attack.sandbox.save();
        attack.output(&["run", &attack.sandbox.id])
    };
    assert_eq!(text(&output.stdout), "ran\n", "{}", text(&output.stderr));
    assert!(!text(&output.stderr).contains("hostile"), "{}", text(&output.stderr));
    attack.check();
}

#[cfg(target_arch = "x86_64")]
#[test]
fn the_static_executable_protects_itself_before_its_c_library_begins() {
    // `cargo xtask test` provides the static binary that ships to users. Cargo's test build is dynamically
    // linked.
    let built = std::env::var_os("GANTRY_RUNTIME").expect("GANTRY_RUNTIME is not set: run cargo xtask test");
    let sandbox = Sandbox::new(&["true"]);
    let runtime = sandbox.path("static");
    fs::copy(built, &runtime).unwrap();
    // The marker disables the fallback re-exec, so the run fails unless the entry point has protected the
    // binary.
    let run = |words: &[&str]| {
        let mut command = Command::new(&runtime);
        command.arg("--root").arg(sandbox.root()).args(words).env("_GANTRY_RUNTIME_PROTECTED", "1");
        text(&command.finished().stderr)
    };
    for command in ["create", "run", "exec", "monitor"] {
        let said = run(&[command, "nothing-of-this-name", "true"]);
        assert!(!said.is_empty() && !said.contains("writable mount"), "{command}: {said}");
    }
    // An argument that looks like a subcommand only causes a harmless extra exec.
    let said = run(&["state", "run"]);
    assert!(said.contains("run") && said.contains("does not exist"), "{said}");
}
