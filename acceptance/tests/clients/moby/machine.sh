# Makes new namespaces look like a machine. Its only link leads to a neighbour, and no packet goes further.
set -e
mkdir -p /run/netns
mount -t tmpfs netns /run/netns
ip netns add neighbour
ip link add eth0 type veth peer name eth0 netns neighbour
ip address add 192.0.2.2/24 dev eth0
ip -n neighbour address add 192.0.2.1/24 dev eth0
ip link set lo up
ip link set eth0 up
ip -n neighbour link set eth0 up
ip route add default via 192.0.2.1
# Some tests connect to Docker Hub, only to learn the address of their own machine.
ip netns exec neighbour busybox httpd -h /run/netns
printf '127.0.0.1 localhost\n::1 localhost\n192.0.2.1 hub.docker.com\n' > "$HOME/hosts"
echo 'nameserver 192.0.2.1' > "$HOME/resolv.conf"
mount --bind "$HOME/hosts" /etc/hosts
mount --bind "$HOME/resolv.conf" /etc/resolv.conf
set +e
