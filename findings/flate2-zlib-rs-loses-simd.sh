#!/usr/bin/env bash
# flate2 1.1.10 with zlib-rs 0.6.8 on x86-64: the dependency line that flate2's README gives for the fastest Rust backend
# (`default-features = false` with the feature `zlib-rs`) builds zlib-rs without its AVX2 and PCLMULQDQ code. With 1.1.9 the same
# line includes that code, so `cargo update` removes it without a warning.
#
# zlib-rs detects CPU features only with its `std` feature. flate2 1.1.10 moved that behind a new default feature,
# `runtime_detection`, which the README does not mention. Enable it together with `zlib-rs`.
#
# Output on 2026-12-31:
#   1.1.9 zlib-rs: SIMD; 1.1.10 zlib-rs: scalar; 1.1.10 zlib-rs,runtime_detection: SIMD
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
export CARGO_TARGET_DIR=$directory/target
cargo init --quiet --vcs none --name gzip-stdin
cat >src/main.rs <<'RUST'
fn main() -> std::io::Result<()> {
    let mut encoder = flate2::write::GzEncoder::new(std::io::stdout(), flate2::Compression::default());
    std::io::copy(&mut std::io::stdin(), &mut encoder)?;
    encoder.try_finish()
}
RUST
cp Cargo.toml empty.toml
build() {
    cp empty.toml Cargo.toml
    rm -f Cargo.lock
    cargo add --quiet "flate2@=$1" --no-default-features --features "$2"
    cargo update --quiet zlib-rs --precise 0.6.8
    cargo build --quiet --release
    [ "$(echo layer | target/release/gzip-stdin | gzip -d)" = layer ]
    objdump --disassemble target/release/gzip-stdin >code.txt
    if grep -q pclmul code.txt; then kind=SIMD; else kind=scalar; fi
    seen="${seen:+$seen; }$1 $2: $kind"
}
build 1.1.9 zlib-rs
build 1.1.10 zlib-rs
build 1.1.10 zlib-rs,runtime_detection
echo "$seen"
[ "$seen" = "1.1.9 zlib-rs: SIMD; 1.1.10 zlib-rs: scalar; 1.1.10 zlib-rs,runtime_detection: SIMD" ]
