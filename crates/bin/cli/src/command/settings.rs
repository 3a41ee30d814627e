//! What `gantry quota` and `gantry maintenance` share: both are settings under a name.

use crate::client::{Call, segment};
use crate::command::compose::project::ensure_cluster;
use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{self, ListOptions};
use clap::Args;
use http::Method;
use serde::Serialize;
use serde_json::{Map, Value, json};

/// The arguments of a list.
#[derive(Debug, Args)]
pub struct Listing {
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Only display names
    #[arg(short, long)]
    quiet: bool,
}

impl Listing {
    /// How the list is printed.
    pub fn shape(&self) -> ListOptions<'_> {
        ListOptions { format: self.format.as_deref(), quiet: self.quiet }
    }
}

/// The path below which the API has one kind of settings.
#[derive(Debug, Clone, Copy)]
pub struct Collection(pub &'static str);

impl Collection {
    /// The path of the settings with this name.
    pub fn path(self, name: &str) -> String {
        format!("{}/{}", self.0, segment(name))
    }

    /// Creates settings from flags, and returns what the managers make of them.
    pub async fn create(self, name: &str, flags: &impl Serialize, context: &Context) -> Result<Value> {
        ensure_cluster(context).await?;
        let body = json!({"Name": name, "Settings": merged(&Value::Null, flags)});
        context.client.execute(Call::post(self.0).json(&body)).await?;
        table::line(name);
        context.client.get(self.path(name)).await
    }

    /// The same for settings that exist.
    pub async fn update(self, name: &str, flags: &impl Serialize, context: &Context) -> Result<Value> {
        let old: Value = context.client.get(self.path(name)).await?;
        let body = json!({"Settings": merged(old.at("Settings"), flags)});
        context.client.execute(Call::new(Method::PUT, self.path(name)).json(&body)).await?;
        table::line(name);
        context.client.get(self.path(name)).await
    }

    /// Removes settings.
    pub async fn remove(self, names: &[String], context: &Context) -> Result<()> {
        each(names, async |name| {
            context.client.execute(Call::delete(self.path(name))).await.map(|()| Some(name.to_owned()))
        })
        .await
    }
}

/// Settings with the given flags above them. A repeated flag makes a list, and an empty value takes a setting back.
fn merged(old: &Value, flags: &impl Serialize) -> Map<String, Value> {
    let mut settings = old.as_object().cloned().unwrap_or_default();
    for (key, value) in json!(flags).pairs("") {
        let text = match value {
            Value::String(text) => text.clone(),
            // Cron expressions have commas of their own.
            Value::Array(all) if !all.is_empty() => all
                .iter()
                .filter_map(Value::as_str)
                .collect::<Vec<_>>()
                .join(if key == "schedule" { ";" } else { "," }),
            _ => continue,
        };
        settings.insert(key.to_owned(), text.into());
    }
    settings.retain(|_, value| value != "");
    settings
}
