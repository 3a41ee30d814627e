#!/usr/bin/env bash
# systemd's calendar leaves out a time that it names: `*:0/7` misses 00:00 each night, where `*:0..59/7` does not.
#
# It happens when an open step does not divide its field and runs over into two larger fields at once: minutes at the end of a day,
# hours at the end of a month, days at the end of a year. systemd.time(7) says that the first value itself matches. Giving the range
# an end avoids it. The case of the days is known (systemd issue 40260, mended by pull request 40266); one search found no report of
# the other two. No newer systemd was tried.
#
# Seen on 2026-12-25 with Debian 12's systemd 252.38-1~deb12u1: the last lines of this script.
set -euo pipefail
version=252.38-1~deb12u1
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
if [ "$(dpkg-query --show --showformat '${Version}' systemd)" != $version ]; then
    apt-get download -qq systemd=$version libsystemd-shared=$version
    for package in *.deb; do dpkg-deb --extract "$package" .; done
    export PATH=$PWD/usr/bin:$PATH LD_LIBRARY_PATH=$PWD/usr/lib/x86_64-linux-gnu/systemd
fi
ask() {
    for text in "$2" "$3"; do
        echo "$text after $1: $(TZ=UTC systemd-analyze calendar --base-time="$1" "$text" | sed -n 's/.*Next elapse: //p')"
    done
}
{
    ask "2027-06-10 23:56" '*:0/7' '*:0..59/7'
    ask "2027-06-30 20:00" '0/5:00' '0..23/5:00'
    ask "2027-12-29 00:00" '*-*-1/7' '*-*-1..31/7'
} | tee seen
diff seen - <<'SEEN'
*:0/7 after 2027-06-10 23:56: Fri 2027-06-11 00:07:00 UTC
*:0..59/7 after 2027-06-10 23:56: Fri 2027-06-11 00:00:00 UTC
0/5:00 after 2027-06-30 20:00: Thu 2027-07-01 05:00:00 UTC
0..23/5:00 after 2027-06-30 20:00: Thu 2027-07-01 00:00:00 UTC
*-*-1/7 after 2027-12-29 00:00: Sat 2028-01-08 00:00:00 UTC
*-*-1..31/7 after 2027-12-29 00:00: Sat 2028-01-01 00:00:00 UTC
SEEN
