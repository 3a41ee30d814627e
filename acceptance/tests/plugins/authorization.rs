//! Authorization plugins.

use crate::plugins::{Fixture, PluginProcess};
use acceptance::suite::{Case, case, full};
use acceptance::{http, wait};
use std::process::Stdio;
use tempfile::TempDir;

const REQUEST: &str = "AuthZPlugin.AuthZReq";
const RESPONSE: &str = "AuthZPlugin.AuthZRes";
const DENY: &str = r#"{"Allow":false,"Msg":"no"}"#;

pub const CASES: &[Case<()>] = &[
    case("each request and each answer passes the plug-in, and without it nothing does", each_request),
    full("a plug-in knows the client of a TLS connection by its certificate", by_certificate),
];

fn start(home: &TempDir) -> PluginProcess {
    PluginProcess::start("authorization", home.path(), "guard", &[], |mut command| {
        command.spawn().expect("Python")
    })
}

/// Starts the plugin in its own directory, then the node. The plugin must be up first because the playground
/// pings the daemon.
fn guarded(flags: &[&str]) -> (Fixture, TempDir, PluginProcess) {
    let home = tempfile::tempdir().expect("a folder");
    let (plugin, dir) = (start(&home), format!("--plugin-dir={}", home.path().display()));
    (
        Fixture::new(&[&[dir.as_str(), "--authorization-plugin=guard"], flags].concat()).with_image(),
        home,
        plugin,
    )
}

fn each_request(_: &()) {
    let (bench, home, plugin) = guarded(&[]);
    let docker = bench.docker();
    let ask = |path: &str, kind: &str, body: &[u8]| {
        http::try_request(docker.socket(), "POST", path, kind, body).unwrap()
    };
    docker.ok("run -d --name box sample:1");
    assert_eq!(docker.with_input("exec -i box cat", b"through").out, "through");
    assert!(plugin.calls(RESPONSE).iter().any(|call| call["ResponseStatusCode"] == 101));
    assert_eq!(docker.ok("info --format {{.Plugins.Authorization}}"), "[guard]");
    let denied = "authorization denied by plugin guard: nobody may run privileged containers";
    bench.refuses("run --privileged sample:1 true", &[denied]);
    let privileged = br#"{"Image":"sample:1","HostConfig":{"Privileged":true}}"#;
    for (path, kind) in [
        ("//containers//create", "application/json"),
        ("/containers/create", ""),
        ("/containers/create", "text/plain"),
    ] {
        assert_eq!(ask(path, kind, privileged).status, 403, "{path} {kind}");
    }
    assert_eq!(
        ask("/containers/create", "application/json", &[&privileged[..], &[b' '; 4 << 20]].concat()).status,
        413
    );

    ask("/auth", "application/json", br#"{"username":"u","password":"p","serveraddress":"127.0.0.1:1"}"#);
    let login = plugin.calls(REQUEST).pop().unwrap();
    assert!(login["RequestUri"] == "/auth" && login["RequestBody"].is_null(), "{login}");

    for method in [REQUEST, RESPONSE] {
        let _fault = plugin.fault(method, DENY);
        // Without an `Upgrade` header, the server hijacks the connection through a separate code path.
        let attach = ask("/containers/box/attach?stream=1&logs=1&stdout=1&stderr=1", "text/plain", b"");
        assert_eq!(
            (attach.status, attach.json()["message"].clone()),
            (403, "authorization denied by plugin guard: no".into())
        );
    }
    for fault in ["{}", r#"{"Allow":true,"Err":"broken"}"#, "huge"] {
        let _fault = plugin.fault(REQUEST, fault);
        assert!(ask("/containers/box/kill", "text/plain", b"").status >= 403, "{fault}");
    }
    drop(plugin);
    bench.refuses("rm -f box", &["request rejected", "plugin guard"]);
    let _plugin = start(&home);
    assert_eq!(docker.ok("ps --format {{.Names}}"), "box");
}

fn by_certificate(_: &()) {
    let keys = tempfile::tempdir().unwrap();
    acceptance::certificates::write(keys.path(), &["server", "viewer", "admin"]).unwrap();
    let files = |name: &str| {
        let flag = |flag: &str, file: &str| format!("--{flag}={}", keys.path().join(file).display());
        let own = [flag("tlscert", &format!("{name}.crt")), flag("tlskey", &format!("{name}.key"))];
        [
            &["--tlsverify".to_owned(), "-H=tcp://127.0.0.1:2376".to_owned(), flag("tlscacert", "ca.crt")],
            &own[..],
        ]
        .concat()
    };
    let flags = files("server").into_iter().map(|flag| flag.replace("-H=", "--host=")).collect::<Vec<_>>();
    let (bench, _home, plugin) = guarded(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let said = |user: &str, line: &str| {
        let mut command = std::process::Command::new(acceptance::docker::executable());
        command.args(files(user)).args(line.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = wait::finish(&mut bench.nodes.spawn_on(1, command)).unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    said("admin", "run -d --name box -e PASSWORD=x sample:1");
    assert_eq!(said("viewer", "ps --format {{.Names}}"), "box\n");
    assert!(said("viewer", "kill box").contains("viewer may only read"));
    assert!(said("viewer", "container inspect box").contains("the answer holds a password"));
    let call = plugin.calls(REQUEST).pop().unwrap();
    assert!(call["UserAuthNMethod"] == "TLS" && call["RequestPeerCertificates"][0].is_string(), "{call}");
}
