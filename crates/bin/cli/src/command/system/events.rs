//! `gantry events`

use crate::client::{Call, Query, frames::Documents};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table;
use crate::template::Template;
use crate::units;
use clap::Args;
use jiff::Timestamp;
use serde_json::Value;

/// Arguments of `gantry events`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Filter output based on conditions provided
    #[arg(short, long)]
    filter: Vec<String>,
    /// Format output: 'json' or a Go template
    #[arg(long)]
    format: Option<String>,
    /// Show all events created since timestamp
    #[arg(long)]
    since: Option<String>,
    /// Stream events until this timestamp
    #[arg(long)]
    until: Option<String>,
}

/// Prints events as they happen.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let query = query(arguments.since.as_deref(), arguments.until.as_deref(), &arguments.filter)?;
    let template = match arguments.format.as_deref() {
        None | Some("" | "json") => None,
        Some(format) => Some(Template::parse(format)?),
    };
    let print = |event: &Value| {
        table::line(&match (&template, arguments.format.as_deref()) {
            (Some(template), _) => template.run(event)?,
            (None, Some("json")) => event.to_string(),
            _ => line(event),
        });
        Ok(())
    };
    follow(query, print, context).await
}

/// Builds the query for `GET /events`.
pub fn query(since: Option<&str>, until: Option<&str>, filters: &[String]) -> Result<Query> {
    let now = Timestamp::now();
    let time = |text: Option<&str>| text.map(|text| units::parse_since(text, now)).transpose();
    Query::new().option("since", time(since)?).option("until", time(until)?).filters(filters)
}

/// Calls `to` for each event until the stream ends.
pub async fn follow(query: Query, mut to: impl FnMut(&Value) -> Result<()>, context: &Context) -> Result<()> {
    let response = context.client.send(Call::get("/events").query(query)).await?;
    let mut documents = Documents::new(response.into_body());
    while let Some(event) = documents.next().await? {
        to(&event)?;
    }
    Ok(())
}

/// Formats an event as `2024-01-01T00:00:00.000000000Z container start ID (image=x, name=y)`.
fn line(event: &Value) -> String {
    let time =
        time(event).map(|t| format!("{}.{:09}Z", t.strftime("%Y-%m-%dT%H:%M:%S"), t.subsec_nanosecond()));
    let attributes = event.pairs("Actor.Attributes");
    let attributes = attributes.iter().map(|(key, value)| (*key, value.as_str().unwrap_or_default()));
    sentence(&time.unwrap_or_default(), event, attributes)
}

/// Returns an event's timestamp.
pub fn time(event: &Value) -> Option<Timestamp> {
    match event.int("timeNano") {
        0 => Timestamp::from_second(event.int("time")),
        nanos => Timestamp::from_nanosecond(i128::from(nanos)),
    }
    .ok()
}

/// Formats an event as `TIME container start ID (image=x, name=y)`, replacing control characters with spaces.
pub fn sentence<'a>(
    time: &str,
    event: &Value,
    attributes: impl Iterator<Item = (&'a str, &'a str)>,
) -> String {
    let attributes: Vec<String> = attributes.map(|(key, value)| format!("{key}={value}")).collect();
    let actor = event.text("Actor.ID");
    let mut text = format!("{time} {} {} {actor}", event.text("Type"), event.text("Action"));
    if !attributes.is_empty() {
        text.push_str(&format!(" ({})", attributes.join(", ")));
    }
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_event_is_one_line() {
        let event = json!({"Type": "container", "Action": "start", "timeNano": 1_704_067_200_000_000_005_i64,
            "Actor": {"ID": "abc", "Attributes": {"name": "web", "image": "a\nb"}}});
        assert_eq!(line(&event), "2024-01-01T00:00:00.000000005Z container start abc (image=a b, name=web)");
    }
}
