//! `checkpoint` and `restore` with a fake CRIU, since the real one does not work on every kernel. Needs root.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, process::Stdio};

use crate::harness::{Sandbox, WaitWithTimeout, await_that, leftovers, text};

/// Script that records its arguments, kills the process on dump and spawns a new one on restore.
const FAKE_CRIU: &str = r#"#!/bin/sh
echo "$@" >> "$(dirname "$0")/asked"
command=$1
while [ $# -gt 0 ]; do
    case $1 in
        --images-dir) images=$2 ;;
        --tree) tree=$2 ;;
        --pidfile) pidfile=$2 ;;
    esac
    shift
done
case $command in
    dump) touch "$images/inventory.img"; kill -KILL "$tree" ;;
    restore)
        [ -e "$images/inventory.img" ] || { echo "(00.1) Error (criu/image.c): no inventory" > "$images/restore.log"; exit 1; }
        setsid sh -c 'echo $$ > "$0"; exec sleep 1000' "$pidfile" &
        while [ ! -s "$pidfile" ]; do :; done ;;
esac
"#;

fn fake_criu(sandbox: &Sandbox) -> PathBuf {
    let path = sandbox.path("criu");
    fs::write(&path, FAKE_CRIU).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

#[test]
fn a_container_is_frozen_deleted_and_brought_back() {
    let sandbox = Sandbox::script("exec sleep 1000");
    let criu = fake_criu(&sandbox);
    let (criu, images) = (criu.to_str().unwrap(), sandbox.path("images"));
    let images = images.to_str().unwrap();
    assert!(sandbox.create().status.success());
    let early = sandbox.output(&["--criu", criu, "checkpoint", "--image-path", images, &sandbox.id]);
    assert!(text(&early.stderr).contains("it is created"), "{}", text(&early.stderr));
    assert!(sandbox.output(&["start", &sandbox.id]).status.success());
    let dumped = sandbox.output(&[
        "--criu",
        criu,
        "checkpoint",
        "--image-path",
        images,
        "--tcp-established",
        "--tcp-close",
        "--tcp-skip-in-flight",
        "--network-lock=skip",
        "--empty-ns",
        "network",
        &sandbox.id,
    ]);
    assert!(dumped.status.success(), "{}", text(&dumped.stderr));
    assert!(leftovers(&sandbox).is_empty());
    let asked = || fs::read_to_string(sandbox.path("asked")).unwrap();
    assert!(asked().contains("--tcp-established") && asked().contains("--empty-ns net"), "{}", asked());
    assert!(
        asked().contains("--tcp-close --skip-in-flight") && asked().contains("--network-lock skip"),
        "{}",
        asked()
    );
    let freezer = if fs::exists("/sys/fs/cgroup/freezer").unwrap() { "/freezer" } else { "" };
    assert!(
        asked().contains(&format!("--freeze-cgroup /sys/fs/cgroup{freezer}/gantry-test/{}", sandbox.id)),
        "{}",
        asked()
    );
    let pid_file = sandbox.path("pid");
    let status = sandbox
        .command(&["--criu", criu, "restore", "--detach", "--image-path", images, "--pid-file"])
        .arg(&pid_file)
        .arg(&sandbox.id)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .ended();
    assert!(status.success());
    assert!(asked().contains(&format!("--cgroup-root /gantry-test/{}", sandbox.id)), "{}", asked());
    assert_eq!(sandbox.state()["status"], "running");
    assert_eq!(sandbox.state()["pid"].to_string(), fs::read_to_string(&pid_file).unwrap());
    assert!(sandbox.output(&["delete", "--force", &sandbox.id]).status.success());
    assert!(leftovers(&sandbox).is_empty());
}

#[test]
fn a_restore_in_the_foreground_ends_with_the_container() {
    let sandbox = Sandbox::script("exec sleep 1000");
    sandbox.save();
    let criu = fake_criu(&sandbox);
    let images = sandbox.path("images");
    fs::create_dir(&images).unwrap();
    fs::write(images.join("inventory.img"), "").unwrap();
    let mut restore = sandbox
        .command(&[
            "--criu",
            criu.to_str().unwrap(),
            "restore",
            "--image-path",
            images.to_str().unwrap(),
            &sandbox.id,
        ])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    await_that("the container", || sandbox.state()["status"] == "running");
    assert!(sandbox.output(&["kill", &sandbox.id, "KILL"]).status.success());
    assert_eq!(restore.ended().code(), Some(137));
    assert!(leftovers(&sandbox).is_empty());
}

#[test]
fn without_criu_without_images_and_with_its_errors_the_reason_is_told_and_nothing_is_left() {
    let sandbox = Sandbox::script("exec sleep 1000");
    let criu = fake_criu(&sandbox);
    let criu = criu.to_str().unwrap();
    assert!(sandbox.create().status.success());
    assert!(sandbox.output(&["start", &sandbox.id]).status.success());
    let images = sandbox.path("images");
    let images = images.to_str().unwrap();
    let missing =
        sandbox.output(&["--criu", "/nonexistent/criu", "checkpoint", "--image-path", images, &sandbox.id]);
    assert!(text(&missing.stderr).contains("need CRIU"), "{}", text(&missing.stderr));
    // The container keeps running.
    assert_eq!(sandbox.state()["status"], "running");
    assert!(sandbox.output(&["delete", "--force", &sandbox.id]).status.success());
    let failed = sandbox.output(&["--criu", criu, "restore", "--image-path", images, &sandbox.id]);
    assert!(text(&failed.stderr).contains("no inventory"), "{}", text(&failed.stderr));
    assert!(leftovers(&sandbox).is_empty());
    let nowhere = sandbox.output(&["--criu", criu, "restore", "--image-path", "/nonexistent", &sandbox.id]);
    assert!(text(&nowhere.stderr).contains("no checkpoint images"), "{}", text(&nowhere.stderr));
}
