//! The HTTP API reference, from the OpenAPI document that the daemon serves.

use crate::{code, markdown, table};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const INTRO: &str = "# HTTP API reference

These are Gantry's additions to the [Docker Engine API](docker-compatibility.md). The daemon serves the same description
as OpenAPI 3.1 at `/gantry/openapi.json`. For authentication and errors, see [Use the HTTP API](../guides/http-api.md).
";

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Converts a docstring to Markdown, dropping the brackets of rustdoc links.
fn prose(value: &Value) -> String {
    markdown(&text(value).replace("[`", "`").replace("`]", "`"))
}

fn paragraph(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("\n{text}\n") }
}

/// Renders parts of the document, and records the schemas that they link to.
#[derive(Default)]
struct Renderer {
    linked: BTreeSet<String>,
}

impl Renderer {
    fn type_name(&mut self, schema: &Value) -> String {
        if let Some((_, name)) = text(&schema["$ref"]).rsplit_once('/') {
            self.linked.insert(name.to_owned());
            return format!("[{name}](#{}-schema)", name.to_lowercase());
        }
        let mut names: Vec<String> = items(&schema["enum"]).chain(schema.get("const")).map(code).collect();
        names.extend(items(&schema["anyOf"]).chain(items(&schema["oneOf"])).map(|it| self.type_name(it)));
        if names.is_empty() {
            let kinds = items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
            names.extend(kinds.map(|kind| match kind {
                "array" => format!("array of {}", self.type_name(&schema["items"])),
                "object" if schema["properties"].is_object() => {
                    let fields = fields(&schema["properties"])
                        .map(|(name, it)| format!("`{name}`: {}", self.type_name(it)));
                    format!("{{ {} }}", fields.collect::<Vec<_>>().join(", "))
                }
                "object" => format!("map of {}", self.type_name(&schema["additionalProperties"])),
                other => other.to_owned(),
            }));
        }
        if names.is_empty() { "any".to_owned() } else { names.join(" or ") }
    }

    fn body(&mut self, body: &Value) -> String {
        let types = fields(&body["content"]).map(|(media_type, content)| match content.get("schema") {
            Some(schema) => format!("{} (`{media_type}`)", self.type_name(schema)),
            None => code(media_type),
        });
        types.reduce(|all, next| format!("{all} or {next}")).unwrap_or_else(|| "no body".to_owned())
    }

    fn operation(&mut self, operation: &Value) -> String {
        let mut section = paragraph(
            format!("{}. {}", prose(&operation["summary"]), prose(&operation["description"])).trim_end(),
        );
        let parameters = items(&operation["parameters"]).map(|it| {
            let place =
                format!("{}{}", text(&it["in"]), if it["required"] == true { ", required" } else { "" });
            [code(text(&it["name"])), place, self.type_name(&it["schema"]), prose(&it["description"])]
        });
        section += &table(["Parameter", "In", "Type", "Description"], parameters);
        section += "\n";
        if let Some(body) = operation.get("requestBody") {
            section += &format!("- Request: {}\n", self.body(body));
        }
        for (status, response) in
            fields(&operation["responses"]).filter(|(status, _)| status.starts_with(['1', '2']))
        {
            section += &format!("- Response {status}: {}\n", self.body(response));
        }
        section
    }

    fn schema(&mut self, schema: &Value) -> String {
        let properties = fields(&schema["properties"]).map(|(name, it)| {
            let required = if items(&schema["required"]).any(|it| it == name) { " (required)" } else { "" };
            [code(name) + required, self.type_name(it), prose(&it["description"])]
        });
        let mut details = table(["Field", "Type", "Description"], properties);
        let variants = items(&schema["oneOf"]).map(|it| [self.type_name(it), prose(&it["description"])]);
        details += &table(["Variant", "Description"], variants);
        if details.is_empty() {
            details = format!("\nType: {}\n", self.type_name(schema));
        }
        paragraph(&prose(&schema["description"])) + &details
    }
}

pub fn page() -> String {
    let (document, mut renderer) = (gantry_api_server::openapi(), Renderer::default());
    let mut sections = BTreeMap::<&str, String>::new();
    for (path, item) in fields(&document["paths"]) {
        for (method, operation) in fields(item).filter(|(_, it)| it["tags"][0] != "internal") {
            *sections.entry(text(&operation["tags"][0])).or_default() +=
                &format!("\n### `{} {path}`\n{}", method.to_uppercase(), renderer.operation(operation));
        }
    }
    let mut schemas = BTreeMap::new();
    while let Some(name) = renderer.linked.pop_first() {
        schemas
            .entry(name)
            .or_insert_with_key(|name| renderer.schema(&document["components"]["schemas"][name]));
    }
    let mut page = INTRO.to_owned();
    page.extend(sections.iter().map(|(tag, text)| format!("\n## Endpoints: {tag}\n{text}")));
    page += "\n## Schemas\n";
    page.extend(schemas.iter().map(|(name, text)| format!("\n### {name} schema\n{text}")));
    page
}
