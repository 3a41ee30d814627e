//! Installs, upgrades, removes and purges the packages on a Debian machine running systemd.
//!
//! `GANTRY_DEB` selects a gantry.deb other than the debug build. The other two artifacts must be in the same
//! directory.

mod fleet;
mod machine;
mod migration;
mod release;
mod tutorials;

use acceptance::suite::{Case, Suite, case, full};
use machine::Machine;
use std::time::Instant;

const CASES: &[Case<Machine>] = &[
    case("installed_it_runs_a_container_at_once", installed_it_runs_a_container_at_once),
    full(
        "a_newer_deb_restarts_the_daemon_and_nothing_else",
        a_newer_deb_restarts_the_daemon_and_nothing_else,
    ),
    full("the_watchdog_replaces_a_daemon_that_hangs", the_watchdog_replaces_a_daemon_that_hangs),
    full("a_shutdown_stops_containers_in_order", a_shutdown_stops_containers_in_order),
    full("remove_keeps_all_data_and_purge_keeps_volumes", remove_keeps_all_data_and_purge_keeps_volumes),
    full("the_name_docker_is_lent_and_given_back", the_name_docker_is_lent_and_given_back),
    full("the_archive_runs_from_usr_local", the_archive_runs_from_usr_local),
    full(
        "docker_rests_after_a_switch_also_after_a_boot",
        migration::docker_rests_after_a_switch_also_after_a_boot,
    ),
];

const DAEMON: &str = "systemctl show --value --property MainPID gantry.service";
const HELPER_PROCS: &str = "/sys/fs/cgroup/gantry.slice/gantry-containers.service/keepers/cgroup.procs";

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("package", Machine::new, &[CASES]);
    tutorials::register(suite);
    fleet::register(suite);
    release::register(suite);
}

fn install(machine: &Machine) {
    machine.ok("dpkg --install gantry.deb; gantry import image.tar sample");
}

fn installed_it_runs_a_container_at_once(machine: &Machine) {
    machine.ok(machine::RESTORE_DPKG);
    // Warm apt's cache, as on a machine that has used apt before.
    machine.ok("apt-cache gencaches; sync --file-system /");
    let begun = Instant::now();
    machine.ok("apt install --yes ./gantry.deb");
    let installed = begun.elapsed();
    assert_eq!(
        machine.ok("gantry import image.tar sample >/dev/null; gantry run sample echo hello"),
        "hello"
    );
    println!(
        "  from `apt install ./gantry.deb` to the first container's output: {:.1} s, of which apt {:.1} s (goal: under 5 s)",
        begun.elapsed().as_secs_f64(),
        installed.as_secs_f64()
    );
    assert_eq!(machine.ok("systemctl is-enabled gantry.service gantry.socket"), "enabled\nenabled");
    assert_eq!(machine.ok("stat --format '%a %G' /run/gantry.sock"), "660 docker");
    assert_eq!(
        machine.ok("dpkg --verify gantry; systemd-analyze verify /usr/lib/systemd/system/gantry* 2>&1"),
        ""
    );
    let example = "gantry daemon --validate --config-file /usr/share/doc/gantry/examples/daemon.json 2>&1";
    assert_eq!(machine.ok(example), "configuration OK");
    for (page, wanted) in
        [("gantry-container-run", "--publish"), ("gantry-daemon", "--data-root"), ("gantry-up", "EXAMPLES")]
    {
        assert!(machine.ok(&format!("man {page}")).contains(wanted), "{page}");
    }
    assert_eq!(machine.ok("gantry help daemon"), machine.ok("gantry daemon --help"));
    machine.ok("cd /usr/share; test -s bash-completion/completions/gantry -a -s zsh/vendor-completions/_gantry -a -s fish/vendor_completions.d/gantry.fish");
    machine.ok("cd /usr/share/doc/gantry; grep -q quorum html/searchindex*.js; test -s html/index.html -a -s docs/index.md -a -s docs/plugins/plugin.py");
    let refused = machine
        .try_run("echo nonsense >/etc/gantry/daemon.json; systemctl stop gantry; timeout 60 gantry ps");
    assert_eq!(refused.code, 1, "a client does not wait for a daemon that can't start: {refused:?}");
    let materials = machine.ok("cat /usr/share/gantry/gantry.cdx.json");
    for (part, is_shipped) in
        [("cargo/rustls", true), ("npm/preact", true), ("cargo/proptest", false), ("npm/esbuild", false)]
    {
        assert_eq!(materials.contains(&format!("pkg:{part}@")), is_shipped, "{part}");
    }
}

fn a_newer_deb_restarts_the_daemon_and_nothing_else(machine: &Machine) {
    install(machine);
    machine.ok(
        "dpkg-deb --raw-extract gantry.deb /srv/newer
         sed -i 's/^Version: .*/&.1/' /srv/newer/DEBIAN/control
         dpkg-deb -Znone --build /srv/newer /srv/newer.deb
         gantry swarm init --advertise-addr 127.0.0.1
         gantry service create --detach --no-resolve-image --name shop --label gantry.http.host=shop.test --label gantry.http.port=80 sample /sample-server
         gantry network create town
         gantry run -d --name web --network town --stop-signal KILL sample /sample-server
         tar -xf image.tar -C /srv bin/busybox sample-server",
    );
    let web = machine.ok("gantry inspect --format '{{.State.Pid}}' web");
    // Neither request involves the daemon: they are served by the resolver and the reverse proxy.
    let answers = format!(
        "nsenter --net --target {web} /srv/sample-server dns web
         /srv/bin/busybox wget -q -O - --header 'Host: shop.test' http://127.0.0.1/"
    );
    machine.until(&answers);
    let processes =
        "gantry ps -q | sort | xargs gantry inspect --format '{{.State.Pid}} {{.State.StartedAt}}'";
    let containers = machine.ok(processes);
    machine.ok("systemctl stop gantry.service");
    machine.ok(&answers);
    let helpers = machine.ok(&format!("sort {HELPER_PROCS}"));
    assert_eq!(helpers.lines().count(), 5, "sleep, two monitors, resolver and router");
    assert_eq!(machine.ok(processes), containers, "the socket starts the daemon");
    for change in ["apt install --yes /srv/newer.deb", "systemctl restart gantry"] {
        let daemon = machine.ok(DAEMON);
        machine.ok(change);
        assert_ne!(machine.ok(DAEMON), daemon, "{change}");
        assert_eq!(machine.ok(processes), containers, "{change}");
        machine.ok(&answers);
    }
    assert_eq!(machine.ok(&format!("sort {HELPER_PROCS}")), helpers);
    let journal = machine.journal();
    assert!(!journal.contains("left-over") && !journal.contains("remains running"), "{journal}");
    machine.ok("gantry ps -q | xargs gantry kill");
}

fn the_watchdog_replaces_a_daemon_that_hangs(machine: &Machine) {
    machine.ok("mkdir /etc/systemd/system/gantry.service.d
         printf '[Service]\\nWatchdogSec=4\\n' >/etc/systemd/system/gantry.service.d/quick.conf");
    install(machine);
    let fed = "systemctl show --value --property WatchdogTimestampMonotonic gantry.service";
    for _ in 0..2 {
        machine.until(&format!("test $({fed}) -gt {}", machine.ok(fed)));
    }
    machine.ok("gantry run -d --name young --stop-signal KILL sample sleep 1000");
    let state = "gantry inspect --format '{{.State.Status}} {{.State.Pid}}' young";
    let (before, daemon) = (machine.ok(state), machine.ok(DAEMON));
    machine.ok(&format!("kill -STOP {daemon}"));
    assert_eq!(machine.ok(state), before, "the client waits for the next daemon");
    assert_ne!(machine.ok(DAEMON), daemon);
    let journal = machine.journal();
    assert!(journal.contains("Watchdog timeout") && !journal.contains("left-over"), "{journal}");
}

/// Starts a container that takes `seconds` to shut down and then records its exit in /srv/ends.
fn start_noting(machine: &Machine, name: &str, seconds: &str, flags: &str) {
    machine.ok(&format!(
        "gantry run -d --name {name} -v /srv:/srv --stop-signal USR1 --stop-timeout 60 {flags} \
         --label com.docker.compose.project=shop --label com.docker.compose.service={name} sample \
         sh -c 'trap \"sleep {seconds}; echo {name} >>/srv/ends; exit\" USR1; touch /srv/{name}; sleep 1000 & wait'"
    ));
    machine.until(&format!("rm /srv/{name}"));
}

fn a_shutdown_stops_containers_in_order(machine: &Machine) {
    install(machine);
    start_noting(machine, "db", "0", "--restart unless-stopped");
    start_noting(
        machine,
        "web",
        "1",
        "--restart always --label com.docker.compose.depends_on=db:service_started:false",
    );
    machine.ok("gantry run -d --name once --stop-timeout 1 sample sleep 1000
         gantry run -d --name resting --restart unless-stopped sample sleep 1000
         gantry stop --timeout 0 resting
         gantry swarm init --advertise-addr 127.0.0.1
         gantry service create --detach --no-resolve-image --name shop --stop-signal KILL sample sleep 1000");
    let has_task = "gantry ps | grep shop.1";
    machine.until(has_task);
    machine.power_off();
    assert_eq!(std::fs::read_to_string(machine.path("srv/ends")).unwrap_or_default(), "web\ndb\n");
    machine.boot();
    machine.until("test -e /srv/db -a -e /srv/web");
    machine.until(has_task);
    assert_eq!(
        machine.ok("gantry ps --all --filter status=exited --format '{{.Names}}' | grep -v shop | sort"),
        "once\nresting"
    );
    assert_eq!(machine.ok("gantry inspect --format '{{.State.ExitCode}}' once"), "137");
}

fn remove_keeps_all_data_and_purge_keeps_volumes(machine: &Machine) {
    install(machine);
    machine.ok(
        "echo '{}' >/etc/gantry/daemon.json; gantry run --rm -v photos:/v sample sh -c 'echo cat >/v/one'",
    );
    start_noting(machine, "db", "0", "--restart unless-stopped --publish 8080:80");
    machine.ok("dpkg --remove gantry");
    assert_eq!(machine.ok("cat /srv/ends"), "db");
    assert_eq!(machine.ok("cat /proc/[0-9]*/comm | grep -E 'gantry|sleep' || true"), "");
    assert_eq!(machine.ok("sed -n 's/^ *\\(.*\\):.*/\\1/p' /proc/net/dev"), "lo");
    machine.ok("test ! -e /run/gantry.sock; test -e /etc/gantry/daemon.json; dpkg --install gantry.deb");
    machine.until("test -e /srv/db");

    machine.ok("dpkg --remove gantry
         mkdir /srv/docker '/var/lib/gantry/containers/a mount'
         echo precious >/srv/docker/file
         mount --bind /srv/docker '/var/lib/gantry/containers/a mount'
         ln -s /srv/docker /var/lib/gantry/images/link
         rm -r /var/lib/gantry/builds; ln -s /srv/docker /var/lib/gantry/builds");
    let told = machine.ok("dpkg --purge gantry; umount '/var/lib/gantry/containers/a mount'");
    assert!(told.contains("volumes/photos") && told.contains("containers was kept"), "{told}");
    assert_eq!(machine.ok("cat /srv/docker/file; ls /var/lib/gantry"), "precious\ncontainers\nvolumes");
    assert_eq!(machine.ok("find /etc /run /usr /var/lib/systemd -name '*gantry*'"), "");
    install(machine);
    assert_eq!(machine.ok("gantry run --rm -v photos:/v sample cat /v/one"), "cat");
}

fn the_name_docker_is_lent_and_given_back(machine: &Machine) {
    install(machine);
    machine.ok(
        "mkdir -p /srv/cli/DEBIAN /srv/cli/usr/bin
         printf 'Package: docker-cli\\nVersion: 1\\nArchitecture: all\\nMaintainer: x\\nDescription: x\\n' >/srv/cli/DEBIAN/control
         printf '#!/bin/sh\\necho stock\\n' >/srv/cli/usr/bin/docker
         chmod +x /srv/cli/usr/bin/docker
         dpkg-deb --build /srv/cli /srv/cli.deb
         dpkg --install /srv/cli.deb
         dpkg --install gantry-docker.deb
         dpkg --install /srv/cli.deb",
    );
    assert_eq!(machine.ok("docker run --rm sample echo hello; docker.distrib"), "hello\nstock");
    assert_eq!(
        machine.ok("docker -H unix:///var/run/docker.sock images --format '{{.Repository}}'"),
        "sample"
    );
    assert_eq!(
        machine.ok("dpkg --remove gantry-docker >/dev/null; test ! -L /run/docker.sock; docker"),
        "stock"
    );
}

fn the_archive_runs_from_usr_local(machine: &Machine) {
    let ran = machine.ok(
        "tar -xf gantry.tar.gz -C /usr/local --strip-components 1 --no-overwrite-dir
         trap 'systemctl stop gantry.slice; systemctl disable gantry; find /usr/local -name \"*gantry*\" -prune -exec rm -r {} +' EXIT
         systemd-sysusers
         systemctl enable --now gantry
         gantry import image.tar sample >/dev/null
         gantry run --rm sample echo hello",
    );
    assert_eq!(ran, "hello");
}
