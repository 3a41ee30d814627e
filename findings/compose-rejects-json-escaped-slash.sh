#!/usr/bin/env bash
# docker-compose 5.5.1 rejects the escape `\/` in a double-quoted string, although JSON and YAML 1.2 both define it. A Compose file
# that was written as JSON by an encoder that escapes slashes therefore fails as soon as it names an image such as `team/web`.
# The escape `\'`, which neither format defines, is accepted.
#
# Output on 2027-01-01:
#   team\/web: found unknown escape character
#   it\'s: accepted
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge docker-compose=5.5.1 >/dev/null
read_image() {
    printf '{"services": {"web": {"image": "%s"}}}\n' "$1" >compose.yaml
    if env/bin/docker-compose --project-name p config >output 2>&1; then
        echo accepted
    else
        grep -o 'found unknown escape character' output
    fi
}
slash=$(read_image 'team\/web')
python3 -m json.tool compose.yaml >/dev/null
quote=$(read_image "it\\'s")
printf '%s: %s\n' 'team\/web' "$slash" "it\\'s" "$quote"
[ "$slash" = 'found unknown escape character' ] && [ "$quote" = accepted ]
