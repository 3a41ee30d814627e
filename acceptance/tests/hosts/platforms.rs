//! Images for several architectures.

use super::await_output;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case};

pub const CASES: &[Case<()>] = &[case("up records the platforms of an image", recorded_platforms)];

fn recorded_platforms(_: &()) {
    let nodes = Nodes::up(2);
    let (gantry, context) = (nodes.cli(1), nodes.path("context"));
    std::fs::create_dir(&context).unwrap();
    std::fs::write(context.join("Dockerfile"), "FROM scratch\nCOPY Dockerfile /\nCMD [\"/none\"]").unwrap();
    let (pushed, directory) = (format!("{}/app", nodes.registry()), context.display());
    gantry.ok(&format!("build -t local --platform linux/s390x {directory}"));
    gantry
        .ok(&format!("build -t {pushed} --platform linux/amd64,linux/arm64,linux/s390x --push {directory}"));
    gantry.ok(&format!("rmi {pushed}"));
    let compose = format!("services: {{built: {{image: local}}, pulled: {{image: '{pushed}'}}}}");
    std::fs::write(context.join("compose.yaml"), compose).unwrap();
    let mut up = gantry.spawn(&format!("up -d -p app -f {directory}/compose.yaml"));
    let format = "[{{range.Spec.TaskTemplate.Placement.Platforms}}{{.Architecture}},{{end}}]";
    await_output(&nodes, 1, &format!("service inspect -f {format} app_pulled"), "[amd64,arm64,s390x,]");
    await_output(&nodes, 1, "service ps --no-trunc app_built", "unsupported platform on 2 nodes");
    up.kill().unwrap();
    up.wait().unwrap();
}
