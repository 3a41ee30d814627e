#!/bin/sh
# Installs the package, deploys an application, reboots and tests WireGuard.
# Runs once in each of the two boots.
set -eu
trap 'journalctl --no-pager --lines 60 --unit "gantry.*" --unit gantry-containers' EXIT

is() { [ "$1" = "$2" ] || { echo "  expected \"$2\", found \"$1\""; return 1; }; }
passed() { echo "test $1 ... ok"; }
# Keeps progress bars off the console.
quietly() { "$@" > /tmp/output 2>&1 || { cat /tmp/output; return 1; }; }
# Uses only the published port, because a request to the API socket would start the daemon.
fetch() {
    for _ in $(seq 120); do
        timeout 5 busybox wget -qO- "$1" 2> /dev/null && return
        sleep 1
    done
}

served() { fetch http://192.0.2.2:8080/events; }

install_package() {
    cat > /etc/systemd/system/address.service << 'END'
[Unit]
Before=network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -ec 'ip link add eth0 type dummy; ip link set eth0 up; ip address add 192.0.2.2/24 dev eth0'
ExecStart=/bin/ip route add default via 192.0.2.1
[Install]
WantedBy=network-online.target
END
    systemctl enable --now address
    is "$(stat --file-system --format %T /sys/fs/cgroup)" cgroup2fs
    quietly dpkg --install /gantry.deb
    is "$(systemctl is-active gantry)" active
    mkdir -p /image/bin
    cp /bin/busybox /image/bin/
    for name in sh httpd sleep true unshare; do ln -s busybox /image/bin/$name; done
    tar -C /image -c . | quietly gantry import - box
    passed "the package is installed on $(uname -m)"
}

check_seccomp() {
    # Creating a user namespace needs no capability, so only the default seccomp profile prevents it.
    gantry run --rm --security-opt seccomp=unconfined box unshare --user true
    is "$(gantry run --rm box unshare --user true 2>&1)" \
        "unshare: unshare(0x10000000): Operation not permitted"
    passed "seccomp denies a system call"
}

deploy() {
    # The application needs longer to stop than the default grace period of 10 seconds.
    cat > /compose.yaml << 'END'
services:
  web:
    image: box
    restart: unless-stopped
    stop_signal: SIGUSR1
    stop_grace_period: 60s
    ports: ["8080:80"]
    volumes: ["data:/data"]
    command:
      - sh
      - -c
      - |
        trap 'echo signalled >> /data/events; sleep 15; echo finished >> /data/events; exit' USR1
        echo started >> /data/events
        httpd -f -h /data &
        wait
volumes:
  data:
END
    quietly gantry up -d -p shop -f /compose.yaml
    is "$(served)" started
    passed "the application is deployed"
}

check_wireguard() {
    node() { gantry -H "unix:///run/gantry-playground/play/node$1.sock" $2; }
    field() { gantry playground status --format "{{.$1}}" | head -1; }
    # Emulation is too slow for a third daemon.
    systemctl stop gantry.socket gantry
    quietly gantry playground up --nodes 2
    for number in 2 1; do
        quietly node $number "swarm leave --force"
        tar -C /image -c . | quietly node $number "import - box"
    done
    quietly node 1 "swarm init --encrypt"
    quietly node 2 "swarm join --token $(node 1 "swarm join-token -q worker") $(field Address)"
    quietly node 1 "service create -d --no-resolve-image --constraint node.role==worker --hostname far \
        --stop-signal KILL -p 8081:80 box httpd -f -h /etc"
    is "$(fetch "http://$(field Address):8081/hostname")" far
    quietly node 1 "swarm ca --rotate"
    is "$(fetch "http://$(field Address):8081/hostname")" far
    # The guest has no wireguard-go. The node listens on UDP 7947, but not on 4789.
    is "$(grep -o ':1F0B \|:12B5 ' "/proc/$(field Pid)/net/udp" | xargs)" :1F0B
    quietly gantry playground down
    passed "an encrypted cluster uses the kernel's WireGuard"
}

if [ ! -e /compose.yaml ]; then
    install_package
    check_seccomp
    deploy
    systemctl reboot
    exec sleep infinity
fi
is "$(served | xargs)" "started signalled finished started"
passed "the application stopped gracefully and runs again after the reboot"
check_wireguard
trap - EXIT
