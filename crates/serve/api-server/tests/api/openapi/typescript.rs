//! Translates the `GET` operations of the OpenAPI document to TypeScript.
//!
//! The generators on npm need the JavaScript API of the TypeScript compiler, or Prettier. The dashboard has
//! neither.

use super::{fields, items, operations, references};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write;

const HEADER: &str = "// Generated from /gantry/openapi.json. Do not edit. To update it, run:
// GANTRY_UPDATE_GENERATED=1 cargo xtask test the_dashboards_types_are_current\n";

pub fn module(document: &Value) -> String {
    let (mut paths, mut signatures, mut pending) = (String::new(), String::new(), Vec::new());
    for (path, method, operation) in operations(document) {
        let response = &operation["responses"]["200"]["content"]["application/json"]["schema"];
        if method != "get" || response.is_null() || operation["tags"][0] == "internal" {
            continue;
        }
        let parameter = |it: &Value| field(text(&it["name"]), it["required"] == true, &it["schema"]);
        let parameters: Vec<String> = items(&operation["parameters"]).map(parameter).collect();
        let (id, parameters) = (text(&operation["operationId"]), parameters.join(" "));
        writeln!(paths, "  {id}: {path:?},").unwrap();
        writeln!(
            signatures,
            "  {id}: {{ parameters: {{ {parameters} }}; response: {} }};",
            type_of(response)
        )
        .unwrap();
        pending.extend(references(response));
    }
    let mut types = BTreeMap::new();
    while let Some(reference) = pending.pop() {
        let schema = document.pointer(&reference[1..]).unwrap();
        if types.insert(name(reference), schema).is_none() {
            pending.extend(references(schema));
        }
    }
    let mut module = format!(
        "{HEADER}\nexport const PATHS = {{\n{paths}}};\n\nexport interface Operations {{\n{signatures}}}\n\n"
    );
    for (name, schema) in types {
        writeln!(module, "export type {name} = {};", type_of(schema)).unwrap();
    }
    module
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn name(reference: &str) -> &str {
    reference.rsplit('/').next().unwrap()
}

fn field(name: &str, is_required: bool, schema: &Value) -> String {
    let name = if name.chars().all(char::is_alphanumeric) { name.to_owned() } else { format!("{name:?}") };
    format!("{name}{}: {};", if is_required { "" } else { "?" }, type_of(schema))
}

fn union(alternatives: impl Iterator<Item = String>) -> Option<String> {
    alternatives.reduce(|all, next| format!("{all} | {next}"))
}

fn type_of(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        return name(reference).to_owned();
    }
    if let Some(values) = union(items(&schema["enum"]).chain(schema.get("const")).map(Value::to_string)) {
        return values;
    }
    let types = items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
    let own = union(types.map(|kind| match kind {
        "integer" => "number".to_owned(),
        "array" => format!("Array<{}>", type_of(&schema["items"])),
        "object" => object(schema),
        other => other.to_owned(),
    }));
    match (own, union(items(&schema["anyOf"]).chain(items(&schema["oneOf"])).map(type_of))) {
        (Some(own), Some(variants)) => format!("({own}) & ({variants})"),
        (own, variants) => own.or(variants).unwrap_or_else(|| "unknown".to_owned()),
    }
}

fn object(schema: &Value) -> String {
    if schema["properties"].is_null() {
        return format!("Record<string, {}>", type_of(&schema["additionalProperties"]));
    }
    let is_required = |name: &str| items(&schema["required"]).any(|required| required == name);
    let all: Vec<_> =
        fields(&schema["properties"]).map(|(name, it)| field(name, is_required(name), it)).collect();
    format!("{{ {} }}", all.join(" "))
}
