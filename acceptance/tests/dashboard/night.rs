//! Why did the site return 500 last night?

use super::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::{request, wait};
use std::time::Duration;

/// Covers the detection of a lost node.
const ALERT_TIMEOUT: Duration = Duration::from_secs(120);

pub fn replay(bench: &Fixture) {
    let (nodes, cli) = (&bench.nodes, bench.nodes.cli(1));
    let victim = (2..=3).find(|number| *number != nodes.leader()).expect("a follower");
    let deploy = |script: &str| {
        let file = format!(
            "services: {{web: {{image: 'sample:1', command: [sh, -c, '{script}; exec /sample-server'],
               environment: {{FAIL_IF_EXISTS: /broken}}, x-gantry: {{host: site.test, port: 80}},
               deploy: {{placement: {{constraints: [node.hostname=={}]}}}}}}}}",
            nodes.hostname(victim)
        );
        let answer = cli.with_input("up --quiet --project-name site --file -", file.as_bytes());
        assert_eq!(answer.code, 0, "{}", answer.err);
    };
    let await_event = |text: &str, meanwhile: &dyn Fn()| {
        wait::until(text, ALERT_TIMEOUT, || {
            meanwhile();
            let events = cli.ok("timeline --format {{.Rule}}/{{.Status}}");
            wait::that(events.contains(text), events)
        });
    };
    deploy("touch /broken; echo connecting; echo ERROR the database is gone");
    let address = format!("{}:80", nodes.address(victim));
    let get = || drop(request::get_at(&address, "site.test", ""));
    await_event("HttpErrors/firing", &|| (0..10).for_each(|_| get()));
    wait::until("the chart has the errors", WAIT_TIMEOUT, || {
        get();
        let routes = nodes.cli(victim).list("gantry/history/routes")?;
        let errors = routes.iter().flat_map(|it| it["ServerErrors"].as_array().cloned().unwrap_or_default());
        wait::that(errors.filter(|rate| rate.as_f64() > Some(0.0)).count() > 1, format!("{routes:?}"))
    });
    nodes.kill_daemon(victim);
    await_event("NodeDown/firing", &|| ());
    nodes.start_daemon(victim);
    await_event("NodeDown/resolved", &|| ());
    (1..=5).for_each(|number| deploy(&format!("echo attempt {number}")));
    bench.shows("night");
}
