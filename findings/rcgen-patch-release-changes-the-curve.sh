#!/usr/bin/env bash
# rcgen 0.14.12: `KeyPair::generate()` and `generate_simple_self_signed` make P-384 keys, where 0.14.10 makes P-256 keys.
# Both versions match the requirement "0.14", so `cargo update` changes the curve of a program's CA and certificates.
# Nothing fails to compile. Code that loads the key as P-256, for example to sign ES256 tokens, fails at run time.
#
# Name the algorithm with `KeyPair::generate_for`.
#
# Output on 2027-01-08:
#   0.14.10: P-256; 0.14.12: P-384
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
export CARGO_TARGET_DIR=$directory/target
cargo init --quiet --vcs none --name print-key
cat >src/main.rs <<'RUST'
fn main() -> Result<(), rcgen::Error> {
    print!("{}", rcgen::KeyPair::generate()?.public_key_pem());
    Ok(())
}
RUST
for version in 0.14.10 0.14.12; do
    cargo add --quiet "rcgen@=$version" --no-default-features --features ring,pem
    curve=$(cargo run --quiet | openssl pkey -pubin -noout -text | sed -n 's/^NIST CURVE: //p')
    seen="${seen:+$seen; }$version: $curve"
done
echo "$seen"
[ "$seen" = "0.14.10: P-256; 0.14.12: P-384" ]
