# Tests the systemd cgroup driver with a kubelet and static pods, on cgroup v1 or v2.
# Runs as root on a disposable host with systemd, Gantry's units, kubelet, runc, curl, ip and a static BusyBox.
set -eu
mkdir -p /etc/gantry /var/lib/test/manifests /var/lib/test/image/bin
cd /var/lib/test
touch /etc/hosts
trap '[ $? = 0 ] || { tail -n 30 kubelet.log; systemd-cgls --no-pager; kubelet_api pods; }' EXIT

fail() { echo "FAILED: $*"; exit 1; }
equal() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }
# Usage: await CONDITION [SECONDS]
await() {
    deadline=$(($(date +%s) + ${2:-400}))
    until eval "$1" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt $deadline ] || fail "timed out: $1"
        sleep 1
    done
}
kubelet_api() { curl -sS --max-time 60 "http://127.0.0.1:10255/$1"; }
# Prints the kubelet's status of a pod on one line.
status() { kubelet_api pods | sed 's/{"metadata":{"name"/\n/g' | grep "^:\"$1-node\""; }
id_of() { status "$1" | grep -o '"containerID":"gantry://[0-9a-f]*' | tail -n 1 | cut -d / -f 3; }
is_running() { status "$1" | grep -q '"state":{"running"'; }
property() { systemctl show --value --property "$2" "crio-$1.scope"; }
scopes() { systemctl list-units --all --plain --no-legend 'crio-*' | cut -d ' ' -f 1; }
cgroups() { find /sys/fs/cgroup -name "crio-$1*"; }
# Prints the PIDs of the processes with this argument. The parentheses keep grep from finding itself.
pids() { grep -lsxzE "($1)" /proc/[0-9]*/cmdline | cut -d / -f 3; }
monitor_of() { awk '/^PPid/ { print $2 }' "/proc/$(pids "$1")/status"; }
# Calls a method of the CRI with a short protobuf message, given as a format of printf.
cri() {
    length=$(printf "$2" | wc -c)
    printf "\\0\\0\\0\\0\\$(printf %o "$length")$2" | curl -sS --http2-prior-knowledge --unix-socket /run/gantry-cri.sock \
        -H content-type:application/grpc --data-binary @- -D headers -o response \
        "http://localhost/runtime.v1.RuntimeService/$1"
    grep -q '^grpc-status: 0' headers || fail "$1: $(cat headers)"
}
# Prints the memory limit and the CPU quota that the kernel enforces for a container.
limits() {
    for path in $(cgroups "$1"); do
        cat "$path/memory.max" "$path/memory.limit_in_bytes" 2>/dev/null || true
    done
    for path in $(cgroups "$1"); do
        cut -d ' ' -f 1 "$path/cpu.max" "$path/cpu.cfs_quota_us" 2>/dev/null || true
    done
}
# Usage: pod NAME SCRIPT [FIELD_OF_THE_SPEC [HOST_NETWORK]]
pod() {
    cat >manifests/.new <<END
apiVersion: v1
kind: Pod
metadata: {name: $1}
spec:
  hostNetwork: ${4:-true}
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  ${3:-}
  containers:
  - name: main
    image: busybox:1
    command: [sh, -c, '$2']
    resources: {requests: {memory: 16Mi, cpu: 10m}, limits: {memory: 32Mi, cpu: 500m}}
END
    mv manifests/.new "manifests/$1"
}
# Restarts Gantry with these additional settings, and then the kubelet.
start() {
    systemctl stop kubelet.service 2>/dev/null || true
    echo "{\"cri-socket\": \"/run/gantry-cri.sock\", \"bridge\": \"none\" ${1:-}}" >/etc/gantry/daemon.json
    systemctl restart gantry.service
    systemd-run --quiet --collect --unit kubelet --property StandardOutput="append:$PWD/kubelet.log" \
        kubelet --config "$PWD/kubelet.yaml" --hostname-override node --node-ip 192.0.2.2
    await 'kubelet_api pods'
}

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/gantry-cri.sock
staticPodPath: $PWD/manifests
address: 127.0.0.1
readOnlyPort: 10255
authentication: {webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
failSwapOn: false
oomScoreAdj: 0
volumePluginDir: /var/lib/kubelet/volumeplugins
resolvConf: ""
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 99
END
ip link add eth0 type veth peer name peer
ip address add 192.0.2.2/24 dev eth0
ip link set eth0 up
echo "cgroups: $(stat --file-system --format %T /sys/fs/cgroup)"
start
cp /bin/busybox image/bin
for applet in sh sleep tail; do ln -s busybox image/bin/$applet; done
tar -C image -c . | gantry import - busybox:1

echo "a container is a scope in its pod's slice"
pod main 'exec sleep 1001'
pod orphan 'exec sleep 1002'
await 'is_running main && is_running orphan'
main=$(id_of main) pid=$(pids 1001)
equal "$(property "$main" ActiveState)" active
grep -q "/kubepods-burstable.slice/kubepods-burstable-pod[0-9a-f]*.slice/crio-$main.scope" "/proc/$pid/cgroup"
equal "$(limits "$main" | xargs)" "33554432 50000"

echo "statistics"
await "kubelet_api stats/summary | tr -d ' \n' | grep -E '\"name\":\"main\",[^}]*\"usageCoreNanoSeconds\":[1-9]'"
await "kubelet_api metrics/cadvisor | grep '^container_memory_working_set_bytes{container=\"main\".*$main.* [1-9][^ ]* '"

if [ -e /usr/lib/cni/ptp ]; then
    mkdir -p /etc/cni/net.d
    echo '{"cniVersion": "1.0.0", "name": "pods", "plugins": [
        {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.78.0.0/24"}}]}' >/etc/cni/net.d/00-pods.conflist
    pod networked 'exec sleep 1007' '' false
    await "kubelet_api metrics/cadvisor | grep '^container_network_transmit_bytes_total{.*\"eth0\".*networked-node'"
fi

echo "a resize survives a reload"
# A quota of 20000 microseconds, and 24 MiB of memory.
cri UpdateContainerResources "\\n\\100$main\\22\\11\\20\\240\\234\\1\\40\\200\\200\\200\\14"
equal "$(limits "$main" | xargs)" "25165824 20000"
systemctl daemon-reload
equal "$(property "$main" CPUQuotaPerSecUSec)" 200ms
equal "$(limits "$main" | xargs)" "25165824 20000"
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    equal "$(cat "$(cgroups "$main")/memory.oom.group") $(property "$main" MemorySwapMax)" "1 0"
fi

echo "an OOM kill is reported even if systemd removes the cgroup first"
pod hungry 'trap "exec tail /dev/zero" USR1; sleep 1003 & wait'
await 'is_running hungry && [ -n "$(pids 1003)" ]'
hungry=$(id_of hungry) shell=$(monitor_of 1003)
monitor=$(awk '/^PPid/ { print $2 }' "/proc/$shell/status")
kill -STOP "$monitor"
kill -USR1 "$shell"
await '[ -z "$(limits "$hungry")" ]'
kill -CONT "$monitor"
await 'status hungry | grep terminated'
status hungry | grep -q '"exitCode":137,"reason":"OOMKilled"' || fail "$(status hungry)"

echo "a process that outlives its container does not delay the exit"
pod shared 'trap "" TERM; sleep 1004 & exit 7' 'shareProcessNamespace: true'
await '[ -n "$(id_of shared)" ]'
await "status shared | grep '\"exitCode\":7'" 60
equal "$(pids 1004)" ""

echo "a killed monitor leaves nothing behind"
orphan=$(id_of orphan)
kill -KILL "$(monitor_of 1002)"
await '[ -z "$(pids 1002)$(cgroups "$orphan")$(scopes | grep "$orphan")" ]'
await 'status orphan | grep terminated'

echo "monitors survive a restart of the daemon"
monitor=$(monitor_of 1001)
systemctl restart gantry.service
grep -q gantry-containers.service/keepers "/proc/$monitor/cgroup"
equal "$(pids 1001) $(monitor_of 1001)" "$pid $monitor"

echo "pods can be removed after a change of the driver, in both directions"
systemctl stop kubelet.service
rm manifests/*
pod files 'exec sleep 1005'
start ', "cri-cgroup-driver": "cgroupfs"'
await 'is_running files && [ -z "$(scopes)$(cgroups "$main")$(pids 1001)" ]'
files=$(id_of files)
grep -q "/kubepods/burstable/pod[0-9a-f]*/crio-$files.scope" "/proc/$(pids 1005)/cgroup"
systemctl stop kubelet.service
rm manifests/files
start
await '[ -z "$(scopes)$(cgroups "")$(pids 1005)$(ls /var/lib/gantry/cri/pods)" ]'

echo "an external runtime creates scopes too"
start ", \"runtimes\": {\"external\": {\"path\": \"$(command -v runc)\"}}, \"default-runtime\": \"external\""
pod last 'trap "exit 0" TERM; sleep 1006 & wait'
await 'is_running last'
last=$(id_of last)
equal "$(property "$last" ActiveState)" active
equal "$(property "$last" Description)" "libcontainer container $last"

echo "stopping the units stops the pods"
systemctl stop kubelet.service gantry.socket gantry-containers.service
equal "$(pids 1006)$(scopes)$(cgroups "")" ""
