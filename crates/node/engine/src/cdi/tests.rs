//! Tests with vendor-style spec files that refer to devices available on any machine.

use super::*;

/// Abridged output of `nvidia-ctk cdi generate`, using devices available on any machine.
const GPU: &str = r#"
cdiVersion: 0.5.0
kind: nvidia.com/gpu
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void]
  deviceNodes: [{path: /dev/nvidiactl, hostPath: /dev/null}]
  hooks: [{hookName: createContainer, path: /usr/bin/nvidia-ctk, args: [nvidia-ctk, hook, update-ldcache]}]
  mounts: [{hostPath: /usr/lib/libcuda.so.1, containerPath: /usr/lib/libcuda.so.1, options: [ro, nosuid, nodev, bind]}]
devices:
- {name: "0", containerEdits: {deviceNodes: [{path: /dev/zero}]}}
- {name: "1", containerEdits: {deviceNodes: [{path: /dev/full, permissions: r}], additionalGids: [44]}}
"#;

fn dirs(files: &[(&str, &str)]) -> (tempfile::TempDir, Vec<PathBuf>) {
    let dir = tempfile::tempdir().unwrap();
    let dirs = ["etc", "run"].map(|name| dir.path().join(name));
    dirs.iter().for_each(|path| std::fs::create_dir(path).unwrap());
    files.iter().for_each(|(path, text)| std::fs::write(dir.path().join(path), text).unwrap());
    (dir, dirs.to_vec())
}

#[test]
fn a_container_gets_what_the_file_says() {
    let (_dir, directories) = dirs(&[("etc/nvidia.yaml", GPU)]);
    let devices = Devices::read(&directories);
    let mut spec = oci::Spec { process: Some(oci::Process::default()), ..oci::Spec::default() };
    let named = |name: &str| DeviceRequest::named(&format!("nvidia.com/gpu={name}"));
    give(&devices, &[named("0"), named("1"), named("0")], &mut spec);
    let linux = spec.linux.unwrap();
    let paths: Vec<&str> = linux.devices.iter().map(|device| device.path.as_str()).collect();
    assert_eq!(paths, ["/dev/nvidiactl", "/dev/zero", "/dev/full"]);
    assert_eq!((linux.devices[0].major, linux.devices[0].minor), (Some(1), Some(3)));
    let access: Vec<_> = linux.resources.unwrap().devices.iter().map(|rule| rule.access.clone()).collect();
    assert_eq!(access, ["rwm", "rwm", "r"].map(|access| Some(access.to_owned())));
    let process = spec.process.unwrap();
    assert_eq!((process.env.len(), process.user.additional_gids), (1, vec![44]));
    assert_eq!(spec.hooks.unwrap().create_container[0].args.len(), 3);
    assert_eq!(spec.mounts[0].destination, "/usr/lib/libcuda.so.1");
}

#[test]
fn later_directories_go_first_and_broken_files_are_named() {
    let json = r#"{"cdiVersion":"0.3.0","kind":"a.org/x","devices":[{"name":"0","containerEdits":{"env":["FROM=run"]}}]}"#;
    let twice = json.replace("FROM=run", "FROM=etc");
    let files =
        [("etc/a.json", &*twice), ("etc/b.json", &twice), ("run/a.json", json), ("run/c.yaml", "kind: [")];
    let (_dir, directories) = dirs(&files);
    let mut spec = oci::Spec { process: Some(oci::Process::default()), ..oci::Spec::default() };
    let devices = Devices::read(&directories);
    give(&devices, &[DeviceRequest::named("a.org/x=0")], &mut spec);
    assert_eq!(spec.process.unwrap().env, ["FROM=run"]);
    let reason = devices.choose(&[DeviceRequest::named("a.org/x=1")], &[]).unwrap_err().to_string();
    assert!(
        reason.contains("no CDI spec defines the device a.org/x=1") && reason.contains("run/c.yaml"),
        "{reason}"
    );
    assert!(Devices::read(&directories[..1]).names().is_empty(), "two files in one directory define it");
}

#[test]
fn a_device_that_two_files_describe_in_different_ways_counts_once() {
    let file = |kind: &str, nodes: &str| {
        format!("{{kind: {kind}, devices: [{{name: a, containerEdits: {{deviceNodes: [{nodes}]}}}}]}}")
    };
    let one = file("a.org/gpu", "{path: /dev/zero}, {path: /dev/full}");
    let other = file("b.org/gpu", "{path: /proc/self/root/dev/zero}");
    let (_dir, directories) = dirs(&[("etc/a.yaml", &one), ("etc/b.yaml", &other)]);
    let views = Devices::read(&directories).views(&[]);
    assert_eq!(views.iter().map(|view| view.names.len()).collect::<Vec<_>>(), [2]);
}

fn give(devices: &Devices, requests: &[DeviceRequest], spec: &mut oci::Spec) {
    let names: Vec<String> = devices.choose(requests, &[]).unwrap().into_iter().map(|one| one.name).collect();
    devices.give(&names, spec).unwrap();
}

fn gpus(count: i64) -> DeviceRequest {
    DeviceRequest { count, capabilities: vec![vec!["gpu".to_owned()]], ..DeviceRequest::default() }
}

/// The layout of nvidia-ctk: sorted keys, each GPU by number and by serial number, and `all`.
const NVIDIA: &str = r#"---
cdiVersion: 0.7.0
containerEdits:
  hooks:
  - args:
    - nvidia-cdi-hook
    - create-symlinks
    - --link
    - libcuda.so.1::/usr/lib/libcuda.so
    env:
    - NVIDIA_CTK_DEBUG=false
    hookName: createContainer
    path: /usr/bin/nvidia-cdi-hook
  mounts:
  - containerPath: /lib/firmware/nvidia/gsp.bin
    hostPath: /lib/firmware/nvidia/gsp.bin
    options: [ro, nosuid, nodev, rbind, rprivate]
  - containerPath: /lib/firmware
    hostPath: /lib/firmware
devices:
- containerEdits:
    additionalGids:
    - 44
    deviceNodes:
    - {fileMode: 438, major: 1, minor: 5, path: /dev/zero, permissions: rwm}
  name: "0"
- containerEdits:
    deviceNodes:
    - path: /dev/full
  name: "1"
- containerEdits:
    deviceNodes:
    - path: /dev/zero
  name: GPU-8836a272-ca08
- containerEdits:
    deviceNodes:
    - path: /dev/nvidia-gone
  name: "2:0"
- containerEdits:
    deviceNodes:
    - path: /dev/zero
    - path: /dev/full
  name: all
kind: nvidia.com/gpu
"#;

/// The amd-ctk layout: JSON, explicit major and minor numbers, and one node shared by all GPUs.
const AMD: &str = r#"{"cdiVersion": "0.6.0", "kind": "amd.com/gpu", "devices": [
  {"name": "0", "containerEdits": {"deviceNodes": [
    {"path": "/dev/zero", "type": "c", "major": 1, "minor": 5, "fileMode": 432, "permissions": "rw", "uid": 0, "gid": 44},
    {"path": "/dev/null", "type": "c", "major": 1, "minor": 3, "fileMode": 432, "permissions": "rw", "uid": 0, "gid": 44}]}},
  {"name": "1", "containerEdits": {"deviceNodes": [{"path": "/dev/full", "permissions": "none"}, {"path": "/dev/null"}]}},
  {"name": "all", "containerEdits": {"deviceNodes": [{"path": "/dev/zero"}, {"path": "/dev/full"}, {"path": "/dev/null"}]}}
], "containerEdits": {}}"#;

#[test]
fn a_device_counts_once_whatever_its_names() {
    let (_dir, directories) = dirs(&[("run/nvidia.yaml", NVIDIA)]);
    let devices = Devices::read(&directories);
    let user = Claim {
        shared: devices.choose(&[DeviceRequest::named("nvidia.com/gpu=1")], &[]).unwrap(),
        ..Claim::default()
    };
    let seen: Vec<(String, bool)> =
        devices.views(&[user]).into_iter().map(|view| (view.names.join(" "), view.is_free)).collect();
    let expected = [
        ("nvidia.com/gpu=GPU-8836a272-ca08 nvidia.com/gpu=0", true),
        ("nvidia.com/gpu=1", false),
        ("nvidia.com/gpu=2:0", false),
    ];
    assert_eq!(seen, expected.map(|(names, is_free)| (names.to_owned(), is_free)));
    let reason = devices.choose(&[DeviceRequest::named("nvidia.com/gpu=2:0")], &[]).unwrap_err().to_string();
    assert!(reason.ends_with("but its device node /dev/nvidia-gone does not exist"), "{reason}");
    let mut spec = oci::Spec::default();
    give(&devices, &[gpus(1)], &mut spec);
    assert_eq!(spec.process.unwrap().user.additional_gids, [44]);
    assert_eq!(spec.mounts[0].destination, "/lib/firmware", "parents are mounted first");
}

#[test]
fn a_reserved_device_is_left_out_for_all_others() {
    for (file, text, vendor) in [("etc/nvidia.yaml", NVIDIA, "nvidia"), ("etc/amd.json", AMD, "amd")] {
        let (_dir, directories) = dirs(&[(file, text)]);
        let devices = Devices::read(&directories);
        let [first, second] = [0, 1].map(|number| vec![format!("{vendor}.com/gpu={number}")]);
        let holder = Claim {
            holder: "train".into(),
            reserved: devices.reserve(&first, &[]).unwrap(),
            ..Claim::default()
        };
        let rest = devices.choose(&[gpus(-1)], &[&holder]).unwrap();
        assert_eq!(rest.iter().map(|device| device.name.clone()).collect::<Vec<_>>(), second);
        let reason = devices.choose(&[gpus(2)], &[&holder]).unwrap_err().to_string();
        assert!(reason.ends_with(&format!("train has {}", first[0])), "{reason}");
        assert!(devices.reserve(&first, &[&holder]).is_err() && devices.reserve(&second, &[&holder]).is_ok());
        let user = Claim { shared: devices.choose(&[gpus(-1)], &[]).unwrap(), ..Claim::default() };
        assert!(devices.reserve(&second, &[&user]).is_err());
    }
}

#[test]
fn a_node_without_permissions_gets_no_rule() {
    let (_dir, directories) = dirs(&[("etc/amd.json", AMD)]);
    let mut spec = oci::Spec::default();
    give(&Devices::read(&directories), &[DeviceRequest::named("amd.com/gpu=1")], &mut spec);
    let linux = spec.linux.unwrap();
    assert_eq!((linux.devices.len(), linux.resources.unwrap().devices.len()), (2, 1));
}
