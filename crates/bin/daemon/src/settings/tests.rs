//! Tests for flags, the configuration file and their precedence.

use super::*;

fn run(args: &[&str]) -> Result<Settings, SettingsError> {
    let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    read(&args, false)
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
    assert_eq!(
        settings.default_address_pools,
        [AddressPool { base: Subnet::parse("10.9.0.0/16").unwrap(), size: 24 }]
    );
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
    assert!(refused(&["--mtu", "big"]).contains("'big' for '--mtu"));
    assert!(refused(&["start"]).contains("'start'"));
    assert!(refused(&["-H", "tcp://0.0.0.0:2375"]).contains("without TLS"));
    assert!(refused(&["--label", "x"]).contains("expected KEY=VALUE"));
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
    assert_eq!(settings.runtimes, [("crun".into(), "/usr/bin/crun".into())]);
    assert_eq!(settings.default_ulimits, [Ulimit { name: "nofile".into(), soft: 100, hard: 200 }]);
    assert_eq!(settings.log_opts, [("max-size".into(), "1m".into())]);
    std::fs::write(&path, r#"{"data-rot":"/x"}"#).unwrap();
    let error = run(&["--config-file", path.to_str().unwrap()]).unwrap_err().to_string();
    assert!(error.contains("data-rot"), "{error}");
    std::fs::write(&path, r#"{"labels":["x"]}"#).unwrap();
    let error = run(&["--config-file", path.to_str().unwrap()]).unwrap_err().to_string();
    assert!(error.contains("\"labels\" in configuration file") && error.ends_with("KEY=VALUE"), "{error}");
    std::fs::write(&path, r#"{"registry-listen":"127.0.0.1:1","registry-read-only":true,"halt":true}"#)
        .unwrap();
    let settings = run(&["--config-file", path.to_str().unwrap()]).unwrap();
    assert!(settings.own_registry.listen.is_some() && !settings.halt);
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
    assert_eq!((settings.icc, settings.has_feature("buildkit")), (Some(false), false));
    assert_eq!(settings.host_gateway_ips, ["10.0.0.1".parse::<IpAddr>().unwrap()]);
    assert_eq!(settings.runtimes, [("nvidia".into(), "nvidia-container-runtime".into())]);
    assert_eq!(
        settings.default_network_opts,
        [("bridge".into(), ("com.docker.network.driver.mtu".into(), "1400".into()))]
    );
    assert_eq!(settings.registries.shown_proxy("HTTP_PROXY"), "http://p:80");
    assert_eq!(run(&["--authorization-plugin", "opa"]).unwrap().authorization_plugins, ["opa"]);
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
    assert_eq!(settings.no_new_privileges, Some(true));
}

#[test]
fn the_flags_are_consistent() {
    command().debug_assert();
}

#[test]
fn invalid_values_are_refused() {
    for flag in [
        "--default-shm-size=lots",
        "--default-address-pool=base=172.30.0.0/16,size=8",
        "--default-address-pool=base=172.30.0.0/16,size=33",
        "--default-address-pool=base=172.30.0.0/16,size=24,x=1",
        "--bip=nonsense",
        "--bip=fd00::1/64",
        "--default-ipc-mode=host",
        "--ip=x",
        "--seccomp-profile=/nowhere",
        "--http-ingress-listen=everywhere",
        "--registry-mirror=mirror/path",
        "--cri-stream-address=0.0.0.0:1",
        "--node-generic-resource=gpu",
        "--node-generic-resource=gpu=-1",
        "--node-generic-resource=gpu=a,gpu=a",
        "--node-generic-resource=gpu=a,gpu=1",
        "--node-generic-resource=seat=1,seat=2",
        "--dashboard-listen=0.0.0.0:1",
        "--handover",
        // An unset variable in a unit file must not turn a protection off.
        "--registry-htpasswd=",
        "--signature-policy=",
        "--tlsverify=",
        "--registry-anonymous-pull=",
        "--allow-cloud-metadata=",
    ] {
        let error = run(&[flag]).unwrap_err().to_string();
        assert!(error.contains(flag.split('=').next().unwrap()), "{flag}: {error}");
    }
    assert_eq!(run(&["--node-generic-resource=gpu=a,gpu=b,seat=2"]).unwrap().node_generic_resources.len(), 3);
    assert_eq!(run(&["--bip=10.1.0.1/16", "--bip", ""]).unwrap().bip, None);
}

#[test]
fn credentials_appear_in_no_error_or_debug_output() {
    for flag in [
        "--registry-storage=s3://anna:geheim@b",
        "--registry-cache-of=anna:geheim@b.example",
        "--job-trace=host=b PASSWORD=geheim",
        "--registry-replicate-to=anna:geheim@b.example",
        "--registry-mirror=anna:geheim@b.example/path",
        "--alert-webhook=hooks.example/geheim",
        "--otlp-endpoint=anna:geheim@b.example",
    ] {
        assert!(!gantry_model::error::chain(&run(&[flag]).unwrap_err()).contains("geheim"), "{flag}");
    }
    let settings = run(&["--https-proxy=http://user:geheim@proxy:3128", "--certs-dir=/certs"]).unwrap();
    assert_eq!(settings.registries.shown_proxy("HTTPS_PROXY"), "http://xxxxx@proxy:3128");
    assert!(!format!("{settings:?}").contains("geheim"));
    assert_eq!(settings.registries.registries().unwrap().http.cert_dirs, [PathBuf::from("/certs")]);
    let unsupported = run(&["--http-proxy=socks5://proxy"]).unwrap().registries.registries();
    assert!(matches!(unsupported, Err(SettingsError::Proxy(_))));
}

#[test]
fn an_ingress_listener_has_an_address_or_a_port_or_is_off() {
    let listener = |args: &[&str]| run(args).unwrap().http_ingress_listen.map(|it| it.to_string());
    assert_eq!(listener(&[]).as_deref(), Some("[::]:80"));
    for (value, expected) in [
        ("127.0.0.1:8080", Some("127.0.0.1:8080")),
        ("8080", Some("[::]:8080")),
        (":81", Some("[::]:81")),
        ("off", None),
    ] {
        assert_eq!(listener(&["--http-ingress-listen", value]).as_deref(), expected);
    }
}

#[test]
fn an_unsupported_log_driver_falls_back_to_json_file() {
    for (name, driver, options, warnings) in [("awslogs", "json-file", 1, 1), ("syslog", "syslog", 2, 0)] {
        let it = run(&["--log-driver", name, "--log-opt=max-size=1m", "--log-opt=tag=x"]).unwrap();
        assert_eq!(
            (it.log_driver.as_str(), it.log_opts.len(), it.warnings.len()),
            (driver, options, warnings)
        );
    }
}

#[test]
fn values_that_match_gantrys_behavior_get_no_warning() {
    let args = ["--feature=windows-dns-proxy=false", "--userland-proxy=false", "--bridge=none"];
    assert_eq!(run(&args).unwrap().warnings, [""; 0]);
}

#[test]
fn mode_flags_are_parsed_as_booleans() {
    run(&["--halt=0", "--validate=0", "--handover=0"]).unwrap();
    assert!(run(&["--halt=never"]).unwrap_err().to_string().contains("halt"));
}
