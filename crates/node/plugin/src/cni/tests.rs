//! Tests with shell scripts as plugins.

use super::*;
use gantry_model::error::chain;
use serde_json::json;
use std::fs;
use std::os::unix::process::CommandExt;

struct Node {
    dir: tempfile::TempDir,
    cni: Cni,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_owned();
        Self { dir, cni: Cni { config_dir: path.clone(), plugin_dirs: vec![path], ..Cni::default() } }
    }

    fn write(&self, name: &str, content: &Value) {
        fs::write(self.dir.path().join(name), content.to_string()).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap()
    }

    /// Installs a plugin that records its calls. A child writes the file, because a descriptor that a
    /// concurrent test's `fork` inherits would cause `ETXTBSY`.
    fn plugin(&self, name: &str, script: &str) {
        let text = format!(
            "#!/bin/sh\ncd {}\ncat > {name}.$CNI_COMMAND\n\
             echo \"{name} $CNI_COMMAND $CNI_NETNS $CNI_ARGS\" >> calls\n{script}",
            self.dir.path().display()
        );
        let mut shell = Command::new("sh");
        shell
            .args(["-c", r#"printf %s "$1" > "$0"; chmod +x "$0""#])
            .arg(self.dir.path().join(name))
            .arg(text);
        assert!(shell.status().unwrap().success());
    }

    fn attachment(&self, plugins: Value) -> Attachment {
        self.write("n.conflist", &json!({ "cniVersion": "1.0.0", "name": "n", "plugins": plugins }));
        Attachment {
            network: self.cni.network("n").unwrap(),
            container_id: "c".into(),
            netns: "/gone".into(),
            interface: "eth0".into(),
            args: vec![("A".into(), "b".into())],
            capabilities: Map::from_iter([("mac".to_owned(), json!("m")), ("ips".to_owned(), json!([]))]),
            lock: self.dir.path().join("lock"),
        }
    }
}

#[test]
fn the_first_valid_file_is_the_default() {
    let node = Node::new();
    let error = || chain(&node.cni.default_network().unwrap_err());
    assert!(error().contains("no CNI network configuration"));
    node.write("1.conf", &json!({ "cniVersion": "0.2.0", "name": "old", "type": "a" }));
    assert!(error().contains("0.2.0"));
    node.write("2.conf", &json!({ "cniVersion": "1.0.0", "name": "escape", "type": "/bin/sh" }));
    node.write(
        "3.json",
        &json!({ "cniVersion": "0.3.1", "name": "n", "type": "a", "ipam": { "type": "b" } }),
    );
    node.write(
        "4.conflist",
        &json!({ "cniVersions": ["1.1.0", "9"], "name": "m", "plugins": [{ "type": "a" }] }),
    );
    node.plugin("a", "");
    assert!(error().contains("plugin b not found"));
    node.plugin("b", "");
    assert_eq!(node.cni.default_network().unwrap().name(), "n");
    assert_eq!(json!(node.cni.network("m").unwrap())["cniVersion"], "1.1.0");
}

#[test]
fn plugins_are_chained_and_all_get_del() {
    let node = Node::new();
    let result = json!({
        "interfaces": [{ "name": "eth0" }, { "name": "eth0", "sandbox": "/gone" }],
        "ips": [{ "address": "10.0.0.1/24", "interface": 0 }, { "address": "10.0.0.2/24", "interface": 1 }],
    });
    node.plugin("a", &format!("echo '{result}'"));
    let refusal = r#"echo '{"code":11,"msg":"busy","details":"later"}'; exit 1"#;
    node.plugin("b", &format!("[ $CNI_COMMAND = ADD ] && exec echo '{result}'; {refusal}"));
    let attachment =
        node.attachment(json!([{ "type": "a" }, { "type": "b", "capabilities": { "mac": true } }]));
    let outcome = node.cni.add(&attachment).unwrap();
    assert_eq!(outcome.addresses("eth0"), [std::net::IpAddr::from([10, 0, 0, 2])]);
    let error = chain(&node.cni.del(&attachment, Some(&outcome)).unwrap_err());
    assert_eq!(error, "CNI network n: plugin b failed on DEL: busy: later (code 11)");
    let request = |name| serde_json::from_str::<Value>(&node.read(name)).unwrap();
    assert_eq!(request("a.ADD"), json!({ "cniVersion": "1.0.0", "name": "n", "type": "a" }));
    assert_eq!(request("b.ADD")["runtimeConfig"], json!({ "mac": "m" }));
    assert_eq!(request("b.ADD")["prevResult"], result);
    assert_eq!(request("a.DEL")["prevResult"], result);
    let calls = ["a ADD /gone", "b ADD /gone", "b DEL ", "a DEL "];
    assert_eq!(node.read("calls"), calls.map(|call| format!("{call} IgnoreUnknown=1;A=b\n")).concat());
}

#[test]
fn time_and_output_are_limited() {
    let mut node = Node::new();
    for (name, script, seconds, expected) in [
        ("floods", "exec yes", 60, "larger than"),
        ("crashes", "echo panic >&2; exit 2", 60, "panic"),
        ("babbles", "echo hello", 60, "invalid result"),
        ("hangs", "sleep 600", 1, "timed out"),
    ] {
        node.plugin(name, script);
        node.cni.timeout = Duration::from_secs(seconds);
        let error = chain(&node.cni.add(&node.attachment(json!([{ "type": name }]))).unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_background_process_holds_neither_the_call_nor_the_lock() {
    let node = Node::new();
    node.plugin("a", "exec 3<&0; sleep 600 <&3 & echo $! > pid; echo {}");
    let attachment = node.attachment(json!([{ "type": "a" }]));
    node.cni.add(&attachment).unwrap();
    let locked = fs::File::open(&attachment.lock).unwrap().try_lock();
    let pid = rustix::process::Pid::from_raw(node.read("pid").trim().parse().unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    locked.unwrap();
}

#[test]
fn del_waits_for_an_orphan_and_then_kills_it() {
    let mut node = Node::new();
    node.cni.timeout = Duration::from_secs(3);
    node.plugin("a", "");
    let attachment = node.attachment(json!([{ "type": "a" }]));
    let lock = fs::File::create(&attachment.lock).unwrap();
    lock.lock().unwrap();
    let mut orphan = Command::new("sleep").arg("60").stdin(lock).process_group(0).spawn().unwrap();
    let start = std::time::Instant::now();
    node.cni.del(&attachment, None).unwrap();
    assert!(start.elapsed() >= node.cni.timeout);
    assert!(!orphan.wait().unwrap().success());
}
