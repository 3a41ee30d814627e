//! Containers in every state, with networks, volumes and logs: one build creates them, the next one uses
//! them.

use acceptance::docker::Docker;
use acceptance::wait;
use std::io::Write;
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates the containers from this image, which contains the sample server and busybox.
pub fn make(docker: &Docker, image: &str) {
    docker.ok("network create --subnet 10.98.0.0/24 --label a=b town");
    docker.ok("volume create --label a=b kept");
    docker.ok(&format!(
        "run -d --name shop --network town --network-alias store --ip 10.98.0.7 -p 8051:80 -v kept:/data -l a=b \
         -m 64m --restart always {image} /sample-server"
    ));
    docker.ok_args(&["exec", "shop", "sh", "-c", "echo treasure > /data/file; echo own > /root/file"]);
    let script = "echo begun; while read x; do echo got $x; done";
    let flags = "run -di --name looker --network town --init --cap-add NET_ADMIN --tmpfs /t:size=1m --add-host a:10.1.1.1 \
                 --ulimit nofile=100:200 --health-interval 1s --health-cmd";
    let mut line: Vec<&str> = flags.split_whitespace().collect();
    line.extend(["test -e /etc/hosts", image, "sh", "-c", script]);
    docker.ok_args(&line);
    docker.ok("exec -d looker sleep 600");
    docker.ok(&format!("run -d --name guest --network container:shop {image} sleep 600"));
    docker.ok(&format!(
        "create --name idle -v /anonymous -v kept:/data:ro --network town {image} cat /data/file"
    ));
    let over = docker.try_run(["run", "--name", "over", image, "sh", "-c", "echo last words; exit 3"]);
    assert_eq!(over.code, 3, "{over:?}");
    wait::until("the health is known", WAIT_TIMEOUT, || {
        let state = docker.inspect("looker")["State"]["Health"]["Status"].clone();
        wait::that(state == "healthy", state.to_string())
    });
}

/// Checks every command that needs a running process.
pub fn running_can_be_used(docker: &Docker) {
    assert_eq!(docker.ok("exec shop cat /data/file /root/file"), "treasure\nown");
    assert!(docker.ok("exec looker /sample-server get http://store/").contains("host="));
    assert!(docker.ok("top looker").contains("sleep 600"), "what was started by exec runs on");
    // A running health check is also listed as an exec.
    wait::until("the exec is known", WAIT_TIMEOUT, || {
        let known = docker.inspect("looker")["ExecIDs"].clone();
        wait::that(known.as_array().is_some_and(|all| all.len() == 1), known.to_string())
    });
    attach_can_be_used(docker);
    assert!(docker.ok("stats --no-stream shop").contains("64MiB"));
    docker.ok("pause shop");
    docker.ok("unpause shop");
    docker.ok("update -m 80m --memory-swap 160m shop");
    docker.ok("network disconnect town looker");
    docker.ok("network connect --alias looks town looker");
    assert!(docker.ok("exec guest /sample-server dns looks").starts_with("10.98.0."));
}

/// The client stays attached until the container exits, so check the log for its input.
fn attach_can_be_used(docker: &Docker) {
    let mut client = docker.spawn("attach --sig-proxy=false looker");
    let written = client.stdin.take().map(|mut stdin| stdin.write_all(b"this\n"));
    assert!(matches!(written, Some(Ok(()))), "{written:?}");
    wait::until("the container has read it", WAIT_TIMEOUT, || {
        let log = docker.ok("logs looker");
        wait::that(log.starts_with("begun") && log.contains("got this"), log)
    });
    let ended = client.kill().and_then(|()| client.wait());
    assert!(ended.is_ok(), "{ended:?}");
}

/// Takes all containers through the rest of their lifecycle.
pub fn all_can_be_used(docker: &Docker) {
    assert_eq!(docker.ok("logs over"), "last words");
    assert_eq!(docker.ok("start -a idle"), "treasure");
    assert_eq!(docker.try_run(["start", "-a", "over"]).code, 3);
    docker.ok("restart -t 0 shop");
    let shop = docker.inspect("shop");
    assert_eq!(shop["NetworkSettings"]["Networks"]["town"]["IPAddress"], "10.98.0.7");
    assert_eq!(docker.ok("exec shop cat /data/file /root/file"), "treasure\nown");
    docker.ok("commit over kept:1");
    docker.ok("rm -f -v guest shop looker idle over");
    docker.ok("rmi kept:1");
    docker.ok("volume rm kept");
    docker.ok("network rm town");
}
