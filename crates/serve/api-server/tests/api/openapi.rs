//! The OpenAPI document, and the dashboard's types that are generated from it.

mod typescript;

use crate::harness::TestDaemon;
use gantry_api_server::openapi;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// Returns the path, the method and the description of each operation.
fn operations(document: &Value) -> impl Iterator<Item = (&str, &str, &Value)> {
    fields(&document["paths"])
        .flat_map(|(path, item)| fields(item).map(move |(method, it)| (path, method, it)))
}

fn fields(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the targets of all references in a value.
fn references(value: &Value) -> Vec<&str> {
    let inner = fields(value).map(|(_, field)| field).chain(items(value));
    inner.flat_map(references).chain(value["$ref"].as_str()).collect()
}

#[test]
fn the_daemon_serves_the_document() {
    let response = TestDaemon::start("openapi").call("GET", "/gantry/openapi.json", "");
    assert_eq!(response.status, 200);
    assert_eq!(serde_json::from_str::<Value>(&response.body).unwrap(), openapi());
}

#[test]
fn references_resolve_and_names_are_unique() {
    let document = openapi();
    for reference in references(&document) {
        assert!(document.pointer(&reference[1..]).is_some(), "{reference} does not exist");
    }
    // schemars appends a number to the second of two types with the same name.
    let names = fields(&document["components"]["schemas"]).map(|(name, _)| name.trim_end_matches("Input"));
    let numbered: Vec<_> = names.filter(|name| name.ends_with(|last: char| last.is_ascii_digit())).collect();
    assert!(numbered.is_empty(), "name these with #[schemars(rename = …)]: {numbered:?}");

    let mut ids = BTreeSet::new();
    for (path, _, operation) in operations(&document) {
        assert!(ids.insert(operation["operationId"].as_str()), "{path} repeats an operation id");
        let declared =
            items(&operation["parameters"]).filter(|it| it["in"] == "path" && it["required"] == true);
        assert_eq!(declared.count(), path.matches('{').count(), "the parameters of {path}");
    }
}

#[test]
fn each_registered_kind_is_described() {
    let document = openapi();
    for kind in gantry_planner::kinds::KINDS {
        let item = &document["paths"][format!("/gantry/resources/{}/{{name}}", kind.name)];
        let methods: Vec<_> = fields(item).map(|(method, _)| method).collect();
        assert_eq!(methods, ["delete", "get", "put"][..if kind.is_managed { 2 } else { 3 }]);
        let schema = document.pointer(&references(&item["get"]["responses"]["200"])[0][1..]).unwrap();
        assert_eq!(schema["properties"]["Kind"]["const"], kind.name);
    }
}

#[test]
fn the_dashboards_types_are_current() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dashboard/web/src/schema.ts");
    let generated = typescript::module(&openapi());
    if std::env::var_os("GANTRY_UPDATE_GENERATED").is_some() {
        std::fs::write(&file, &generated).unwrap();
    }
    let is_current = std::fs::read_to_string(&file).unwrap() == generated;
    assert!(is_current, "{} is outdated: run this test with GANTRY_UPDATE_GENERATED=1", file.display());
}
