//! Top-level fields: version, unknown fields, hostname and annotations.

use serde_json::json;
use std::fs;

use crate::oci::fixture::Fixture;
use crate::oci::property::{Property, property};

/// The conformance properties tested in this module.
pub const PROPERTIES: &[Property] = &[
    property("config/version/patch_and_minor", "every 1.x version is accepted", minor_versions),
    property("config/version/other_major", "a version that is not supported is rejected", other_major),
    property("config/version/no_version", "a version that is not SemVer is rejected", no_version),
    property("config/missing", "a bundle without config.json is rejected", missing),
    property("config/malformed", "a configuration that is not JSON is rejected", malformed),
    property("config/extensibility/unknown_members", "unknown fields are ignored", unknown_members),
    property("config/process/missing", "`process` is needed by `start` at the latest", no_process),
    property("config/hostname", "the container's hostname is `hostname`", hostname),
    property(
        "config/hostname/without_namespace",
        "`hostname` without a new UTS namespace is rejected",
        hostname_of_host,
    ),
    property("config/domainname", "the NIS domain name is `domainname`", domainname),
    property("config/annotations", "annotations are in the state", annotations),
    property("config/annotations/unknown", "annotations of unknown meaning are ignored", unknown_annotations),
];

fn minor_versions(lab: &Fixture) {
    for version in ["1.0.0", "1.0.2-dev", "1.1.0", "1.2.0"] {
        let mut bundle = lab.bundle();
        bundle.config["ociVersion"] = version.into();
        assert_eq!(bundle.look()["pid"], 1, "version {version}");
    }
}

fn other_major(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["ociVersion"] = "7.0.0".into();
    bundle.create().refused();
}

fn no_version(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["ociVersion"] = "newest".into();
    bundle.create().refused();
}

fn missing(lab: &Fixture) {
    let bundle = lab.bundle();
    let warning = bundle.runtime(&["create", &bundle.id]).refused();
    assert!(warning.contains("config.json"), "{warning}");
}

fn malformed(lab: &Fixture) {
    let bundle = lab.bundle();
    fs::write(bundle.path().join("config.json"), "{\"ociVersion\": ").unwrap();
    bundle.runtime(&["create", &bundle.id]).refused();
    assert!(bundle.state().is_null());
}

fn unknown_members(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["x-unknown"] = json!({ "deep": [1, 2] });
    bundle.config["process"]["unknown"] = true.into();
    bundle.config["linux"]["unknown"] = "yes".into();
    assert_eq!(bundle.look()["pid"], 1);
}

fn no_process(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config.as_object_mut().unwrap().remove("process");
    let created = bundle.create();
    if created.code == Some(0) {
        bundle.runtime(&["start", &bundle.id]).refused();
    } else {
        created.refused();
    }
}

fn hostname(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["hostname"] = "gty-inside".into();
    assert_eq!(bundle.look()["hostname"], "gty-inside");
    assert_ne!(fs::read_to_string("/proc/sys/kernel/hostname").unwrap().trim(), "gty-inside");
}

fn hostname_of_host(lab: &Fixture) {
    let mut bundle = lab.bundle();
    let before = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    bundle.without_namespace("uts").create().refused();
    assert_eq!(fs::read_to_string("/proc/sys/kernel/hostname").unwrap(), before);
}

fn domainname(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["domainname"] = "example.invalid".into();
    assert_eq!(bundle.look()["domainname"], "example.invalid");
}

fn annotations(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["annotations"] = json!({ "org.gantry.color": "blue", "empty": "" });
    bundle.create().ok();
    assert_eq!(bundle.state()["annotations"], bundle.config["annotations"]);
}

fn unknown_annotations(lab: &Fixture) {
    let mut bundle = lab.bundle();
    bundle.config["annotations"] = json!({ "run.oci.something": "1", "com.example/x": "ü", "a": "b" });
    assert_eq!(bundle.look()["pid"], 1);
}
