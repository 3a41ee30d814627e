#!/usr/bin/env bash
# openapi-python-client 0.29.1: if an enum is written as `oneOf` with one `const` for each value, the generated model
# accepts only the first value. The generator prints no warning. The same values as `enum` work.
#
# `oneOf` with `const` is how JSON Schema documents each value, and what schemars 1.x derives for a Rust enum whose
# variants have doc comments.
#
# Seen on 2026-12-31:
#   Annotated running: ok
#   Annotated failed: ValueError
#   Plain running: ok
#   Plain failed: ok
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m pip install --quiet --disable-pip-version-check --root-user-action=ignore --target lib openapi-python-client==0.29.1
cat >openapi.json <<'JSON'
{"openapi": "3.1.0", "info": {"title": "probe", "version": "1"}, "paths": {}, "components": {"schemas": {
  "Annotated": {"type": "object", "required": ["state"], "properties": {"state": {"oneOf": [
    {"type": "string", "const": "running", "description": "It runs."},
    {"type": "string", "const": "failed", "description": "It has failed."}]}}},
  "Plain": {"type": "object", "required": ["state"], "properties": {"state": {"type": "string", "enum": ["running", "failed"]}}}
}}}
JSON
echo '{"post_hooks": []}' >config.json
export PYTHONPATH=lib
python3 -m openapi_python_client generate --path openapi.json --config config.json --meta none --output-path probe --fail-on-warning >/dev/null
seen=$(python3 - <<'PYTHON'
from probe.models import Annotated, Plain

for model in Annotated, Plain:
    for state in "running", "failed":
        try:
            model.from_dict({"state": state})
            print(f"{model.__name__} {state}: ok")
        except ValueError:
            print(f"{model.__name__} {state}: ValueError")
PYTHON
)
echo "$seen"
[[ $seen == $'Annotated running: ok\nAnnotated failed: ValueError\nPlain running: ok\nPlain failed: ok' ]]
