//! Helpers for quotas, QoS classes and maintenance windows. Each of these objects consists of a name and a
//! map of settings.

use clap::Args;
use gantry_endpoints::resources::NamedSettings;
use gantry_resources::Settings;
use serde::Serialize;
use serde_json::{Value, json};

/// Flags of the `ls` commands of nodes, services, secrets and configs.
#[derive(Debug, Args)]
pub struct FilteredListing {
    /// Filter output based on conditions provided
    #[arg(short, long)]
    pub filter: Vec<String>,
    /// Format output: 'table', 'table TEMPLATE', 'json' or a Go template
    #[arg(long)]
    pub format: Option<String>,
    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
}

/// Flags of the commands that list Docker's objects, whose columns are shortened.
#[derive(Debug, Args)]
pub struct TruncatedListing {
    #[command(flatten)]
    pub common: FilteredListing,
    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
}

/// Applies command-line flags to `settings`. If a flag is given several times, its values are joined into a
/// list. If a flag's value is empty, the corresponding setting is removed.
pub fn merged(name: &str, mut settings: Settings, flags: &impl Serialize) -> NamedSettings {
    for (key, value) in json!(flags).as_object().into_iter().flatten() {
        let text = match value {
            Value::String(text) => text.clone(),
            // Join schedules with semicolons because cron expressions can contain commas.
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
