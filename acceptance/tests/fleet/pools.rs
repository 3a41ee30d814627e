//! Node pools with the providers for the playground and for EC2.

use super::await_lines;
use acceptance::cluster::{WAIT_TIMEOUT, image, running, with_image};
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, wait};
use gantry_cli::playground::Playground;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command};

pub const CASES: &[Case<()>] = &[
    case("a pool grows when another is sold out, and keeps the node with data", grow_and_shrink),
    full("a pool survives its leader, and replaces a dead machine", lost_leader),
    full("the EC2 provider creates and deletes instances in moto", ec2).requires(fixtures::micromamba),
];

const MACHINES: &str = "node pool ps --format {{.Name}},{{.Phase}}";

/// Returns the playground with the nodes that pools have added.
fn playground(nodes: &Nodes) -> Playground {
    Playground::open(&nodes.playground().name).expect("the playground")
}

fn grow_and_shrink((): &()) {
    let nodes = with_image(Nodes::up(2));
    let (cli, image) = (nodes.cli(1), image(&nodes));
    assert!(
        cli.fails("node pool create bad --provider nothing --max 1").err.contains("nothing was not found")
    );
    let flags = "--provider playground --max 2 --label tier=web --idle-timeout 3s";
    cli.ok(&format!("node pool create spot {flags} --priority 1 --opt capacity=0"));
    cli.ok(&format!("node pool create web {flags}"));
    let create = "service create -d --constraint node.labels.tier==web";
    cli.ok(&format!("{create} --name web --replicas 3 --replicas-max-per-node 1 {image}"));
    await_lines(&nodes, 1, MACHINES, &["web-1,Running", "web-2,Running"]);
    await_lines(&nodes, 1, "service ls --format {{.Replicas}}", &["2/3 (max 1 per node)"]);
    assert!(cli.ok("node pool ls").contains("no capacity"));

    cli.ok(&format!(
        "{create} --name db --constraint node.hostname==web-2 --mount source=data,target=/data {image}"
    ));
    running(&nodes, 1, "db", 1);
    cli.ok("service scale -d web=0 db=0");
    await_lines(
        &nodes,
        1,
        "node pool ps --format {{.Name}}:{{.Status}}",
        &["web-2:it is idle, but it holds volume data"],
    );
    await_lines(&nodes, 1, "node ls --format {{.Hostname}}", &["node1", "node2", "web-2"]);
}

fn lost_leader((): &()) {
    let setup = Setup::new(3);
    let (dir, gate) = (setup.path("providers"), setup.path("created"));
    std::fs::create_dir(&dir).expect("mkdir");
    // The leader dies after the machine exists, but before it learns that.
    let script = format!(
        "#!/bin/sh\n{} playground provider \"$@\" || exit\n[ $1 != create ] || [ -e {1} ] || {{ touch {1}; sleep 60; }}",
        acceptance::nodes::gantry().display(),
        gate.display()
    );
    write_executable(&dir.join("slow"), &script);
    let nodes = setup.flags(&[&format!("--provider-dir={}", dir.display())]).up();
    nodes.cli(1).ok("node pool create web --provider slow --min 1 --max 1 --unhealthy-timeout 2s");
    wait::until("the machine exists", WAIT_TIMEOUT, || wait::that(gate.exists(), "not yet"));
    nodes.playground().kill_node(1).expect("kill");
    await_lines(&nodes, 2, MACHINES, &["web-1,Running"]);
    assert_eq!(playground(&nodes).nodes.len(), 4);

    playground(&nodes).kill_node(4).expect("kill");
    await_lines(&nodes, 2, MACHINES, &["web-2,Running"]);
    nodes.cli(2).ok("node pool rm web");
    await_lines(&nodes, 2, "node pool ls -q", &[]);
    await_lines(&nodes, 2, "node ls --format {{.Hostname}}", &["node1", "node2", "node3"]);
    assert!(playground(&nodes).nodes[3..].iter().all(|node| !node.data.exists()));
}

fn write_executable(path: &Path, script: &str) {
    std::fs::write(path, script).expect("write");
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).expect("chmod");
}

struct Moto(Child);

impl Drop for Moto {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// moto's instances do not boot, so the test runs the commands of the user data on a playground node.
fn ec2((): &()) {
    let tools = fixtures::conda(&["moto=5.1.22", "awscli=2.36.47"]).join("bin");
    let setup = Setup::new(2);
    let (dir, provider) =
        (setup.path("providers"), Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/providers/ec2"));
    std::fs::create_dir(&dir).expect("mkdir");
    let environment = format!(
        "#!/bin/sh\nexport PATH={}:$PATH AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test",
        tools.display()
    );
    write_executable(&dir.join("ec2"), &format!("{environment}\nexec {} \"$@\"", provider.display()));
    let nodes = setup.flags(&[&format!("--provider-dir={}", dir.display())]).up();
    let (cli, host) = (nodes.cli(1), nodes.outside_address().to_string());
    let mut server = Command::new(tools.join("moto_server"));
    let _moto = Moto(server.args(["--host", &host, "--port", "5555"]).spawn().expect("start moto"));
    write_executable(
        &dir.join("aws"),
        &format!(
            "{environment}\nexec aws --endpoint-url http://{host}:5555 --region us-east-1 --output text ec2 \"$@\""
        ),
    );
    let aws =
        |line: &str| wait::stdout(Command::new(dir.join("aws")).args(line.split(' '))).trim().to_owned();
    wait::until("moto listens", WAIT_TIMEOUT * 2, || {
        std::net::TcpStream::connect((&*host, 5555)).map_err(|it| it.to_string())
    });
    let ami = aws("describe-images --query Images[0].ImageId");
    let bystander = aws(&format!("run-instances --image-id {ami} --query Instances[0].InstanceId"));
    let alive = "describe-instances --filters Name=instance-state-name,Values=running,stopped --query Reservations[].Instances[]";

    cli.ok("node demote node2");
    await_lines(&nodes, 2, "info --format {{.Swarm.ControlAvailable}}", &["false"]);
    nodes.cli(2).ok("swarm leave");
    let create = format!(
        "node pool create web --provider ec2 --min 1 --max 1 -o region=us-east-1 -o endpoint-url=http://{host}:5555"
    );
    assert!(cli.fails(&create).err.contains("set the option image or launch-template"));
    await_lines(&nodes, 1, "node pool ls -q", &[]);
    cli.ok(&format!("{create} -o image={ami} -o instance-type=t3.small --unhealthy-timeout 1s"));
    let instance = |name: &str| {
        wait::until(name, WAIT_TIMEOUT * 4, || {
            let id = aws(&format!("{alive}|[?Tags[?Value=='{name}']&&InstanceType=='t3.small'].InstanceId"));
            wait::that(!id.is_empty(), cli.ok("node pool ls")).map(|()| id)
        })
    };
    let first = instance("web-1");
    let user_data = aws(&format!(
        "describe-instance-attribute --instance-id {first} --attribute userData --query UserData.Value"
    ));
    let gantry =
        format!("{} -H unix://{}", acceptance::nodes::gantry().display(), nodes.docker(2).socket().display());
    nodes.sh(2, &format!("echo {user_data} | base64 -d | sed -n '/^for attempt/,$p' | sed 's,gantry swarm,{gantry} swarm,' | sh"));
    let states = ["node1,Ready,Active", "node2,Down,Active", "node2,Ready,Pause"];
    await_lines(&nodes, 1, "node ls --format {{.Hostname}},{{.Status}},{{.Availability}}", &states);

    // The node has another hostname, so the machine never counts as joined.
    cli.ok("node pool update web --join-timeout 1s");
    await_lines(
        &nodes,
        1,
        "node pool ls --format {{.Running}}:{{.Status}}",
        &["0/0:web-1: it did not join the cluster in time"],
    );
    assert_eq!(aws(&format!("{alive}.InstanceId")), bystander);
}
