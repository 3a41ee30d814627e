//! Compares job start latency with Debian's cron plus `docker run`, and measures the overhead of 100,000 idle
//! jobs.

use super::dockerd::Dockerd;
use super::services::cost;
use super::{api, engine, median_ms, memory, table, timed};
use crate::children::ChildGuard;
use crate::nodes::{IMAGE, Nodes};
use crate::recorder::Recorder;
use crate::{docker, image, wait};
use gantry_model::job::Run;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, Instant};

/// Job starts per second.
const RATE: usize = 30;
const SECONDS: usize = 20;
const IDLE_JOBS: usize = 100_000;
const RESTARTS: usize = 5;
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let rows = [
        ("30 a second, evenly", delays(|number| format!("*:*:0.{:03}/1", number * 1000 / RATE))?),
        ("30 at the same instant, each second", delays(|_| "* * * * * *".to_owned())?),
        ("30 at the same instant, once: cron and dockerd", with_cron()?),
    ];
    let part = |delays: &[f64], percent: usize| delays[(delays.len() * percent).div_ceil(100) - 1];
    let row = |(name, delays): &(&str, Vec<f64>)| {
        let (median, most) = (part(delays, 50), part(delays, 99));
        let ratio = most / part(&rows[2].1, 99);
        vec![
            (*name).to_owned(),
            delays.len().to_string(),
            format!("{median:.0}"),
            format!("{most:.0}"),
            format!("{ratio:.3}"),
        ]
    };
    println!("from the due time to the first instruction of the program, on three nodes, in ms");
    table(
        &["starts", "count", "median", "99 %", "99 %, part of cron's"],
        &rows.iter().map(row).collect::<Vec<_>>(),
    );
    Ok(())
}

/// Returns the sorted start delays of jobs that run every second.
fn delays(schedule: fn(usize) -> String) -> Result<Vec<f64>, String> {
    let (witness, nodes) = (Recorder::default(), Nodes::up(3));
    (1..=3).for_each(|number| nodes.import_quick_to_stop(number));
    for number in 0..RATE {
        let labels = json!({"gantry.job.schedule": schedule(number), "gantry.job.overlap": "allow", "gantry.job.missed": "all"});
        nodes.docker(1).call(
            "POST",
            "services/create",
            &witness.service(&format!("j{number}"), IMAGE, 0, &labels),
        )?;
    }
    // Skip the first runs, which also create the node's bridge.
    let from = Timestamp::now() + SignedDuration::from_secs(5);
    let counted = from..from + Duration::from_secs(SECONDS as u64);
    Ok(gather(RATE * SECONDS, || {
        let starts = witness.starts().into_iter().filter_map(|start| Some((start.due?, start.at)));
        starts.filter(|(due, _)| counted.contains(due)).collect()
    }))
}

/// Waits for `count` pairs of scheduled and actual start times. Returns the sorted delays in milliseconds.
fn gather(count: usize, read: impl Fn() -> Vec<(Timestamp, Timestamp)>) -> Vec<f64> {
    let pairs = wait::until("all have started", WAIT_TIMEOUT, || {
        std::thread::sleep(Duration::from_secs(1));
        let pairs = read();
        if pairs.len() >= count { Ok(pairs) } else { Err(format!("{} of {count}", pairs.len())) }
    });
    let mut delays: Vec<f64> =
        pairs.iter().map(|(due, at)| at.duration_since(*due).as_secs_f64() * 1000.0).collect();
    delays.sort_by(f64::total_cmp);
    delays
}

/// Measures start delays over one minute with Debian's cron. A private mount namespace hides the host's
/// crontabs.
fn with_cron() -> Result<Vec<f64>, String> {
    let (witness, nodes) = (Recorder::default(), Nodes::up(1));
    let dockerd =
        Dockerd::start(&nodes.playground().netns(1).map_err(|e| e.to_string())?, &nodes.registry())?;
    let (dir, archive) = (nodes.path(""), nodes.path("small.tar"));
    std::fs::write(&archive, image::sample_rootfs()).map_err(|e| format!("write an image: {e}"))?;
    engine::import(&dockerd.socket(), &archive, &dir)?;
    let unpack =
        "apt-get -qq -o APT::Sandbox::User=root download cron && dpkg -x cron_*.deb tree && mkdir work";
    wait::stdout(Command::new("sh").args(["-c", unpack]).current_dir(&dir));
    let (client, socket) = (docker::executable().display().to_string(), dockerd.socket());
    let line = format!(
        "* * * * * root {client} -H unix://{} run --rm -v {}:/w bench:1 /sample-server work /w 0\n",
        socket.display(),
        witness.dir()
    );
    let lines = format!("PATH=/usr/local/bin:/usr/bin\n{}", line.repeat(RATE));
    std::fs::write(dir.join("tree/etc/crontab"), lines).map_err(|e| format!("write a crontab: {e}"))?;
    let script = "mount -t overlay -o lowerdir=/etc,upperdir=tree/etc,workdir=work none /etc && mkdir -p /etc/cron.d \
                  && for at in /etc/cron.d /run /var/spool; do mount -t tmpfs -o mode=755 none $at; done \
                  && mkdir -p /var/spool/cron/crontabs && exec tree/usr/sbin/cron -f";
    let cron = Command::new("unshare").args(["--mount", "sh", "-c", script]).current_dir(&dir).spawn();
    let _cron = ChildGuard(vec![cron.map_err(|e| format!("start cron: {e}"))?]);
    let minute = |at: Timestamp| Timestamp::from_second(at.as_second() / 60 * 60).unwrap_or(at);
    Ok(gather(RATE, || witness.starts().iter().map(|start| (minute(start.at), start.at)).collect()))
}

/// Returns a job whose cron expression depends on `number` and is not due this month or next.
fn idle_job(number: usize) -> Value {
    let month = (Timestamp::now() + SignedDuration::from_hours(24 * 90)).strftime("%-m");
    let schedule = format!("{} {} {} {month} *", number % 60, number / 60 % 24, 1 + number / 1440 % 28);
    let labels = json!({"gantry.job.schedule": schedule, "gantry.job.zone": (["Europe/Berlin", "Asia/Kolkata", "UTC"][number % 3])});
    json!({"Name": format!("j{number}"), "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": IMAGE}}})
}

/// Measures the overhead of jobs that are not due.
pub fn idle() -> Result<(), String> {
    let nodes = Nodes::up(1);
    let docker = nodes.docker(1);
    docker.ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    let create = |number| api::call(docker.socket(), "POST", "/services/create", &idle_job(number)).map(drop);
    let created = timed(|| (0..IDLE_JOBS).try_for_each(create))?;
    let rest = |seconds| {
        cost(&nodes, || {
            std::thread::sleep(Duration::from_secs(seconds));
            Ok(())
        })
    };
    // The last snapshot is still being written.
    rest(10)?;
    let share = rest(30)?.as_secs_f64() / 30.0;
    let pids = memory::processes_with(&docker.socket().display().to_string());
    let megabytes = pids.into_iter().map(memory::private_kib).sum::<u64>() / 1024;
    let mut often = idle_job(IDLE_JOBS);
    often["Labels"] = json!({"gantry.job.schedule": "@every 1s"});
    api::call(docker.socket(), "POST", "/services/create", &often)?;
    let restarts: Result<Vec<_>, String> = (0..RESTARTS).map(|_| restart(&nodes)).collect();
    let (mut read, mut planned): (Vec<_>, Vec<_>) = restarts?.into_iter().unzip();
    let rows = [
        ("created one by one through the API", format!("{created:.0?}")),
        ("the leader while nothing is due", format!("{:.2} % of a processor, {megabytes} MB", share * 100.0)),
        (
            "from the start of a killed daemon until it has all next times",
            format!("{:.0} ms", median_ms(&mut read)),
        ),
        ("until it has made the run that is due", format!("{:.0} ms", median_ms(&mut planned))),
    ];
    table(&[&format!("{IDLE_JOBS} jobs"), ""], &rows.map(|(name, value)| vec![name.to_owned(), value]));
    Ok(())
}

/// Kills the daemon, waits until a run is due and restarts it. Returns how long it takes to schedule the last
/// idle job and to start the missed run.
fn restart(nodes: &Nodes) -> Result<(Duration, Duration), String> {
    let get = |path: String| {
        api::call(nodes.docker(1).socket(), "GET", &path, &Value::Null).map(|reply| reply.json())
    };
    nodes.kill_daemon(1);
    let killed = Timestamp::now();
    std::thread::sleep(Duration::from_secs(1));
    let begun = Instant::now();
    nodes.start_daemon(1);
    let until = |holds: &dyn Fn() -> Result<bool, String>| {
        while !holds()? && begun.elapsed() < WAIT_TIMEOUT {
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok::<_, String>(begun.elapsed())
    };
    let read = until(&|| Ok(get(format!("/gantry/jobs/j{}", IDLE_JOBS - 1))?["Next"].is_string()))?;
    let planned = until(&|| {
        let runs = serde_json::from_value::<Vec<Run>>(get(format!("/gantry/jobs/j{IDLE_JOBS}/runs"))?);
        Ok(runs.map_err(|e| format!("read the runs: {e}"))?.iter().any(|run| run.due > killed))
    })?;
    Ok((read, planned))
}
