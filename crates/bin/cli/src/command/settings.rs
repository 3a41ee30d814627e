//! What the commands for quotas, QoS classes and maintenance windows share: all are settings under a name.

use crate::json::JsonPath;
use crate::table::ListOptions;
use clap::Args;
use gantry_endpoints::resources::NamedSettings;
use gantry_resources::Settings;
use serde::Serialize;
use serde_json::{Value, json};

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

/// Applies flags to settings. A repeated flag makes a list, and an empty value removes a setting.
pub fn merged(name: &str, mut settings: Settings, flags: &impl Serialize) -> NamedSettings {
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
        settings.insert(key.to_owned(), text);
    }
    settings.retain(|_, value| !value.is_empty());
    NamedSettings { name: name.to_owned(), settings: Some(settings) }
}
