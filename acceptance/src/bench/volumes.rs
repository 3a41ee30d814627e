//! Compares pgbench on volumes with the same PostgreSQL on the host, and `gantry volume clone` with `cp -a`.

use super::{table, timed};
use crate::nodes::Nodes;
use crate::wait;
use std::process::Command;

const ROUNDS: usize = 3;
const BTRFS: &str = "-o filesystem=btrfs -o size=3g";

/// Creates a database in `$1`, and prints pgbench's transactions per second.
const PGBENCH: &str = "
PATH=/usr/lib/postgresql/15/bin:/usr/bin; export PGHOST=$1 PGDATABASE=postgres; cd $1
initdb --no-sync --no-locale db > log
pg_ctl -D db -o \"-h '' -k $1 -c jit=off\" start > log
pgbench -q -i -s 10 2> log; psql -qc checkpoint
pgbench -c 4 -T 10 2> log | grep ^tps | cut -d ' ' -f 3
pg_ctl -D db -m immediate stop > log; rm -r db";

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let nodes = Nodes::up(1);
    let cli = nodes.cli(1);
    nodes.import_sample(1);
    cli.ok("volume create directory");
    cli.ok(&format!("volume create {BTRFS} btrfs"));
    let data = |volume: &str| cli.ok(&format!("volume inspect --format {{{{.Mountpoint}}}} {volume}"));
    let host = tempfile::tempdir_in("/var/tmp").map_err(|e| format!("create a directory: {e}"))?;
    let host = host.path().display().to_string();
    nodes.sh(1, &format!("chown postgres {host} {}/ {}/", data("directory"), data("btrfs")));

    let uid = wait::stdout(Command::new("id").args(["-u", "postgres"]));
    let mut rates = [const { Vec::new() }; 3];
    for _ in 0..ROUNDS {
        for (rates, volume) in rates.iter_mut().zip(["", "directory", "btrfs"]) {
            rustix::fs::sync();
            let run = format!(
                "run --rm --user {uid} -v /etc/passwd:/etc/passwd:ro -v /usr:/usr:ro -v /usr/lib:/lib:ro \
                 -v /usr/lib64:/lib64:ro -v {volume}:/data sample:1 /usr/bin/sh -ec"
            );
            let rate = match volume {
                "" => wait::stdout(
                    Command::new("runuser").args(["-u", "postgres", "--", "sh", "-ec", PGBENCH, "sh", &host]),
                ),
                _ => cli.ok_args(&run.split_whitespace().chain([PGBENCH, "sh", "/data"]).collect::<Vec<_>>()),
            };
            rates.push(rate.parse::<f64>().map_err(|e| format!("read pgbench's result {rate:?}: {e}"))?);
        }
    }
    let [host_rate, directory, btrfs] = rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[ROUNDS / 2]
    });

    let source = data("btrfs");
    nodes.sh(1, &format!("cd {source}; head -c 1M /dev/urandom > 0; for n in $(seq 2047); do cp --reflink=never 0 $n; done; sync"));
    let copy = || timed(|| Ok(nodes.sh(1, &format!("cp -a {source}/ {host}/copy; sync"))));
    // In a VM, the first copy also pays for the host's lazy allocation of memory and disk blocks.
    let first = copy()?;
    nodes.sh(1, &format!("rm -r {host}/copy; sync"));
    let (copied, cloned) = (first.min(copy()?), timed(|| Ok(cli.ok("volume clone btrfs clone")))?);

    let row = |(name, own, other, target): (&str, f64, f64, &str)| {
        vec![
            name.to_owned(),
            format!("{own:.2}"),
            format!("{other:.2}"),
            format!("{:.2}", own / other),
            target.to_owned(),
        ]
    };
    let rows = [
        ("pgbench on a directory volume, tps", directory, host_rate, "≥ 0.95"),
        ("pgbench on a btrfs volume, tps", btrfs, host_rate, ""),
        (
            "clone of 2 GiB against cp -a and sync, seconds",
            cloned.as_secs_f64(),
            copied.as_secs_f64(),
            "≤ 0.1",
        ),
    ];
    table(&["case", "Gantry", "host", "ratio", "target"], &rows.map(row));
    Ok(())
}
