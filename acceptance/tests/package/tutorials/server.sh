# Gives a server the prerequisites of the tutorials: SSH access to the others, and trusted CAs.
install -D -m 600 /srv/shared/id_ed25519 .ssh/id_ed25519
cp /srv/shared/id_ed25519.pub .ssh/authorized_keys
echo 'StrictHostKeyChecking accept-new' >.ssh/config
cp /srv/shared/*.crt /usr/local/share/ca-certificates
update-ca-certificates

# The README installs the package from where the build leaves it.
mkdir -p target/dist/release/package
ln gantry.deb target/dist/release/package
