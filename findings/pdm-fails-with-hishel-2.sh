#!/usr/bin/env bash
# PDM 2.29.4 requires hishel>=1.4.0, so `pip install pdm` selects hishel 2.1.0, which no longer has a class that PDM uses.
# `pip install pdm 'hishel<2'` avoids this.
#
# Seen on 2027-01-01:
#   [AttributeError]: module 'hishel' has no attribute 'SyncSqliteStorage'
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv tools
tools/bin/pip install --quiet --no-compile pdm==2.29.4 hishel==2.1.0
printf '[project]\nname = "probe"\nversion = "1"\nrequires-python = ">=3.11"\ndependencies = ["six"]\n' >pyproject.toml
if HOME=$dir tools/bin/pdm lock 2>errors; then exit 1; fi
grep SyncSqliteStorage errors
