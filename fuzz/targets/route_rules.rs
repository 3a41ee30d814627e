//! Fuzzes route rules, and the labels that contain them. Each line of the input is a `KEY=VALUE` label.
#![no_main]

use gantry_model::http_ingress::HttpIngressService;
use gantry_router::labels::{self, NamedMiddlewares};
use gantry_router::rule::{MatchInput, Rule};

fn check(rule: &Rule) {
    let request = MatchInput {
        host: "a.test",
        path: "/api/é",
        query: Some("a=b&c"),
        method: &http::Method::GET,
        headers: &http::HeaderMap::new(),
        client: [10, 0, 0, 1].into(),
    };
    // The routing table is indexed by `hosts`, so it would miss a rule that matches any other host.
    assert!(!rule.takes(&request) || rule.hosts().is_none_or(|hosts| hosts.contains(&request.host)));
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let text = String::from_utf8_lossy(data);
    if let Ok(rule) = Rule::parse(&text) {
        check(&rule);
    }
    let labels = text.lines().filter_map(|line| line.split_once('=')).map(|(k, v)| (k.into(), v.into()));
    let service = HttpIngressService { name: "web".into(), labels: labels.collect(), ..Default::default() };
    for route in labels::read(&service, &NamedMiddlewares::from_services([&service].into_iter())).routes {
        check(&route.rule);
    }
});
