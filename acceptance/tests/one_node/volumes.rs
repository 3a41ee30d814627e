//! Volumes and mounts.

use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("volume_create_ls_inspect_rm", volume_create_ls_inspect_rm),
    case("a_volume_outlives_its_containers", a_volume_outlives_its_containers),
    case("binds_are_seen_on_both_sides", binds_are_seen_on_both_sides),
    case("a_new_volume_takes_the_images_content", a_new_volume_takes_the_images_content),
    full("a_bound_folder_and_a_part_of_a_volume_are_filled", a_bound_dir_and_a_part_of_a_volume_are_filled),
    full("volumes_from_and_anonymous_ones", volumes_from_and_anonymous_ones),
    full("read_only_holds_for_the_mounts_below_a_bind", read_only_holds_for_the_mounts_below_a_bind),
    full("mounts_spread_as_the_bind_says", mounts_spread_as_the_bind_says),
    full("a_missing_bind_source_is_refused_by_mount", a_missing_bind_source_is_refused_by_mount),
];

fn volume_create_ls_inspect_rm(nodes: &Nodes) {
    let docker = nodes.docker(1);
    assert_eq!(docker.ok("volume create --label tier=gold jar"), "jar");
    assert_eq!(docker.ok("volume create jar"), "jar");
    assert_eq!(docker.ok("volume ls -q --filter label=tier=gold"), "jar");
    let seen = docker.inspect("jar");
    assert_eq!((seen["Driver"].as_str(), seen["Scope"].as_str()), (Some("local"), Some("local")));
    docker.ok(&format!("create --name holder -v jar:/data {IMAGE}"));
    assert!(docker.fails("volume rm jar").err.contains("volume is in use"));
    docker.ok("rm holder");
    docker.ok("volume rm jar");
    assert!(docker.fails("volume inspect jar").err.contains("no such volume"));
    assert!(docker.fails("volume create a/b").err.contains("a/b"));
}

fn a_volume_outlives_its_containers(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok_args(&["run", "--rm", "-v", "kept:/data", IMAGE, "sh", "-c", "echo treasure > /data/file"]);
    assert_eq!(docker.ok(&format!("run --rm -v kept:/data:ro {IMAGE} cat /data/file")), "treasure");
    let refused = docker.fails(&format!("run --rm -v kept:/data:ro {IMAGE} touch /data/other"));
    assert!(refused.err.contains("Read-only"), "{}", refused.err);
    assert_eq!(
        docker.ok(&format!("run --rm --mount type=volume,source=kept,target=/data {IMAGE} cat /data/file")),
        "treasure"
    );
    docker.ok("volume rm kept");
}

fn binds_are_seen_on_both_sides(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let dir = nodes.path("bound");
    std::fs::create_dir_all(&dir).unwrap_or_else(|e| panic!("make {}: {e}", dir.display()));
    std::fs::write(dir.join("from-host"), "hello").unwrap_or_else(|e| panic!("write: {e}"));
    let flag = format!("{}:/mnt", dir.display());
    assert_eq!(
        docker.ok_args(&[
            "run",
            "--rm",
            "-v",
            &flag,
            IMAGE,
            "sh",
            "-c",
            "cat /mnt/from-host; echo back > /mnt/from-container"
        ]),
        "hello"
    );
    assert_eq!(std::fs::read_to_string(dir.join("from-container")).unwrap_or_default(), "back\n");
    let mount = format!("type=bind,source={},target=/mnt,readonly", dir.display());
    assert!(
        docker
            .try_run(["run", "--rm", "--mount", &mount, IMAGE, "touch", "/mnt/x"])
            .err
            .contains("Read-only")
    );
}

fn a_new_volume_takes_the_images_content(nodes: &Nodes) {
    let docker = nodes.docker(1);
    assert!(docker.ok(&format!("run --rm -v seeded:/etc {IMAGE} cat /etc/group")).contains("extra"));
    assert!(docker.ok(&format!("run --rm -v seeded:/other {IMAGE} ls /other")).contains("passwd"));
    docker.ok("volume rm seeded");
}

/// Many compose files for home servers define their volumes in this form.
fn a_bound_dir_and_a_part_of_a_volume_are_filled(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let dir = nodes.path("served");
    std::fs::create_dir_all(&dir).unwrap_or_else(|e| panic!("make {}: {e}", dir.display()));
    docker.ok(&format!("volume create -o type=none -o o=bind -o device={} served", dir.display()));
    assert!(docker.ok(&format!("run --rm -v served:/etc {IMAGE} cat /etc/group")).contains("extra"));
    assert!(dir.join("passwd").exists(), "the image's files are in the user's folder");
    docker.ok(&format!("run --rm -v parted:/v {IMAGE} mkdir /v/part"));
    let mount = "type=volume,source=parted,target=/etc,volume-subpath=part";
    assert!(docker.ok(&format!("run --rm --mount {mount} {IMAGE} cat /etc/group")).contains("extra"));
    assert_eq!(docker.ok(&format!("run --rm -v parted:/v {IMAGE} ls /v")), "part");
    docker.ok("volume rm served parted");
    let unnamed = docker.ok("volume create");
    assert!(docker.ok("volume prune -f").contains(&unnamed));
}

fn volumes_from_and_anonymous_ones(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok_args(&["run", "--name", "giver", "-v", "/gift", IMAGE, "sh", "-c", "echo given > /gift/it"]);
    assert_eq!(docker.ok(&format!("run --rm --volumes-from giver {IMAGE} cat /gift/it")), "given");
    let volume = docker.inspect("giver")["Mounts"][0]["Name"].as_str().unwrap_or_default().to_owned();
    assert_eq!(volume.len(), 64);
    docker.ok("rm -v giver");
    assert!(!docker.ok("volume ls -q").contains(&volume));
}

fn a_missing_bind_source_is_refused_by_mount(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let refused =
        docker.fails(&format!("run --rm --mount type=bind,source=/no/such/folder,target=/mnt {IMAGE} true"));
    assert!(refused.err.contains("/no/such/folder"), "{}", refused.err);
    assert!(
        docker.fails(&format!("run --rm -v relative/path:/x {IMAGE} true")).err.contains("relative/path")
    );
}

fn read_only_holds_for_the_mounts_below_a_bind(nodes: &Nodes) {
    // The host's /dev/shm is a separate file system.
    let file = format!("gty-{}-below", std::process::id());
    let touch = |flags: &[&str]| {
        let mut args = vec!["run", "--rm"];
        args.extend(flags);
        let path = format!("/host/dev/shm/{file}");
        args.extend([IMAGE, "touch", &path]);
        let answer = nodes.docker(1).try_run(args);
        let written = std::fs::remove_file(format!("/dev/shm/{file}")).is_ok();
        assert_eq!(answer.code == 0, written, "{}", answer.err);
        assert!(written || answer.err.contains("Read-only file system"), "{}", answer.err);
        written
    };
    let mount = "type=bind,source=/,target=/host,readonly";
    assert!(!touch(&["-v", "/:/host:ro"]));
    assert!(!touch(&["--mount", mount]));
    assert!(!touch(&["--mount", &format!("{mount},bind-propagation=rprivate,bind-recursive=readonly")]));
    assert!(touch(&["--mount", &format!("{mount},bind-recursive=writable")]));
    assert!(touch(&["-v", "/:/host"]));
}

fn mounts_spread_as_the_bind_says(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let dir = nodes.path("tree").display().to_string();
    docker.ok(&format!("run -d --name anchor {IMAGE} sleep 300"));
    // The init process's parent is the monitor, which shares the daemon's mounts.
    let pid = docker.inspect("anchor")["State"]["Pid"].clone();
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let monitor = status.lines().find_map(|line| line.strip_prefix("PPid:\t")).unwrap_or_default().to_owned();
    let on_host = |script: &str| {
        let mut command = std::process::Command::new("nsenter");
        command.args(["-t", &monitor, "-m", "sh", "-ec", script]);
        let output = acceptance::wait::output(&mut command).unwrap_or_else(|e| panic!("nsenter: {e}"));
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    on_host(&format!("mkdir {dir}; mount -t tmpfs tree {dir}; mkdir {dir}/out {dir}/in"));
    let refused = docker.fails(&format!("run --rm -v {dir}:/t:rslave {IMAGE} true"));
    assert!(refused.err.contains("not a shared or slave mount"), "{}", refused.err);
    on_host(&format!("mount --make-shared {dir}"));
    for (word, inward, outward) in [
        ("private", false, false),
        ("slave", true, false),
        ("rslave", true, false),
        ("shared", true, true),
        ("rshared", true, true),
    ] {
        docker.ok(&format!("run -d --privileged --name spread -v {dir}:/t:{word} {IMAGE} sleep 300"));
        on_host(&format!("mount -t tmpfs late {dir}/in; touch {dir}/in/seen"));
        assert_eq!(docker.ok("exec spread ls /t/in") == "seen", inward, "{word}");
        docker.ok("exec spread mount -t tmpfs late /t/out");
        docker.ok("exec spread touch /t/out/seen");
        assert_eq!(on_host(&format!("ls {dir}/out")) == "seen\n", outward, "{word}");
        docker.ok("exec spread umount /t/out");
        on_host(&format!("umount {dir}/in"));
        assert_eq!(docker.ok("exec spread ls /t/in"), "", "what the host unmounts goes: {word}");
        docker.ok("rm -f spread");
    }
    docker.ok("rm -f anchor");
}
