//! The file descriptors and signal settings with which a program starts.

use std::fs::File;
use std::os::fd::AsRawFd;

use serde_json::Value;

use crate::oci::bundle::{Bundle, parse};
use crate::oci::fixture::Fixture;
use crate::oci::property::{Property, property};

/// The conformance properties tested in this module.
pub const PROPERTIES: &[Property] = &[
    property(
        "runtime/descriptors/three",
        "the process has file descriptors 0, 1 and 2, and no others",
        three,
    ),
    property(
        "runtime/descriptors/not_inherited",
        "file descriptors of the caller do not leak in",
        not_inherited,
    ),
    property(
        "runtime/descriptors/preserve",
        "`--preserve-fds` keeps the given number of file descriptors",
        preserve,
    ),
    property("runtime/descriptors/exec", "`exec` leaks no file descriptors", of_exec),
    property("runtime/signals/default", "no signal is ignored or blocked", signals),
    property("runtime/stdio", "standard output and error are those of the caller", stdio),
    property("runtime/environment/host_name_of_files", "no host files are open", nothing_of_host),
];

fn numbers(look: &Value) -> Vec<u32> {
    let mut numbers: Vec<u32> =
        look["fds"].as_object().unwrap().keys().map(|key| key.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

fn three(lab: &Fixture) {
    assert_eq!(numbers(&lab.bundle().look()), [0, 1, 2]);
}

/// Starts the runtime with two additional descriptors, 3 and 4, as a shell would.
fn with_descriptors(bundle: &Bundle, lab: &Fixture, words: &str) -> Value {
    bundle.save();
    let script = format!(
        "exec 3</etc/hostname 4</etc/hosts; exec {} --root {} {words} {}",
        lab.program.display(),
        bundle.beside("state").display(),
        bundle.id
    );
    let mut command = std::process::Command::new("/bin/sh");
    command.args(["-c", &script]).current_dir(bundle.path()).stdin(std::process::Stdio::null());
    parse(&bundle.finish(&mut command).ok())["look"].clone()
}

fn not_inherited(lab: &Fixture) {
    let bundle = lab.bundle();
    assert_eq!(numbers(&with_descriptors(&bundle, lab, "run")), [0, 1, 2]);
}

fn preserve(lab: &Fixture) {
    let bundle = lab.bundle();
    let look = with_descriptors(&bundle, lab, "run --preserve-fds 1");
    assert_eq!(numbers(&look), [0, 1, 2, 3]);
    assert_eq!(look["fds"]["3"], "/etc/hostname");
}

fn of_exec(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.waiting(&[]);
    assert_eq!(numbers(&bundle.exec_seen(&[], &["look"])["look"]), [0, 1, 2]);
}

fn signals(lab: &Fixture) {
    let mut bundle = lab.bundle();
    // Signals 1 to 31. The C library uses the next two itself (nptl(7)).
    let mask = |text: &Value| u64::from_str_radix(text.as_str().unwrap(), 16).unwrap() & 0x7fff_ffff;
    // The probe itself ignores SIGPIPE (13, signal(7)), as every Rust program does.
    let look = bundle.look();
    assert_eq!(mask(&look["signals"]["SigIgn"]) & !(1 << 12), 0, "{}", look["signals"]);
    assert_eq!(mask(&look["signals"]["SigBlk"]), 0, "{}", look["signals"]);
}

fn stdio(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["process"]["args"] =
        serde_json::json!(["/bin/busybox", "sh", "-c", "cat; echo on standard error >&2"]);
    bundle.config["process"]["env"] = serde_json::json!(["PATH=/bin"]);
    std::fs::hard_link(bundle.root("/bin/busybox"), bundle.root("/bin/cat")).unwrap();
    bundle.save();
    let input = bundle.beside("input");
    std::fs::write(&input, "on standard input").unwrap();
    let mut command = bundle.command(&["run", &bundle.id]);
    let ended = bundle.finish(command.stdin(File::open(&input).unwrap()));
    assert!(ended.err.contains("on standard error"), "{}", ended.err);
    assert_eq!(ended.ok(), "on standard input");
}

fn nothing_of_host(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let secret = bundle.beside("secret");
    std::fs::write(&secret, "text").unwrap();
    // This file is open here, but with close-on-exec. It could reach the container only if the runtime leaked
    // a descriptor.
    let open = File::open(&secret).unwrap();
    assert!(open.as_raw_fd() > 2);
    let look = bundle.look();
    let text = look["fds"].to_string();
    assert!(!text.contains("config.json") && !text.contains("state") && !text.contains("secret"), "{text}");
}
