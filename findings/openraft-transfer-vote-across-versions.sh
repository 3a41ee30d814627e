#!/usr/bin/env bash
# openraft 0.10.0-alpha.37 and 0.10.2 read each other's VoteRequest without an error, but both lose the mark of a leadership transfer.
#
# The older one has `leadership_transfer: bool`. The newer one has `leadership_transfer_from: Option<Vote>`. Both fields have a
# default, and unknown fields are passed over. So in a rolling upgrade with a self-describing format, the request of the chosen
# heir arrives as that of an ordinary election. Cargo counts the two versions as compatible.
#
# Seen on 2026-12-29:
#   old to old: true, old to new: false, new to old: false, new to new: true
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

# The program prints a marked request, or says whether the request in its argument is marked.
build() {
  local name=$1 version=$2 mark=$3 is_marked=$4
  mkdir -p "$name/src"
  cat >"$name/Cargo.toml" <<TOML
[package]
name = "$name"
edition = "2021"
[dependencies]
openraft = { version = "=$version", features = ["serde"] }
openraft-macros = "=$version"
openraft-rt = "=$version"
openraft-rt-tokio = "=$version"
serde_json = "1"
TOML
  cat >"$name/src/main.rs" <<RUST
use openraft::{raft::VoteRequest, Vote};
openraft::declare_raft_types!(Types);

fn main() {
    if let Some(text) = std::env::args().nth(1) {
        let request: VoteRequest<Types> = serde_json::from_str(&text).unwrap();
        return println!("{}", request.$is_marked);
    }
    let mut request = VoteRequest::<Types>::new(Vote::new(2, 2), None);
    request.$mark;
    println!("{}", serde_json::to_string(&request).unwrap());
}
RUST
  CARGO_TARGET_DIR=$folder/target cargo build --quiet --manifest-path "$name/Cargo.toml"
}
build old 0.10.0-alpha.37 'leadership_transfer = true' leadership_transfer
build new 0.10.2 'leadership_transfer_from = Some(Vote::new_committed(1, 1))' 'leadership_transfer_from.is_some()'

pass() { echo "$1 to $2: $("target/debug/$2" "$("target/debug/$1")")"; }
seen="$(pass old old), $(pass old new), $(pass new old), $(pass new new)"
echo "$seen"
[[ $seen == "old to old: true, old to new: false, new to old: false, new to new: true" ]]
