//! `gantry inspect` and the `inspect` subcommand of each object type.

use crate::client::Call;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use crate::template::Template;
use clap::{Args, ValueEnum};
use gantry_endpoints::docker::{
    GetInfo, InspectConfig, InspectContainer, InspectImage, InspectNetwork, InspectNode, InspectPlugin,
    InspectSecret, InspectService, InspectTask, InspectVolume, ListNodes,
};

use gantry_endpoints::jobs::InspectJob;

use gantry_model::node::Node;
use serde::Serialize;
use serde_json::Value;

/// Arguments of `gantry inspect`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Format output: 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Display total file sizes if the type is container
    #[arg(short, long)]
    size: bool,
    /// Only inspect objects of the given type
    #[arg(long)]
    r#type: Option<String>,
    /// Object names or IDs
    #[arg(required = true, value_name = "NAME|ID")]
    names: Vec<String>,
}

/// Arguments of `gantry KIND inspect`.
#[derive(Debug, Args)]
pub struct KindArgs {
    /// Format output: 'json' or a Go template
    #[arg(short, long)]
    pub format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long)]
    pub pretty: bool,
    /// Display total file sizes (containers) or verbose output (networks)
    #[arg(short, long, visible_alias = "verbose", visible_short_alias = 'v')]
    pub size: bool,
    /// Object names or IDs
    #[arg(required = true, value_name = "NAME|ID")]
    pub names: Vec<String>,
}

/// Arguments of the `inspect` commands of Gantry's own objects.
#[derive(Debug, Args)]
pub struct Inspect {
    /// Format output: 'json' or a Go template
    #[arg(short, long)]
    pub format: Option<String>,
    /// Names of the objects to inspect
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
}

impl Inspect {
    /// Prints the responses to the requests that `request` makes of the names.
    pub async fn run<E: Into<Call>>(self, request: impl Fn(String) -> E, context: &Context) -> Result<()> {
        print_each(self, async |name| context.client.parse(request(name).into()).await).await
    }
}

/// Docker's types of objects and jobs, in the order in which `inspect` searches them for a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    Container,
    Image,
    Network,
    Volume,
    Service,
    Task,
    Node,
    Plugin,
    Secret,
    Config,
    Job,
}

/// Returns the request for an object. `details` adds the size of a container and the services of a network.
pub fn request(kind: Kind, name: &str, details: bool) -> Call {
    let (id, name) = (name.to_owned(), name.to_owned());
    match kind {
        Kind::Container => InspectContainer { id, size: details }.into(),
        Kind::Image => InspectImage { name, indexes: false }.into(),
        Kind::Network => InspectNetwork { id, verbose: details }.into(),
        Kind::Volume => InspectVolume { name }.into(),
        Kind::Plugin => InspectPlugin { name }.into(),
        Kind::Node => InspectNode { id }.into(),
        Kind::Service => InspectService { id }.into(),
        Kind::Job => InspectJob { id }.into(),

        Kind::Task => InspectTask { id }.into(),
        Kind::Secret => InspectSecret { id }.into(),
        Kind::Config => InspectConfig { id }.into(),
    }
}

/// Returns an object as the daemon has sent it.
async fn object(kind: Kind, name: &str, details: bool, context: &Context) -> Result<Value> {
    let name = if kind == Kind::Node { &node_reference(name, context).await? } else { name };
    let object = context.client.parse(request(kind, name, details)).await?;
    Ok(if kind == Kind::Image { with_empty_fields(object) } else { object })
}

/// Replaces `self` with the ID of the daemon's node, if it has one.
pub async fn node_reference(name: &str, context: &Context) -> Result<String> {
    let id =
        if name == "self" { context.client.call(GetInfo {}).await?.swarm.node_id } else { String::new() };
    Ok(if id.is_empty() { name.to_owned() } else { id })
}

/// Returns the node with a name or ID, or `self`.
pub async fn node(name: &str, context: &Context) -> Result<Node> {
    context.client.call(InspectNode { id: node_reference(name, context).await? }).await
}

/// Returns the hostnames of all nodes.
pub async fn hostnames(context: &Context) -> Result<Vec<String>> {
    let nodes = context.client.call(ListNodes::default()).await?;
    Ok(nodes.into_iter().map(|node| node.description.hostname).collect())
}

/// Adds the empty image fields that API 1.52 omits, so that templates such as `{{.Config.User}}` still work.
fn with_empty_fields(mut image: Value) -> Value {
    for (path, keys, empty) in [
        ("", "Parent Comment DockerVersion Author", Value::from("")),
        ("/Config", "User WorkingDir", Value::from("")),
        ("/Config", "Cmd Entrypoint Env Labels OnBuild Volumes", Value::Null),
    ] {
        let Some(Value::Object(fields)) = image.pointer_mut(path) else { continue };
        for key in keys.split(' ') {
            fields.entry(key).or_insert_with(|| empty.clone());
        }
    }
    image
}

/// Inspects objects of any type.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let invalid = |name| Error::invalid(format!("{name:?} is not a valid value for --type"));
    let kinds = match &arguments.r#type {
        None => Kind::value_variants(),
        Some(name) => &[Kind::from_str(name, false).map_err(|_| invalid(name))?],
    };
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for name in &arguments.names {
        match first_of(kinds, name, arguments.size, context).await? {
            Some(value) => found.push(value),
            None => {
                let kind = arguments.r#type.as_deref().unwrap_or("object");
                missing.push(format!("Error: No such {kind}: {name}"));
            }
        }
    }
    print(&found, &missing, arguments.format.as_deref())
}

async fn first_of(kinds: &[Kind], name: &str, size: bool, context: &Context) -> Result<Option<Value>> {
    for kind in kinds {
        match object(*kind, name, size, context).await {
            Ok(value) => return Ok(Some(value)),
            // A node outside a cluster returns 503 for cluster objects, and an ID valid for one type may be
            // malformed for another.
            Err(error) => match error.innermost() {
                Error::Daemon { status: 400 | 404 | 406 | 503, .. } => {}
                _ => return Err(error),
            },
        }
    }
    Ok(None)
}

/// Inspects objects of one type.
pub async fn typed(
    KindArgs { format, size, names, .. }: KindArgs,
    kind: Kind,
    context: &Context,
) -> Result<()> {
    print_each(Inspect { format, names }, async |name| object(kind, &name, size, context).await).await
}

async fn print_each(arguments: Inspect, read: impl AsyncFn(String) -> Result<Value>) -> Result<()> {
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for name in arguments.names {
        match read(name).await {
            Ok(value) => found.push(value),
            Err(error) if matches!(error.innermost(), Error::Daemon { .. }) => missing.push(error.sentence()),
            Err(error) => return Err(error),
        }
    }
    print(&found, &missing, arguments.format.as_deref())
}

/// Prints the objects in `found` to stdout and the error messages in `missing` to stderr. Fails if `missing`
/// is not empty.
pub fn print(found: &[Value], missing: &[String], format: Option<&str>) -> Result<()> {
    // Docker's inspect prints a single array, whereas other commands print one object per line.
    let text =
        if format == Some("json") { format!("{}\n", Value::from(found)) } else { render(found, format)? };
    table::out(&text);
    for text in missing {
        eprintln!("{text}");
    }
    if missing.is_empty() { Ok(()) } else { Err(Error::Several(missing.len())) }
}

/// Renders objects as an indented JSON array (the default), as JSON lines, or with a Go template.
pub fn render(found: &[Value], format: Option<&str>) -> Result<String> {
    match format {
        None | Some("") => Ok(indented(&found) + "\n"),
        Some("json") => Ok(found.iter().map(|value| format!("{value}\n")).collect()),
        Some(format) => {
            let template = Template::parse(&format.replace("\\n", "\n").replace("\\t", "\t"))?;
            let texts: Result<Vec<String>, _> = found.iter().map(|value| template.run(value)).collect();
            Ok(texts?.into_iter().map(|text| text + "\n").collect())
        }
    }
}

/// Serializes JSON with Docker's four-space indentation.
pub fn indented(value: &impl Serialize) -> String {
    let mut text = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    // Serializing a JSON value to memory cannot fail.
    let _ = value.serialize(&mut serde_json::Serializer::with_formatter(&mut text, formatter));
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn objects_are_shown_as_asked() {
        let found = [json!({"Id": "a"}), json!({"Id": "b"})];
        assert_eq!(render(&found, Some("{{.Id}}")).unwrap(), "a\nb\n");
        assert_eq!(render(&found, Some("json")).unwrap(), "{\"Id\":\"a\"}\n{\"Id\":\"b\"}\n");
        assert_eq!(render(&found[..1], None).unwrap(), "[\n    {\n        \"Id\": \"a\"\n    }\n]\n");
        assert_eq!(render(&[], None).unwrap(), "[]\n");
        assert!(render(&found, Some("{{.No}}")).is_err());
    }
}
