//! `gantry events`

use crate::client::parse_filters;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use crate::template::Template;
use crate::units;
use clap::Args;
use gantry_api::event::EventMessage;
use gantry_endpoints::docker::Events;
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
        None | Some("") => {
            return follow(
                query,
                |event| {
                    table::line(&line(event));
                    Ok(())
                },
                context,
            )
            .await;
        }
        Some("json") => None,
        Some(format) => Some(Template::parse(format)?),
    };
    let mut events = context.client.documents::<Value>(query.into()).await?;
    while let Some(event) = events.next().await? {
        table::line(&template.as_ref().map_or_else(|| Ok(event.to_string()), |it| it.run(&event))?);
    }
    Ok(())
}

/// Builds the query for `GET /events`.
pub fn query(since: Option<&str>, until: Option<&str>, filters: &[String]) -> Result<Events> {
    let now = Timestamp::now();
    let time = |text: Option<&str>| text.map(|text| units::parse_since(text, now)).transpose();
    Ok(Events { since: time(since)?, until: time(until)?, filters: parse_filters(filters)? })
}

/// Calls `to` for each event until the stream ends.
pub async fn follow(
    query: Events,
    mut to: impl FnMut(&EventMessage) -> Result<()>,
    context: &Context,
) -> Result<()> {
    let mut documents = context.client.stream(query).await?;
    while let Some(event) = documents.next().await? {
        to(&event)?;
    }
    Ok(())
}

/// Formats an event as `2024-01-01T00:00:00.000000000Z container start ID (image=x, name=y)`.
fn line(event: &EventMessage) -> String {
    let time =
        time(event).map(|t| format!("{}.{:09}Z", t.strftime("%Y-%m-%dT%H:%M:%S"), t.subsec_nanosecond()));
    sentence(&time.unwrap_or_default(), event, event.actor.attributes.iter())
}

/// Returns an event's timestamp.
pub fn time(event: &EventMessage) -> Option<Timestamp> {
    match event.time_nano {
        0 => Timestamp::from_second(event.time),
        nanos => Timestamp::from_nanosecond(i128::from(nanos)),
    }
    .ok()
}

/// Formats an event as `TIME container start ID (image=x, name=y)`, replacing control characters with spaces.
pub fn sentence<'a>(
    time: &str,
    event: &EventMessage,
    attributes: impl Iterator<Item = (&'a String, &'a String)>,
) -> String {
    let attributes: Vec<String> = attributes.map(|(key, value)| format!("{key}={value}")).collect();
    let mut text = format!("{time} {} {} {}", event.r#type, event.action, event.actor.id);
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
        assert_eq!(
            line(&serde_json::from_value(event).unwrap()),
            "2024-01-01T00:00:00.000000005Z container start abc (image=a b, name=web)"
        );
    }
}
