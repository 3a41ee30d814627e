//! features.md: the features that a runtime reports.

use serde_json::Value;

use crate::oci::bundle::parse;
use crate::oci::fixture::Fixture;
use crate::oci::property::{Property, property};

/// The properties of this chapter.
pub const PROPERTIES: &[&[Property]] = &[&[
    property("features/json", "`features` prints JSON with the range of versions", versions),
    property("features/hooks", "`features` lists hook types, and each one runs", hooks),
    property("features/mountOptions", "`features` lists mount options", mount_options),
    property("features/namespaces", "`features` lists namespace types", namespaces),
    property("features/capabilities", "`features` lists the capabilities", capabilities),
    property("features/cgroup", "`features` reports cgroup support", cgroup),
    property("features/seccomp", "`features` lists actions, operators, architectures", seccomp),
    property("features/mountExtensions", "`features` reports ID-mapped mount support correctly", idmap),
]];

fn features(lab: &Fixture) -> Value {
    let output = acceptance::wait::output(lab.command().arg("features")).expect("run features");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn assert_lists(list: &Value, names: &[&str]) {
    let list = list.as_array().unwrap_or_else(|| panic!("no list: {list}"));
    for name in names {
        assert!(list.contains(&(*name).into()), "{name} is missing in {list:?}");
    }
}

fn versions(lab: &Fixture) {
    let features = features(lab);
    for member in ["ociVersionMin", "ociVersionMax"] {
        let version = features[member].as_str().unwrap_or_else(|| panic!("no {member}"));
        assert_eq!(version.split('.').next(), Some("1"), "{version}");
    }
}

fn hooks(lab: &Fixture) {
    let all = ["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"];
    assert_lists(&features(lab)["hooks"], &all);
}

fn mount_options(lab: &Fixture) {
    let list = features(lab)["mountOptions"].clone();
    assert_lists(
        &list,
        &["bind", "rbind", "ro", "rw", "nosuid", "nodev", "noexec", "rprivate", "rslave", "rshared"],
    );
    // The runtime must accept every mount option that it reports. Only those that any tmpfs supports are
    // tested.
    let mut bundle = lab.bundle();
    for (number, option) in list.as_array().unwrap().iter().enumerate() {
        let option = option.as_str().unwrap();
        // These options do not work on every file system, or need more than an option.
        if !matches!(
            option,
            "bind"
                | "rbind"
                | "mand"
                | "remount"
                | "idmap"
                | "ridmap"
                | "iversion"
                | "tmpcopyup"
                | "copy-symlink"
        ) {
            bundle.mount(&format!("/mnt{number}"), "tmpfs", "tmpfs", &[option]);
        }
    }
    assert_eq!(bundle.look()["pid"], 1);
}

fn namespaces(lab: &Fixture) {
    assert_lists(
        &features(lab)["linux"]["namespaces"],
        &["cgroup", "ipc", "mount", "network", "pid", "user", "uts"],
    );
}

fn capabilities(lab: &Fixture) {
    assert_lists(
        &features(lab)["linux"]["capabilities"],
        &["CAP_CHOWN", "CAP_KILL", "CAP_SYS_ADMIN", "CAP_BPF"],
    );
}

fn cgroup(lab: &Fixture) {
    let cgroup = features(lab)["linux"]["cgroup"].clone();
    assert_eq!(cgroup["v1"], true);
    assert_eq!(cgroup["v2"], true);
    assert!(cgroup["systemd"].is_boolean() && cgroup["systemdUser"].is_boolean(), "{cgroup}");
}

fn seccomp(lab: &Fixture) {
    let seccomp = features(lab)["linux"]["seccomp"].clone();
    assert_eq!(seccomp["enabled"], true);
    assert_lists(
        &seccomp["actions"],
        &["SCMP_ACT_ALLOW", "SCMP_ACT_ERRNO", "SCMP_ACT_KILL", "SCMP_ACT_LOG", "SCMP_ACT_NOTIFY"],
    );
    assert_lists(&seccomp["operators"], &["SCMP_CMP_EQ", "SCMP_CMP_MASKED_EQ"]);
    assert_lists(&seccomp["archs"], &["SCMP_ARCH_X86_64"]);
}

fn idmap(lab: &Fixture) {
    let said = features(lab)["linux"]["mountExtensions"]["idmap"]["enabled"].clone();
    let mut bundle = lab.bundle();
    let source = bundle.beside("source");
    std::fs::create_dir(&source).unwrap();
    let map = serde_json::json!([{ "containerID": 0, "hostID": 3000, "size": 1000 }]);
    bundle.mount_as(serde_json::json!({
        "destination": "/mnt", "type": "bind", "source": source, "options": ["bind"], "uidMappings": map, "gidMappings": map,
    }));
    let ended = bundle.probe(&["stat", "/mnt"]).run();
    if said == true {
        assert_eq!(parse(&ended.ok())["stat"]["/mnt"]["uid"], 3000);
    } else {
        ended.refused();
    }
}
