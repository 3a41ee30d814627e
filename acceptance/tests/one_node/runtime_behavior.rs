//! Details of terminals, devices, limits and failed starts that images and tools depend on.

use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::json;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("a_reopened_console_is_still_logged", a_reopened_console_is_still_logged),
    case("the_tun_device_is_allowed_by_default", the_tun_device_is_allowed_by_default),
    case("a_failed_execve_names_the_file_and_the_cause", a_failed_execve_names_the_file_and_the_cause),
    full("tail_returns_long_lines_whole", tail_returns_long_lines_whole),
    full("top_prints_what_ps_prints", top_prints_what_ps_prints),
    full("an_update_replaces_device_limits", an_update_replaces_device_limits),
    full("an_anonymous_volume_can_be_read_only", an_anonymous_volume_can_be_read_only),
    full("a_failed_create_leaves_no_cidfile", a_failed_create_leaves_no_cidfile),
    full(
        "a_task_with_an_undecodable_seccomp_profile_does_not_run",
        a_task_with_an_undecodable_seccomp_profile_does_not_run,
    ),
];

fn a_reopened_console_is_still_logged(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let script =
        "exec <&- >&- 2>&-; touch /closed; until [ -e /go ]; do sleep 0.05; done; seq 30000 >/dev/console";
    docker.ok_args(&["run", "-dt", "--name=box", IMAGE, "sh", "-c", script]);
    docker.ok_args(&["exec", "box", "sh", "-c", "until [ -e /closed ]; do sleep 0.05; done"]);
    docker.ok("exec -d box touch /go");
    wait::until("all lines are logged", Duration::from_secs(30), || {
        let lines = docker.ok("logs box").lines().count();
        wait::that(lines == 30000, format!("{lines} lines"))
    });
    assert_eq!(docker.ok("wait box"), "0");
}

fn the_tun_device_is_allowed_by_default(nodes: &Nodes) {
    let is_denied = |minor: u8| {
        let script = format!("mknod /dev/t c 10 {minor} && echo created && : <>/dev/t");
        let output = nodes.docker(1).try_run(["run", "--rm", IMAGE, "sh", "-c", &script]);
        assert_eq!(output.out, "created\n");
        output.err.contains("not permitted")
    };
    assert_eq!([200, 229].map(is_denied), [false, true]);
}

fn a_failed_execve_names_the_file_and_the_cause(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name box -v scripts:/s {IMAGE} sleep 300"));
    docker.ok_args(&["exec", "box", "sh", "-c", "echo '#!/missing' >/s/a; echo text >/s/b; chmod +x /s/*"]);
    for command in ["exec box", "exec -t box", &format!("run --rm -v scripts:/s {IMAGE}")] {
        for (file, cause) in [("/s/a", "no such file or directory"), ("/s/b", "exec format error")] {
            let output = docker.fails(&format!("{command} {file}"));
            let text = output.out + &output.err;
            assert!(text.contains(file) && text.contains(cause), "{command} {file}: {text}");
        }
    }
}

fn tail_returns_long_lines_whole(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok_args(&["run", "--name=box", IMAGE, "printf", "first\\n%040000d\\nlast\\n", "0"]);
    assert_eq!(docker.ok("logs --tail 2 box").lines().map(str::len).collect::<Vec<_>>(), [40000, 4]);
}

fn top_prints_what_ps_prints(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name box {IMAGE} sleep 300"));
    let pid = docker.inspect("box")["State"]["Pid"].to_string();
    for (arguments, lines) in
        [("-Lf", 1), ("-o pid,wchan", 1), ("-Lo pid,lwp,pgid,sid,group,pri,lstart,comm=NAME", 2)]
    {
        let mut ps = std::process::Command::new("ps");
        ps.envs([("TZ", "UTC"), ("LC_ALL", "C")]).args(arguments.split(' ')).args(["-p", &pid]);
        let words = |table: String| -> Vec<String> {
            table.lines().take(lines).flat_map(str::split_whitespace).map(str::to_owned).collect()
        };
        assert_eq!(words(docker.ok(&format!("top box {arguments}"))), words(wait::stdout(&mut ps)));
    }
}

fn an_update_replaces_device_limits(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("run -d --name box --device-read-bps /dev/loop0:1000001 {IMAGE} sleep 300"));
    let update = |device: &str, rate: u64| {
        let body = json!({"BlkioDeviceReadBps": [{"Path": device, "Rate": rate}]});
        docker.call("POST", "containers/box/update", &body).expect("update the container");
        let script = "cd /sys/fs/cgroup; cat io.max || cat blkio/blkio.throttle.read_bps_device";
        docker.ok_args(&["exec", "box", "sh", "-c", script])
    };
    let limits = update("/dev/loop1", 2_000_002);
    assert!(limits.contains("2000002") && !limits.contains("1000001"), "{limits}");
    assert_eq!(update("/dev/loop1", 0), "");
}

fn an_anonymous_volume_can_be_read_only(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let body = json!({"Image": IMAGE, "Cmd": ["touch", "/data/a"], "HostConfig": {"Binds": ["/data:ro"]}});
    docker.call("POST", "containers/create?name=box", &body).expect("create the container");
    assert!(docker.fails("start -a box").err.contains("Read-only"));
}

fn a_failed_create_leaves_no_cidfile(nodes: &Nodes) {
    let file = nodes.path("id");
    nodes.cli(1).fails(&format!("create --pull never --cidfile {} missing", file.display()));
    assert!(!file.exists());
}

fn a_task_with_an_undecodable_seccomp_profile_does_not_run(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    let container = json!({"Image": IMAGE, "Privileges": {"Seccomp": {"Mode": "custom", "Profile": "/w=="}}});
    let body = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": container}});
    docker.call("POST", "services/create", &body).expect("create the service");
    wait::until("the task is rejected", Duration::from_secs(30), || {
        let tasks = docker.ok("service ps --no-trunc web");
        wait::that(tasks.contains("invalid seccomp profile"), tasks)
    });
}
