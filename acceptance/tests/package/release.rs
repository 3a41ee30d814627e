//! Builds two releases with a temporary key, and installs them with `install.sh`.

use super::machine::Machine;
use acceptance::suite::{Case, Suite, full};
use acceptance::{fixtures, wait};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const CASES: &[Case<()>] = &[
    full("a release is installed with apt and with dnf", install),
    full("the release workflow and the installer pass their linters", lint).requires(fixtures::micromamba),
];

const URL: &str = "http://127.0.0.1:8000";
const INSTALL: &str = "curl -fsS http://127.0.0.1:8000/install.sh | sh";
/// The two releases are one second apart.
const EPOCHS: [(&str, &str); 2] = [("1800000000", "20270115080000"), ("1800000001", "20270115080001")];
/// The first run builds the client.
const BUILD_TIMEOUT: Duration = Duration::from_mins(30);

/// Registers the tests in the `package` area.
pub fn register(suite: &mut Suite) {
    suite.add("package::release", || (), &[CASES]);
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace")
}

fn lint(_: &()) {
    let bin = fixtures::conda(&["actionlint=1.7", "shellcheck=0.11"]).join("bin");
    let mut actionlint = Command::new(bin.join("actionlint"));
    actionlint.arg("-shellcheck").arg(bin.join("shellcheck")).arg(".github/workflows/release.yml");
    wait::stdout(actionlint.current_dir(root()));
    wait::stdout(Command::new(bin.join("shellcheck")).arg(root().join("packaging/install.sh")));
}

/// A keyring with the keys `release` and `stranger`.
struct Keys(tempfile::TempDir);

impl Keys {
    fn new() -> Self {
        let keys = Self(tempfile::tempdir().expect("create a directory"));
        for name in ["release", "stranger"] {
            keys.sh(&format!("gpg --batch --passphrase '' --quick-generate-key {name} rsa3072 sign never"));
        }
        keys
    }

    fn sh(&self, script: &str) -> String {
        wait::stdout(Command::new("sh").args(["-ec", script]).env("GNUPGHOME", self.0.path()))
    }

    fn release(&self, key: &str, epoch: &str, site: &Path) -> Command {
        let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let mut command = Command::new(env!("CARGO"));
        command.args(["xtask", "release", "--debug", "--arch", arch, "--key", key, "--url", URL, "--output"]);
        command.arg(site).env("GNUPGHOME", self.0.path()).env("SOURCE_DATE_EPOCH", epoch);
        command
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        let _not_running =
            Command::new("gpgconf").args(["--kill", "all"]).env("GNUPGHOME", self.0.path()).status();
    }
}

fn install(_: &()) {
    let (machine, keys) =
        (Machine::with_packages("release", &["busybox", "curl", "dnf", "gnupg", "rpm"]), Keys::new());
    let site = machine.path("srv/site");
    for (epoch, _) in EPOCHS {
        wait::stdout_within(&mut keys.release("release", epoch, &site), BUILD_TIMEOUT);
    }
    for (key, epoch, reason) in
        [("release", EPOCHS[0].0, "already has"), ("stranger", "1800000002", "another key")]
    {
        let refused = keys.release(key, epoch, &site).output().expect("run cargo");
        assert!(
            !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains(reason),
            "{refused:?}"
        );
    }
    keys.sh(&format!(
        "cd {}; gpg -u stranger -o ../InRelease --clearsign apt/dists/stable/Release
         gpg -u stranger -o ../repomd.xml.asc --armor --detach-sign rpm/repodata/repomd.xml",
        site.display()
    ));
    let [old, new] = EPOCHS.map(|(_, time)| format!("{}+{time}", env!("CARGO_PKG_VERSION")));
    machine.ok(&format!(
        "systemd-run busybox httpd -f -p 127.0.0.1:8000 -h /srv/site
         : >/etc/apt/sources.list
         cd /srv/site/{old}; gpg --import ../gantry.asc; gpg --verify SHA256SUMS.asc; sha256sum --check SHA256SUMS
         tar -xf gantry-client-* -C /srv; /srv/gantry/gantry --version"
    ));
    machine.until(&format!("curl -fsS {URL}/manual/getting-started/installation.html"));

    // Each part of the script that ends with a line, and one that ends in the last line.
    let before = state(&machine);
    machine.ok("cd /srv/site; for n in $(seq $(($(wc -l <install.sh) - 1))); do head -n $n install.sh | sh || true; done
         head -c -3 install.sh | sh || true");
    assert_eq!(state(&machine), before);
    refuses(&machine, "/etc/os-release", "echo ID=alpine", "unsupported distribution alpine");
    refuses(&machine, "/srv/site/apt/dists/stable/InRelease", "cat /srv/InRelease", "NO_PUBKEY");
    refuses(
        &machine,
        &format!("/srv/site/apt/pool/gantry_{new}_*"),
        "head -c 99999 /srv/good",
        "cannot download",
    );
    installs(
        &machine,
        &old,
        &new,
        "dpkg-query -Wf '${Version}' gantry",
        "apt-get update; apt-get upgrade --yes",
    );
    machine.ok(&format!("apt-get install --yes --allow-downgrades gantry={old}; gantry rm --force web"));
    machine.ok(
        "apt-get purge --yes gantry; rm /etc/apt/sources.list.d/gantry.list /etc/apt/keyrings/gantry.asc",
    );

    // Debian's dnf stands in for RHEL's, with a package that provides the base system.
    machine.ok(
        "rm /etc/os-release; echo 'ID=rhel' >/etc/os-release
         printf '%s\\n' '[main]' releasever=9 >/etc/dnf/dnf.conf; mkdir -p /etc/dnf/vars; echo 9 >/etc/dnf/vars/releasever
         printf '%s\\n' 'Name: base' 'Version: 9' 'Release: 1' 'Summary: base' 'License: none' 'BuildArch: noarch' \\
             'Provides: /bin/sh, glibc = 2.34, shadow-utils, system-release(releasever) = 9, systemd' %description %files >base.spec
         rpmbuild -bb base.spec; rpm --install rpmbuild/RPMS/noarch/base-9-1.noarch.rpm",
    );
    refuses(&machine, "/srv/site/rpm/repodata/repomd.xml.asc", "cat /srv/repomd.xml.asc", "GPG signature");
    refuses(
        &machine,
        &format!("/srv/site/rpm/gantry-{new}-*"),
        "head -c 99999 /srv/good",
        "Error downloading",
    );
    installs(&machine, &old, &new, "rpm -q --qf '%{VERSION}' gantry", "dnf upgrade --assumeyes");
    machine.ok("gantry rm --force web; dnf remove --assumeyes gantry; test ! -e /usr/bin/gantry -a -d /var/lib/gantry");
    assert_eq!(machine.try_run("systemctl is-active gantry.slice").out.trim(), "inactive");
}

/// Describes what an installation changes.
fn state(machine: &Machine) -> String {
    machine.ok("find /etc /usr/bin /var/lib/apt -type f | sort; dpkg-query --show; rpm --query --all")
}

/// Replaces a file with the output of `damage`, and checks that the installer fails and changes nothing.
fn refuses(machine: &Machine, file: &str, damage: &str, reason: &str) {
    machine.ok(&format!("cp {file} /srv/good; {damage} | tee {file} >/dev/null"));
    let (before, refused) = (state(machine), machine.try_run(INSTALL));
    assert!(refused.code == 1 && refused.err.contains(reason), "{file}: {refused:?}");
    assert_eq!(state(machine), before, "{file}");
    machine.ok(&format!("cp /srv/good {file}"));
}

/// Installs the old version, runs the installer again, and upgrades without restarting a container.
fn installs(machine: &Machine, old: &str, new: &str, version: &str, upgrade: &str) {
    let output = machine.ok(&format!("export GANTRY_VERSION={old}; {INSTALL}"));
    assert!(output.contains("Gantry is ready"), "{output}");
    machine
        .ok("gantry import image.tar sample; gantry run -d --name web --stop-signal KILL sample sleep 1000");
    let web = || machine.ok("gantry inspect --format '{{.State.Status}} {{.State.Pid}}' web");
    let before = (state(machine), machine.ok(super::DAEMON), web());
    machine.ok(INSTALL);
    assert_eq!((state(machine), machine.ok(super::DAEMON), web()), before);
    assert_eq!(machine.ok(version), old);
    machine.ok(upgrade);
    assert_eq!((machine.ok(version).as_str(), web()), (new, before.2));
    assert_ne!(machine.ok(super::DAEMON), before.1);
}
