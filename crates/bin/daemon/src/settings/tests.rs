//! Tests for flags, the configuration file and their precedence.

use super::*;

fn run(args: &[&str]) -> Result<Settings, SettingsError> {
    let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    match read(&args)? {
        Invocation::Run(settings) => Ok(*settings),
        other => panic!("{other:?}"),
    }
}

#[test]
fn flags_set_what_they_name() {
    let settings = run(&[
        "--data-root",
        "/d",
        "--exec-root=/r",
        "-H",
        "unix:///tmp/x.sock",
        "--label",
        "a=b",
        "--dns=1.1.1.1",
        "--add-runtime",
        "runc=/usr/bin/runc",
        "--default-runtime",
        "runc",
        "-D",
        "--default-address-pool",
        "base=10.9.0.0/16,size=24",
        "--registry-listen",
        "127.0.0.1:5000",
    ])
    .unwrap();
    assert_eq!(settings.data_root, PathBuf::from("/d"));
    assert_eq!(settings.run_root, PathBuf::from("/r"));
    assert_eq!(settings.hosts, [Host::Unix("/tmp/x.sock".into())]);
    assert_eq!(settings.log_level, "debug");
    assert_eq!(settings.default_address_pools, [Pool { base: "10.9.0.0/16".into(), size: 24 }]);
}

#[test]
fn the_socket_is_where_clients_look_by_default() {
    assert_eq!(run(&["--run-root", "/x"]).unwrap().hosts, [Host::Unix("/run/gantry.sock".into())]);
}

#[test]
fn refusals_name_what_is_wrong() {
    let refused = |args: &[&str]| run(args).unwrap_err().to_string();
    assert!(refused(&["--colour"]).contains("unexpected argument '--colour'"));
    assert!(refused(&["--mtu"]).contains("a value is required for '--mtu <BYTES>'"));
    assert!(refused(&["--mtu", "big"]).contains("\"big\" for --mtu"));
    assert!(refused(&["start"]).contains("'start'"));
    assert!(refused(&["-H", "tcp://0.0.0.0:2375"]).contains("without TLS"));
    assert!(refused(&["--label", "x"]).contains(r#"for --label ("labels" in daemon.json)"#));
    assert!(refused(&["--tlsverify"]).contains("--tlscacert"));
    assert!(refused(&["--default-runtime", "kata"]).contains("--add-runtime kata="));
    assert!(refused(&["-H=tcp://0.0.0.0:2375"]).contains("without TLS"));
    assert!(refused(&["-H", "fd://"]).contains("unix:///"));
}

#[test]
fn a_file_gives_what_flags_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("daemon.json");
    std::fs::write(
        &path,
        r#"{"data-root":"/from-file","labels":["x=y"],"runtimes":{"crun":{"path":"/usr/bin/crun"}},"debug":true,
           "default-address-pools":[{"base":"10.1.0.0/16","size":24}],"log-opts":{"max-size":"1m"},"mtu":1400,
           "default-ulimits":{"nofile":{"Name":"nofile","Soft":100,"Hard":200}}}"#,
    )
    .unwrap();
    let settings = run(&["--config-file", path.to_str().unwrap(), "--mtu=1300"]).unwrap();
    assert_eq!(settings.data_root, PathBuf::from("/from-file"));
    assert_eq!(settings.mtu, Some(1300));
    assert_eq!(settings.runtimes["crun"], PathBuf::from("/usr/bin/crun"));
    assert_eq!(settings.default_ulimits, ["nofile=100:200"]);
    assert_eq!(settings.log_opts["max-size"], "1m");
    std::fs::write(&path, r#"{"data-rot":"/x"}"#).unwrap();
    let error = run(&["--config-file", path.to_str().unwrap()]).unwrap_err().to_string();
    assert!(error.contains("data-rot"), "{error}");
}

/// Every key of dockerd 28.5, with a value that a daemon.json may contain.
const DOCKERD: &str = r#"{
    "allow-direct-routing": true, "allow-nondistributable-artifacts": ["reg"], "api-cors-header": "",
    "authorization-plugins": [], "bip": "172.18.0.1/16", "bip6": "", "bridge": "", "builder": {"gc": {"enabled": true}},
    "cdi-spec-dirs": ["/etc/cdi"], "cgroup-parent": "x", "containerd": "/run/containerd/containerd.sock",
    "containerd-namespace": "moby", "containerd-plugin-namespace": "plugins.moby", "cpu-rt-period": 0,
    "cpu-rt-runtime": 0, "cri-containerd": false, "data-root": "/d", "debug": true,
    "default-address-pools": [{"base": "172.30.0.0/16", "size": 24}], "default-cgroupns-mode": "private",
    "default-gateway": "", "default-gateway-v6": "", "default-init": "docker-init", "default-ipc-mode": "private",
    "default-network-opts": {"bridge": {"com.docker.network.driver.mtu": "1400"}}, "default-runtime": "runc",
    "default-shm-size": "64M", "default-ulimits": {"nofile": {"Name": "nofile", "Hard": 64000, "Soft": 64000}},
    "dns": ["1.1.1.1"], "dns-opts": ["ndots:1"], "dns-search": ["x"], "exec-opts": ["native.cgroupdriver=systemd"],
    "exec-root": "/r", "experimental": false, "features": {"cdi": true, "buildkit": false}, "fixed-cidr": "172.18.1.0/24",
    "fixed-cidr-v6": "", "group": "docker", "host-gateway-ip": "10.0.0.1", "hosts": ["unix:///x.sock"], "icc": false,
    "init": true, "init-path": "/usr/libexec/docker-init", "insecure-registries": ["reg:5000"], "ip": "0.0.0.0",
    "ip-forward": true, "ip-forward-no-drop": false, "ip-masq": true, "ip6tables": true, "iptables": true, "ipv6": false,
    "labels": ["a=b"], "live-restore": true, "log-driver": "json-file", "log-format": "text", "log-level": "",
    "log-opts": {"max-size": "10m", "max-file": "3"}, "max-concurrent-downloads": 3, "max-concurrent-uploads": 5,
    "max-download-attempts": 5, "metrics-addr": "127.0.0.1:9323", "mtu": 0, "network-control-plane-mtu": 1500,
    "network-diagnostic-port": 0, "no-new-privileges": false, "node-generic-resources": ["gpu=1"], "pidfile": "/p",
    "proxies": {"http-proxy": "http://p:80", "https-proxy": "", "no-proxy": "x"}, "raw-logs": false,
    "registry-mirrors": ["https://m"], "resolv-conf": "", "rootless": false,
    "runtimes": {"nvidia": {"path": "nvidia-container-runtime", "runtimeArgs": ["-x"]}, "v": {"runtimeType": "io.x.v1"}},
    "seccomp-profile": "builtin", "selinux-enabled": false, "shutdown-timeout": 15, "storage-driver": "overlay2",
    "storage-opts": [], "swarm-default-advertise-addr": "10.0.0.1", "swarm-raft-election-tick": 0,
    "swarm-raft-heartbeat-tick": 0, "tls": false, "tlscacert": "/c", "tlscert": "/c", "tlskey": "/k", "tlsverify": false,
    "userland-proxy": false, "userland-proxy-path": "/usr/bin/docker-proxy", "userns-remap": ""
}"#;

#[test]
fn a_file_of_dockerd_s_is_taken_whole_and_what_has_no_effect_is_told() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("daemon.json");
    std::fs::write(&path, DOCKERD).unwrap();
    let file = path.to_str().unwrap();
    let settings = run(&["--config-file", file]).unwrap();
    let told = |about: &str| settings.warnings.iter().filter(|text| text.contains(about)).count();
    for about in ["cgroupdriver", "builder", "containerd=", "runtimeArgs", "io.x.v1"] {
        assert_eq!(told(about), 1, "{about} in {:?}", settings.warnings);
    }
    for about in ["iptables", "storage", "live-restore", "icc", "userland", "raft", "features=buildkit"] {
        assert_eq!(told(about), 0, "{about} in {:?}", settings.warnings);
    }
    assert_eq!((settings.mtu, settings.log_level.as_str()), (None, "debug"));
    assert_eq!(settings.defaults.bridge["com.docker.network.bridge.enable_icc"], "false");
    assert_eq!(settings.defaults.host_gateways, ["10.0.0.1".parse::<IpAddr>().unwrap()]);
    assert!(settings.runtimes.contains_key("nvidia") && !settings.runtimes.contains_key("v"));
    let args: Vec<String> = ["--validate", "--config-file", file].map(str::to_owned).into();
    assert_eq!(read(&args).unwrap(), Invocation::Validate(Box::new(settings)));
    assert_eq!(run(&["--authorization-plugin", "opa"]).unwrap().plugins.authorization, ["opa"]);
}

#[test]
fn flags_of_dockerd_s_are_known_too() {
    let settings = run(&[
        "--exec-opt=native.cgroupdriver=cgroupfs",
        "--storage-opt=x=y",
        "-s",
        "btrfs",
        "-G",
        "root",
        "--icc=false",
        "--containerd=/x.sock",
        "--feature",
        "cdi",
        "--cdi-spec-dir=/x",
        "--iptables",
        "--selinux-enabled",
        "-b",
        "br0",
        "--containerd-plugins-namespace=p",
        "--host-gateway-ip=10.1.1.1",
        "--node-generic-resource",
        "a=1",
        "--default-network-opt=bridge=a=b",
        "--raw-logs",
        "--no-new-privileges",
    ])
    .unwrap();
    assert_eq!(
        (settings.group.as_deref(), settings.warnings.len()),
        (Some("root"), 6),
        "{:?}",
        settings.warnings
    );
    assert_eq!(settings.defaults.security.no_new_privileges, Some(true));
}

#[test]
fn sizes_have_units() {
    assert_eq!(bytes("x", "64m").unwrap(), 64 << 20);
    assert_eq!(bytes("x", "1gb").unwrap(), 1 << 30);
    assert_eq!(bytes("x", "12").unwrap(), 12);
    assert!(bytes("x", "lots").is_err());
}

#[test]
fn mode_flags_are_parsed_as_booleans() {
    run(&["--halt=0", "--validate=0", "--handover=0"]).unwrap();
    assert!(run(&["--halt=never"]).unwrap_err().to_string().contains("halt"));
}
