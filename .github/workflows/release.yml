# Publishes the version of a tag. RELEASING.md describes the secrets and variables.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

# Each release extends the published directory.
concurrency: release

jobs:
  release:
    runs-on: ubuntu-24.04
    # Executables that are linked on a later system need a later glibc.
    container: node:26-bookworm
    environment: release
    timeout-minutes: 360
    env:
      TARGET: ${{ vars.RELEASE_TARGET }}
      RSYNC_RSH: ssh -i /tmp/ssh-key -o UserKnownHostsFile=/tmp/known-hosts
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install Rust
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -q && apt-get install -qy rsync
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          curl -fsSL https://sh.rustup.rs -o /tmp/rustup.sh
          sh /tmp/rustup.sh -y --profile minimal --default-toolchain "$rust" --target aarch64-unknown-linux-gnu
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - name: Import the keys, and download the earlier releases
        env:
          SIGNING_KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
          SSH_KEY: ${{ secrets.RELEASE_SSH_KEY }}
          KNOWN_HOSTS: ${{ vars.RELEASE_KNOWN_HOSTS }}
        run: |
          printenv SIGNING_KEY | gpg --batch --import
          (umask 077 && printenv SSH_KEY >/tmp/ssh-key)
          printenv KNOWN_HOSTS >/tmp/known-hosts
          rsync -rlt "$TARGET/" /tmp/site
      - name: Build and sign
        env:
          KEY: ${{ vars.RELEASE_KEY_ID }}
          URL: ${{ vars.RELEASE_URL }}
        run: cargo xtask release --key "$KEY" --url "$URL" --output /tmp/site
      - name: Publish
        # No index may appear before the packages that it lists.
        run: rsync -rlt --checksum --delay-updates /tmp/site/ "$TARGET"
