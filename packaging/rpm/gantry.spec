Name: gantry
Version: @VERSION@
Release: 1
Summary: Container platform compatible with the Docker Engine API
License: Apache-2.0
# The examples and the EC2 provider would add Python.
AutoReqProv: no
Requires: glibc >= 2.34, shadow-utils, systemd
Recommends: ca-certificates, restic

%description
Gantry runs containers on one machine or on a cluster, builds images and
serves a registry. It can be installed alongside Docker.

%pre
getent group docker >/dev/null || groupadd --system docker

%post
# An upgrade restarts only the daemon, and does not enable a unit that the administrator disabled.
[ "$1" -gt 1 ] || systemctl --quiet enable gantry.socket gantry.service || true
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload || true
if ! gantry daemon --validate --config-file /etc/gantry/daemon.json >/dev/null; then
    echo "gantry: /etc/gantry/daemon.json is invalid; fix it, then run: systemctl restart gantry" >&2
elif [ "$1" -gt 1 ]; then
    systemctl try-restart gantry.service || true
else
    systemctl start gantry.socket gantry.service || true
fi

%preun
# Containers stop gracefully while the executables still exist. All data is kept.
[ "$1" -eq 0 ] || exit 0
systemctl --quiet disable gantry.socket gantry.service || true
[ -d /run/systemd/system ] || exit 0
systemctl stop gantry.socket gantry.service gantry-containers.service gantry.slice || true

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%files
%dir /etc/gantry
/usr/bin/*
/usr/lib/gantry
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/share/bash-completion/completions/*
/usr/share/doc/gantry
/usr/share/fish/vendor_completions.d/*
/usr/share/gantry
/usr/share/man/man?/*
/usr/share/zsh/site-functions/*
