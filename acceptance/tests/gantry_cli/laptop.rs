//! The client on another machine than the server, with OpenSSH on both sides.

use super::as_docker::Home;
use acceptance::cluster::{WAIT_TIMEOUT, image};
use acceptance::fixtures;
use acceptance::nodes::{Nodes, gantry};
use acceptance::suite::{Case, full};
use acceptance::wait;
use std::process::Command;

pub const CASES: &[Case<Nodes>] =
    &[full("an application is developed over one SSH connection", over_ssh).requires(fixtures::micromamba)];

pub const BUILD_CASES: &[Case<()>] = &[
    full("the client alone says which commands need a server", without_server),
    full("the client for macOS builds", for_macos)
        .requires(|| acceptance::fixtures::rust_target("aarch64-apple-darwin")),
];

/// A home directory whose `ssh` reaches the first node. Each login adds a line to the file `logins`.
struct Laptop {
    home: Home,
    server: String,
}

impl Laptop {
    fn new(nodes: &Nodes) -> Self {
        let (home, openssh) = (Home::new(nodes), fixtures::conda(&["openssh=10.5p1"]));
        let (dir, sshd) = (home.dir.path().display(), openssh.join("bin/sshd"));
        let (bin, socket) = (gantry().with_file_name(""), nodes.docker(1).socket().display().to_string());
        home.ok("for name in host user; do ssh-keygen -q -t ed25519 -N '' -f $name; done");
        let others = "locked:*:0:0::/:/usr/sbin/nologin\nsshd:*:65534:65534::/:/bin/false";
        home.write("passwd", &format!("root:*:0:0::{dir}:/bin/sh\n{others}\n"));
        let config = format!(
            "HostKey {dir}/host\nAuthorizedKeysFile {dir}/user.pub\nStrictModes no\n\
             SetEnv PATH={}:/usr/bin:/bin GANTRY_HOST=unix://{socket}\n",
            bin.display()
        );
        home.write("sshd_config", &config);
        // sshd needs an account of its own and an empty directory, which only it gets to see.
        let serve = format!(
            "#!/bin/sh -e\necho >>{dir}/logins\nmount --bind {dir}/passwd /etc/passwd\nmount -t tmpfs tmpfs /var\n\
             mkdir -m 755 /var/empty\nexec {} -i -f {dir}/sshd_config\n",
            sshd.display()
        );
        home.write("serve", &serve);
        let options = format!(
            "-F /dev/null -i {dir}/user -o UserKnownHostsFile={dir}/known -o StrictHostKeyChecking=no"
        );
        let proxy =
            format!("-o LogLevel=error -o BatchMode=yes -o 'ProxyCommand unshare --mount {dir}/serve'");
        home.write("ssh", &format!("#!/bin/sh\nexec /usr/bin/ssh {options} {proxy} \"$@\"\n"));
        // The name selects the shared connection, so it must differ from those of other tests.
        Self { home, server: format!("server{}", std::process::id()) }
    }

    /// Runs `check` until it prints `expected`, while a command runs in the background.
    fn during(&self, command: &str, check: &str, expected: &str) {
        struct Background<'h>(&'h Home);
        impl Drop for Background<'_> {
            fn drop(&mut self) {
                self.0.try_run("kill $(cat pid)");
            }
        }
        self.home.ok(&format!("{command} >output 2>&1 & echo $! >pid"));
        let _background = Background(&self.home);
        wait::until(check, WAIT_TIMEOUT, || {
            let output = self.home.try_run(check);
            wait::that(output.out.contains(expected), output.out + &output.err + &self.home.ok("cat output"))
        });
    }
}

impl Drop for Laptop {
    fn drop(&mut self) {
        self.home.try_run(&format!("ssh -o ControlPath=/tmp/gantry-ssh-0/%C -O exit root@{}", self.server));
    }
}

fn over_ssh(nodes: &Nodes) {
    let laptop = Laptop::new(nodes);
    let Laptop { home, server } = &laptop;
    for (user, cause) in [("unknown", "no response"), ("locked", "shell prints nothing")] {
        let refusal = home.try_run(&format!("gantry connect {user}@{server}"));
        assert!(refusal.code == 1 && refusal.err.contains(cause), "{}", refusal.err);
    }
    assert_eq!(home.ok("rm logins; gantry context ls -q"), "default");
    assert!(home.ok(&format!("gantry connect root@{server}")).ends_with(" as root"));
    assert_eq!(
        home.ok("gantry context show; docker context show; stock context show"),
        format!("{server}\ndefault\ndefault")
    );

    home.ok("mkdir -p shop/www; echo one >shop/www/index.html");
    home.write("shop/Dockerfile", &format!("FROM {}\nCOPY www /www\n", image(nodes)));
    let file = format!(
        "services:\n  web:\n    build: .\n    command: busybox httpd -f -p 80 -h /www\n    stop_signal: SIGKILL\n    \
         deploy: {{placement: {{constraints: [node.hostname == {}]}}}}\n    \
         develop: {{watch: [{{path: www, target: /www, action: sync}}]}}\n",
        nodes.hostname(2)
    );
    home.write("shop/compose.yaml", &file);
    home.ok("cd shop; gantry up");
    assert!(
        home.ok("cd shop; script -qec 'gantry compose exec web busybox tty' /dev/null").contains("/dev/pts/")
    );
    assert_eq!(home.ok("cd shop; gantry compose cp web:/www ../copy; cat ../copy/index.html"), "one");
    let get = "curl -s --compressed $(grep -o '\\(localhost\\|127.0.0.1\\):[0-9]*' output | head -1)";
    laptop.during("gantry port-forward shop_web 0:80", get, "one");
    laptop.during("gantry dashboard --no-browser --port 0", get, "<!doctype html>");
    let edit = "cd shop; echo two >www/index.html; gantry compose exec -T web cat /www/index.html";
    laptop.during("gantry compose -f shop/compose.yaml watch --no-up", edit, "two");
    assert_eq!(home.ok("wc -l <logins"), "1");
    let exec = "gantry compose -f shop/compose.yaml exec -T web sh -c";
    assert_eq!(home.try_run(&format!("{exec} 'exec >&- 2>&-; sleep 1; exit 3'")).code, 3);
    let cut = format!("ssh -o ControlPath=/tmp/gantry-ssh-0/%C -O exit root@{server}");
    let lost = home
        .try_run(&format!("({exec} 'echo begun; sleep 60' || echo status $? >&2) | (read line; {cut}; cat)"));
    assert!(lost.err.contains("the SSH connection was lost") && lost.err.contains("status 1"), "{lost:?}");

    let run = format!("gantry run --rm -v /etc/hostname:/name -v ./shop/www:/www {} true", image(nodes));
    home.write(
        "compose.yaml",
        "name: bound\nservices: {web: {image: 'sample:1', volumes: ['./shop/www:/www']}}",
    );
    let service = format!(
        "gantry service create -d --replicas 0 --mount type=bind,src=$PWD/missing,dst=/www {}",
        image(nodes)
    );
    for command in [&run, &service, "gantry up --dry-run"] {
        let warnings = home.try_run(command).err;
        assert_eq!(warnings.matches("is not copied to the server").count(), 1, "{warnings}");
    }
    assert_eq!(home.ok("gantry connect --off; gantry context show"), "default");
}

fn without_server(_: &()) {
    let client = std::env::var_os("GANTRY_CLIENT").expect("GANTRY_CLIENT is set by cargo xtask test --full");
    for command in ["daemon", "playground", "registry", "cri"] {
        let output = wait::output(Command::new(&client).arg(command)).expect("run the client");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("needs a Linux server"), "{error}");
    }
}

/// Nothing here can run it.
fn for_macos(_: &()) {
    let path = std::env::var_os("GANTRY_MACOS_CLIENT").expect("GANTRY_MACOS_CLIENT is set by cargo xtask");
    let executable = std::fs::read(path).expect("read the client");
    // The magic number of 64-bit Mach-O, and the CPU type arm64.
    assert_eq!(executable[..8], [0xcf, 0xfa, 0xed, 0xfe, 0x0c, 0, 0, 1]);
}
