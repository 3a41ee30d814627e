//! `gantry compose events`: streams an application's container events from all nodes in Docker Compose's
//! format.

use super::Files;
use super::containers::{self, Nodes};
use crate::command::system::events::{follow, query, sentence, time};
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use futures_util::future::try_join_all;
use gantry_api::event::EventMessage;
use gantry_compose::application::LABEL_SERVICE;
use jiff::tz::TimeZone;
use serde_json::json;
use std::collections::BTreeMap;

/// Arguments of `gantry compose events`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Output events as a stream of JSON objects
    #[arg(long)]
    json: bool,
    /// Show events since a timestamp or relative time (e.g., 42m)
    #[arg(long)]
    since: Option<String>,
    /// Stream events until this timestamp
    #[arg(long)]
    until: Option<String>,
    /// Services to show events for [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Prints events as they happen.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let name = files.name(context).await?;
    let filters = [containers::filters(&name).as_slice(), &["type=container".to_owned()]].concat();
    let query = query(arguments.since.as_deref(), arguments.until.as_deref(), &filters)?;
    let print = |event: &EventMessage| {
        let service = event.actor.attributes.get(LABEL_SERVICE).map_or("", String::as_str);
        if arguments.services.is_empty() || arguments.services.iter().any(|wanted| wanted == service) {
            table::line(&shown(event, service, arguments.json));
        }
        Ok(())
    };
    let nodes = Nodes::all(context).await?;
    try_join_all(nodes.iter().map(|node| follow(query.clone(), print, node))).await.map(drop)
}

fn shown(event: &EventMessage, service: &str, as_json: bool) -> String {
    let is_own = |key: &str| !key.starts_with("com.docker.compose.");
    let attributes = event.actor.attributes.iter().filter(|(key, _)| is_own(key));
    let time = time(event).unwrap_or_default().to_zoned_datetime(TimeZone::system());
    if !as_json {
        return sentence(&time.strftime("%Y-%m-%d %H:%M:%S%.6f").to_string(), event, attributes);
    }
    json!({
        "time": time.strftime("%Y-%m-%dT%H:%M:%S%.f%:z").to_string(),
        "type": event.r#type,
        "service": service,
        "id": event.actor.id,
        "action": event.action,
        "attributes": attributes.collect::<BTreeMap<_, _>>(),
    })
    .to_string()
}
