//! Applications on a cluster of three nodes.

use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("an_image_that_was_built_on_one_node_runs_on_all", an_image_that_was_built_on_one_node_runs_on_all),
    full("commands_reach_every_node_through_a_manager", commands_reach_every_node_through_a_manager),
    full("a_folder_that_other_nodes_lack_is_refused_before", a_dir_that_other_nodes_lack_is_refused_before),
];

/// Larger than any intermediate buffer.
const LARGE_OUTPUT_BYTES: usize = 5_000_000;

/// Writes a Compose file, and returns its path.
fn file(nodes: &Nodes, text: &str) -> String {
    let path = nodes.path("everywhere.yaml");
    std::fs::write(&path, text).unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
    path.display().to_string()
}

fn an_image_that_was_built_on_one_node_runs_on_all(nodes: &Nodes) {
    let text = "name: everywhere
services:
  web:
    build: {dockerfile_inline: \"FROM sample:1\\nRUN echo built > /built\\nSTOPSIGNAL SIGKILL\\n\"}
    deploy: {mode: global}
    ports: ['8077:80']
";
    let file = file(nodes, text);
    nodes.cli(1).ok(&format!("up -q -f {file}"));
    for number in 1..=3 {
        let container = nodes.docker(number).ok("ps -q --filter label=com.docker.compose.project=everywhere");
        assert_eq!(nodes.docker(number).ok(&format!("exec {container} cat /built")), "built");
        assert!(!nodes.from_outside(&format!("http://NODE{number}:8077/")).is_empty());
    }
    nodes.cli(2).ok("down -q -p everywhere");
}

fn a_dir_that_other_nodes_lack_is_refused_before(nodes: &Nodes) {
    let text = "services: {web: {image: sample:1, volumes: ['./conf:/conf'], deploy: {mode: global}}}";
    let file = file(nodes, text);
    let refusal = nodes.cli(1).fails(&format!("up -f {file}")).err;
    assert!(refusal.contains("services.web.volumes[0]") && refusal.contains("node.hostname"), "{refusal}");
}

fn commands_reach_every_node_through_a_manager(nodes: &Nodes) {
    let text = "name: reach
services:
  web:
    image: sample:1
    deploy: {mode: global}
    volumes: ['data:/data']
volumes: {data: {}}
";
    let file = file(nodes, text);
    let cli = nodes.cli(2);
    nodes.cli(1).ok(&format!("up -q -f {file}"));
    let mut containers = Vec::new();
    for number in 1..=3 {
        let there = format!("--node {}", nodes.hostname(number));
        let container = cli.ok(&format!("{there} ps -q --filter label=com.docker.compose.project=reach"));
        // Large input, large output and the exit code are all forwarded.
        for _ in 0..5 {
            // The last chunk must arrive even though the process has exited.
            let copied =
                cli.with_input(&format!("{there} exec -i {container} cat"), &[b'x'; LARGE_OUTPUT_BYTES]);
            assert_eq!((copied.code, copied.out.len()), (0, LARGE_OUTPUT_BYTES), "{}", copied.err);
        }
        assert_eq!(
            cli.ok(&format!("{there} exec {container} head -c {LARGE_OUTPUT_BYTES} /dev/zero")).len(),
            LARGE_OUTPUT_BYTES
        );
        let failed =
            cli.try_run(["--node", &nodes.hostname(number), "exec", &container, "sh", "-c", "exit 7"]);
        assert_eq!(failed.code, 7, "{}", failed.err);
        assert!(cli.ok(&format!("{there} volume ls -q")).contains("reach_data"));
        containers.push(container);
    }
    // A container's hostname is its short ID.
    let hostname = |number: usize| cli.ok(&format!("compose -p reach exec -T --index {number} web hostname"));
    let mut seen: Vec<String> = (1..=3).map(hostname).collect();
    seen.sort();
    containers.sort();
    assert_eq!(seen, containers);
    let unknown = cli.fails("--node nobody ps").err;
    assert!(unknown.contains("nobody"), "{unknown}");
    cli.ok("down -q -v -p reach");
    for number in 1..=3 {
        assert!(!nodes.docker(number).ok("volume ls -q").contains("reach_data"), "node {number}");
    }
}
