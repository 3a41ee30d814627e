//! `gantry secret inspect` and `gantry config inspect`

use crate::command::cluster_data::Data;
use crate::command::inspect::{self, Kind, KindArgs};
use crate::context::Context;
use crate::error::Result;
use crate::{table, units};
use gantry_api::swarm::DataObject;

/// Prints secrets or configs as JSON, or in human-readable form with `--pretty`.
pub async fn run(arguments: KindArgs, data: Data, context: &Context) -> Result<()> {
    let kind = match data {
        Data::Secret => Kind::Secret,
        Data::Config => Kind::Config,
    };
    if !arguments.pretty {
        return inspect::typed(arguments, kind, context).await;
    }
    for name in &arguments.names {
        let object = context.client.parse(inspect::request(kind, name, false)).await?;
        table::out(&pretty(&object));
    }
    Ok(())
}

/// Formats an object for `--pretty`. Only configs include their data.
fn pretty(object: &DataObject) -> String {
    let mut out = String::new();
    let mut line = |label: &str, value: &str| out.push_str(&format!("{:<20}{value}\n", format!("{label}:")));
    line("ID", &object.id);
    line("Name", &object.spec.name);
    for (key, value) in &object.spec.labels {
        line("Label", &format!("{key}={value}"));
    }
    if let Some(driver) = &object.spec.driver {
        line("Driver", &driver.name);
    }
    line("Created at", &units::precise_stamp(&object.created_at));
    line("Updated at", &units::precise_stamp(&object.updated_at));
    if let Some(content) = object.spec.content()
        && !content.is_empty()
    {
        out.push_str(&format!("Data:\n{}\n", String::from_utf8_lossy(&content)));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_config_shows_its_content() {
        let text = pretty(
            &serde_json::from_value(
                json!({"ID": "x", "Spec": {"Name": "c", "Labels": {"a": "b"}, "Data": "dm0="},
            "CreatedAt": "2026-11-21T08:47:03.5Z"}),
            )
            .unwrap(),
        );
        assert!(text.contains("Name:               c\n") && text.ends_with("Data:\nvm\n"), "{text}");
        assert!(text.contains("a=b") && text.contains("2026-11-21 08:47:03.5 +0000 UTC"), "{text}");
    }
}
