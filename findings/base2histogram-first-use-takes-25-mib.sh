#!/usr/bin/env bash
# base2histogram 0.2.3 and 0.2.4: the first histogram of a process makes about 25 MiB resident, and dropping it gives nothing back.
# The histogram itself has 252 buckets.
#
# The crate fills the lookup tables of all sixteen widths when any one is asked for, and each is nearly twice the one before.
# openraft 0.10.0-alpha.37 makes such a histogram for each Raft, also without its feature runtime-stats. So this memory shows up in
# programs that never heard of the crate.
#
# Seen on 2026-12-28:
#   0.2.3: 252 buckets; MiB before: 0, with one: 25, after its drop: 25
#   0.2.4: 252 buckets; MiB before: 0, with one: 25, after its drop: 25
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >src/main.rs <<'RUST'
use base2histogram::Histogram;

fn mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
}

fn main() {
    let before = mib();
    let first = Histogram::<()>::new();
    let (buckets, with_one) = (first.num_buckets(), mib());
    drop(first);
    println!("{buckets} {before} {with_one} {}", mib());
}
RUST
for version in 0.2.3 0.2.4; do
  printf '[package]\nname = "probe"\nedition = "2021"\n[dependencies]\nbase2histogram = "=%s"\n' "$version" >Cargo.toml
  read -r buckets before with_one after < <(CARGO_TARGET_DIR=$folder/target cargo run --quiet)
  echo "$version: $buckets buckets; MiB before: $before, with one: $with_one, after its drop: $after"
  ((buckets == 252 && before < 3 && with_one >= 24 && after >= 24))
done
