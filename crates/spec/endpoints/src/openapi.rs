//! Generates the [OpenAPI 3.1](https://spec.openapis.org/oas/v3.1.0) document.
//!
//! Each type has separate request and response schemas, because a request may omit fields that a response
//! always includes. Request schema names end in `Input`.

use crate::content::{Describe, Json};
use crate::endpoint::Operation;
use gantry_api::error::ErrorBody;
use gantry_resources::{KindSchema, Metadata};
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

endpoints! {
    /// Returns this document.
    GetOpenApi: GET "/gantry/openapi.json" {} -> 200 Json<Value>, requires Nothing;
}

const SCHEMAS: &str = "#/components/schemas/";
/// Temporary reference prefix for request schemas, used until they are given their final names.
const INPUTS: &str = "#/inputs/";
/// Path parameter that is expanded once per resource kind.
const KIND: &str = "kind";

const DESCRIPTION: &str = "The endpoints that Gantry adds to the Docker Engine API. The daemon serves these endpoints and the Docker Engine API on its Unix socket. If TLS is configured, the daemon also serves them over TLS. A client on the Unix socket is identified by its system account. A TLS client is identified by a client certificate or a bearer token.";

/// Builds the OpenAPI document for `operations`.
///
/// Operations with `{kind}` in their path are emitted once per resource kind. `is_public` identifies the
/// paths that need no authentication.
pub fn document(operations: &[&Operation], kinds: &[KindSchema], is_public: fn(&str) -> bool) -> Value {
    let mut schemas = Schemas::new();
    let mut paths = json!({});
    for operation in operations {
        let mut described = schemas.operation(operation);
        if is_public(operation.path) {
            described["security"] = json!([]);
        }
        let method = operation.method.to_lowercase();
        if !operation.has_in_path(KIND) {
            paths[operation.path][&method] = described;
            continue;
        }
        for kind in kinds.iter().filter(|kind| kind.is_writable || operation.body.is_none()) {
            let path = operation.path.replace(&format!("{{{KIND}}}"), kind.name);
            paths[path][&method] = for_kind(described.clone(), operation, kind);
        }
    }
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {"title": "Gantry API", "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION},
        "security": [{}, {"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "responses": {"Error": {
                "description": "The request failed.",
                "content": {"application/json": {"schema": schemas.output.subschema_for::<ErrorBody>()}},
            }},
        },
    });
    document["components"]["schemas"] = schemas.finish(kinds).into();
    rewrite_references(&mut document, &|old| Some(format!("{SCHEMAS}{}Input", old.strip_prefix(INPUTS)?)));
    document
}

struct Schemas {
    input: SchemaGenerator,
    output: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        let settings = |prefix: &'static str| {
            SchemaSettings::draft2020_12()
                .with(|settings| settings.definitions_path = prefix.into())
                .with_transform(RecursiveTransform(simplify))
        };
        Self {
            input: settings(INPUTS).for_deserialize().into_generator(),
            output: settings(SCHEMAS).for_serialize().into_generator(),
        }
    }

    fn operation(&mut self, operation: &Operation) -> Value {
        let docs = operation.docs.trim();
        let (summary, description) = docs.split_once(". ").unwrap_or((docs.trim_end_matches('.'), ""));
        let parameters = operation.parameters.iter().map(|parameter| {
            json!({
                "name": parameter.name,
                "in": if operation.has_in_path(parameter.name) { "path" } else { "query" },
                "required": parameter.is_required,
                "description": parameter.docs.trim(),
                "schema": (parameter.schema)(),
            })
        });
        let error = json!({"$ref": "#/components/responses/Error"});
        let mut described = json!({
            "operationId": operation.id,
            "tags": [operation.module.rsplit("::").next()],
            "summary": summary,
            "parameters": parameters.collect::<Vec<_>>(),
            "responses": {"4XX": error, "5XX": error},
        });
        if !description.is_empty() {
            described["description"] = description.into();
        }
        if let Some(body) = operation.body.or(operation.upload).and_then(|it| content(it, &mut self.input)) {
            described["requestBody"] = json!({"required": true, "content": body});
        }
        let (responses, status) = (&mut described["responses"], operation.status.to_string());
        for status in [status.clone()].into_iter().chain(operation.empty_status.map(|it| it.to_string())) {
            responses[status] = json!({"description": "Success."});
        }
        if let Some(body) = content(operation.response, &mut self.output) {
            responses[status]["content"] = body;
        }
        described
    }

    /// Adds the schemas of the resource kinds and returns all schemas by name.
    fn finish(mut self, kinds: &[KindSchema]) -> Map<String, Value> {
        let mut all = Map::new();
        for kind in kinds {
            // Responses also use the request schema, because a spec is returned as written, apart from
            // redacted fields.
            let spec = (kind.spec)(&mut self.input);
            let resource = |metadata: Schema| {
                let properties = json!({"Kind": {"const": kind.name}, "Metadata": metadata, "Spec": spec});
                json!({"description": kind.description, "type": "object", "properties": properties})
            };
            let mut output = resource(self.output.subschema_for::<Metadata>());
            output["properties"]["Status"] = (kind.status)(&mut self.output).into();
            output["required"] = json!(["Kind", "Metadata", "Spec", "Status"]);
            all.insert(schema_name(kind), output);
            if kind.is_writable {
                let mut input = resource(self.input.subschema_for::<Metadata>());
                input["required"] = json!(["Spec"]);
                all.insert(schema_name(kind) + "Input", input);
            }
        }
        all.extend(self.output.take_definitions(true));
        all.extend(self.input.take_definitions(true).into_iter().map(|(name, it)| (name + "Input", it)));
        name_nested_objects(&mut all);
        all
    }
}

fn content(describe: Describe, generator: &mut SchemaGenerator) -> Option<Value> {
    let (media_type, mut schema) = describe(generator)?;
    // Some generators do not accept the schema `true` here.
    Some(json!({media_type: {"schema": schema.ensure_object()}}))
}

/// Rewrites a derived schema into forms that client generators support.
fn simplify(schema: &mut Schema) {
    // Defaults are mostly empty values, and openapi-typescript treats a field with a default as required.
    schema.remove("default");
    let variants = schema.get("oneOf").and_then(Value::as_array).into_iter().flatten();
    let constants: Option<Vec<(&str, &str)>> = variants
        .map(|it| Some((it["const"].as_str()?, it["description"].as_str().unwrap_or_default())))
        .collect();
    let mut description = schema.get("description").and_then(Value::as_str).unwrap_or_default().to_owned();
    // See findings/openapi-python-client-one-of-const.sh.
    if let Some(constants) = constants.filter(|constants| !constants.is_empty()) {
        description.push('\n');
        description.extend(constants.iter().map(|(value, meaning)| format!("\n- `{value}`: {meaning}")));
        *schema = json_schema!({"type": "string", "enum": constants.iter().map(|(value, _)| value).collect::<Vec<_>>()});
    }
    if !description.is_empty() {
        schema.insert("description".to_owned(), description.replace("`None`", "`null`").into());
    }
}

/// Moves each object schema that is nested in an enum variant into a separate, named schema. Without a name
/// in the document, each client generator would have to invent a type name.
fn name_nested_objects(all: &mut Map<String, Value>) {
    let mut named = Map::new();
    for (name, schema) in all.iter_mut() {
        let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten();
        let fields = variants.filter_map(|variant| variant.get_mut("properties")?.as_object_mut()).flatten();
        for (key, field) in fields.filter(|(_, field)| field.get("properties").is_some()) {
            let name = format!("{name}{}", pascal_case(key));
            let object = std::mem::replace(field, json!({"$ref": format!("{SCHEMAS}{name}")}));
            named.insert(name, object);
        }
    }
    all.extend(named);
}

/// Converts a name such as `maintenance-window` to `MaintenanceWindow`.
fn pascal_case(name: &str) -> String {
    name.split('-').flat_map(|word| word.split_at_checked(1)).map(|(a, b)| a.to_uppercase() + b).collect()
}

fn schema_name(kind: &KindSchema) -> String {
    pascal_case(kind.name) + "Resource"
}

/// Specializes a generic resource operation for one kind.
fn for_kind(mut described: Value, operation: &Operation, kind: &KindSchema) -> Value {
    described["operationId"] = operation.id.replace("Resource", &schema_name(kind)).into();
    if let Value::Array(parameters) = &mut described["parameters"] {
        parameters.retain(|parameter| parameter["name"] != KIND);
    }
    rewrite_references(&mut described, &|old| {
        Some(old.strip_suffix("RawResource")?.to_owned() + &schema_name(kind))
    });
    described
}

fn rewrite_references(value: &mut Value, rewrite: &dyn Fn(&str) -> Option<String>) {
    match value {
        Value::Object(fields) => {
            if let Some(new) = fields.get("$ref").and_then(Value::as_str).and_then(rewrite) {
                fields.insert("$ref".to_owned(), new.into());
            }
            fields.values_mut().for_each(|field| rewrite_references(field, rewrite));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| rewrite_references(item, rewrite)),
        _ => {}
    }
}
