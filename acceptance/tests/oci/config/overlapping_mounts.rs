//! Overlapping `mounts`: shadowing, later mounts and propagation.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use serde_json::json;

use super::mounts::at;
use crate::oci::bundle::{Bundle, parse};
use crate::oci::fixture::Fixture;
use crate::oci::property::{Property, property};

/// The conformance properties tested in this module.
pub const PROPERTIES: &[Property] = &[
    property(
        "config/mounts/tmpfs/mode_of_directory",
        "a tmpfs without `mode` has the mode of the directory that it covers",
        mode_of_dir,
    ),
    property(
        "config/mounts/options/ro_of_tmpfs",
        "mount points are created in a read-only tmpfs",
        ro_of_tmpfs,
    ),
    property("config/mounts/options/ro_of_dev", "a read-only /dev has its devices", ro_of_dev),
    property(
        "config/mounts/source/of_earlier_mount",
        "a bind source can be inside an earlier mount",
        of_earlier_mount,
    ),
    property(
        "config/mounts/source/covered",
        "a bind source in the image is covered by an earlier mount",
        covered_source,
    ),
    property(
        "config/mounts/idmap/of_earlier_mount",
        "the source of an ID-mapped mount can be inside an earlier mount",
        idmap_of_earlier_mount,
    ),
    property("config/mounts/rbind_and_bind", "`bind` with `rbind` includes submounts", rbind_and_bind),
    property(
        "config/mounts/propagation/this",
        "`slave` and `shared` reach a mount whose source is shared",
        of_this_mount,
    ),
];

fn mode_of_dir(lab: &Fixture) {
    let mut bundle = lab.bundle();
    for (name, mode) in [("closed", 0o710), ("open", 0o1777)] {
        fs::create_dir(bundle.root(name)).unwrap();
        fs::set_permissions(bundle.root(name), Permissions::from_mode(mode)).unwrap();
    }
    bundle.mount("/closed", "tmpfs", "tmpfs", &["nosuid"]).mount("/open", "tmpfs", "tmpfs", &["nosuid"]);
    let seen = bundle.probe(&["stat", "/closed", "/open"]).seen();
    assert_eq!(
        (&seen["stat"]["/closed"]["mode"], &seen["stat"]["/open"]["mode"]),
        (&json!("710"), &json!("1777"))
    );
}

fn ro_of_tmpfs(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.mount("/mnt", "tmpfs", "tmpfs", &["ro"]).mount("/mnt/a", "tmpfs", "tmpfs", &[]);
    let seen = bundle.probe(&["try", "create:/mnt/file", "create:/mnt/a/file"]).seen();
    assert_eq!(
        (&seen["try"]["create:/mnt/file"], &seen["try"]["create:/mnt/a/file"]),
        (&json!("EROFS"), &json!("ok"))
    );
}

fn ro_of_dev(lab: &Fixture) {
    let mut bundle = lab.bundle();
    for mount in bundle.config["mounts"].as_array_mut().unwrap() {
        if mount["destination"] == "/dev" {
            mount["options"].as_array_mut().unwrap().push("ro".into());
        }
    }
    let seen = bundle.probe(&["try", "create:/dev/file", "open:/dev/null"]).seen();
    assert_eq!(
        (&seen["try"]["create:/dev/file"], &seen["try"]["open:/dev/null"]),
        (&json!("EROFS"), &json!("ok"))
    );
}

fn of_earlier_mount(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let source = bundle.beside("source");
    fs::create_dir_all(source.join("below")).unwrap();
    fs::write(source.join("below/file"), "found").unwrap();
    bundle.mount("/first", "bind", &source.to_string_lossy(), &["bind"]);
    let inside = bundle.root("/first/below").to_string_lossy().into_owned();
    bundle.mount("/second", "bind", &inside, &["bind"]);
    assert_eq!(bundle.probe(&["read", "/second/file"]).seen()["read"]["/second/file"], "found");
}

fn covered_source(lab: &Fixture) {
    let mut bundle = lab.bundle();
    fs::create_dir(bundle.root("/a")).unwrap();
    let inside = bundle.root("/a").to_string_lossy().into_owned();
    bundle.mount("/a", "tmpfs", "tmpfs", &[]).mount("/b", "bind", &inside, &["bind"]);
    assert_eq!(at(&bundle.look(), "/b")["type"], "tmpfs");
}

fn idmap_of_earlier_mount(lab: &Fixture) {
    for (first_host_id, seen_uid) in [(None, 100_007), (Some(100_000), 7)] {
        let mut bundle = lab.bundle();
        if let Some(id) = first_host_id {
            bundle.user_namespace(id);
        }
        let source = bundle.beside("source");
        fs::create_dir_all(source.join("below")).unwrap();
        fs::write(source.join("below/file"), "").unwrap();
        bundle.mount("/tmp/first", "bind", &source.to_string_lossy(), &["bind"]);
        let map = json!([{ "containerID": 0, "hostID": 100_007, "size": 1 }]);
        let inside = bundle.root("/tmp/first/below");
        bundle.mount_as(json!({
            "destination": "/tmp/second", "type": "bind", "source": inside, "options": ["bind", "idmap"],
            "uidMappings": map, "gidMappings": map,
        }));
        let seen = bundle.probe(&["stat", "/tmp/second/file"]).seen();
        assert_eq!(seen["stat"]["/tmp/second/file"]["uid"], seen_uid);
    }
}

fn rbind_and_bind(lab: &Fixture) {
    // The host's /dev has further mounts below it, such as /dev/pts.
    for options in [["rbind", "bind"], ["bind", "rbind"]] {
        let mut bundle = lab.bundle();
        bundle.mount("/all", "bind", "/dev", &options);
        let look = bundle.look();
        let mounts = look["mounts"].as_array().unwrap();
        assert!(
            mounts.iter().any(|mount| mount["point"].as_str().unwrap().starts_with("/all/")),
            "{mounts:?}"
        );
    }
}

/// Runs the container in a new mount namespace in which every mount is shared.
fn look_where_all_is_shared(lab: &Fixture, bundle: &mut Bundle) -> serde_json::Value {
    bundle.probe(&["look"]).save();
    let mut command = Command::new("/usr/bin/unshare");
    command.args(["--mount", "--propagation", "shared"]).arg(&lab.program).args(["--root"]);
    command.arg(bundle.beside("state")).args(["run", &bundle.id]).current_dir(bundle.path());
    parse(&bundle.finish(command.stdin(Stdio::null())).ok())["look"].clone()
}

fn of_this_mount(lab: &Fixture) {
    for (word, shown) in [("slave", "master:"), ("shared", "shared:")] {
        let mut bundle = lab.bundle();
        fs::create_dir(bundle.beside("source")).unwrap();
        let source = bundle.beside("source").to_string_lossy().into_owned();
        bundle.mount("/mnt", "bind", &source, &["rbind", word]);
        let look = look_where_all_is_shared(lab, &mut bundle);
        let seen = at(&look, "/mnt")["propagation"].to_string();
        assert!(seen.contains(shown), "{word}: {seen}");
    }
}
