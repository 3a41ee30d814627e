# Starts the stand-ins for Docker Hub and Let's Encrypt. Files for the servers go into /srv/shared.
mkdir /srv/shared
ssh-keygen -q -t ed25519 -N '' -f /srv/shared/id_ed25519
certificate='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
$certificate -subj /CN=site -keyout ca.key -out /srv/shared/ca.crt
$certificate -subj /CN=internet -keyout tls.key -out tls.crt -CA /srv/shared/ca.crt -CAkey ca.key \
    -addext basicConstraints=CA:false -addext subjectAltName=DNS:registry-1.docker.io,DNS:acme.test
cp /srv/shared/ca.crt /usr/local/share/ca-certificates
update-ca-certificates

echo '{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80, "tlsPort": 443,
    "certificate": "/root/tls.crt", "privateKey": "/root/tls.key"}}' >pebble.json
systemd-run --unit pebble --setenv PEBBLE_VA_NOSLEEP=1 /root/pebble -config /root/pebble.json

mkdir /etc/gantry
echo '{"registry-listen": "192.0.2.1:443", "registry-tls-cert": "/root/tls.crt",
    "registry-tls-key": "/root/tls.key"}' >/etc/gantry/daemon.json
dpkg --install gantry.deb
# The packages that the tutorials install are already in the image, so apt needs no mirror.
# PostgreSQL's JIT compiler is a third of the image, and nothing here uses it.
tar --delete --wildcards './etc/apt/sources.list*' '*/libLLVM*' '*/libz3.*' <debian.tar | gantry import - servers
for image in debian:12 postgres:15 nginx:1; do
    gantry build --quiet --target "${image%:*}" --tag "$image" images
    gantry push "$image"
done
