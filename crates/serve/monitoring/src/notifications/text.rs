//! The text of a message, for people.

use gantry_model::duration;
use gantry_model::history::{Event, EventStatus, EventType, Severity, one_line};
use gantry_planner::notification::Message;
use std::time::Duration;

/// The number of events that a message describes. It only names the others.
const MAX_DESCRIBED: usize = 5;
/// The maximum length of a title, in characters.
const MAX_TITLE_LEN: usize = 120;

/// The node that sends a message.
#[derive(Debug, Clone, Copy)]
pub struct Sender<'a> {
    pub node: &'a str,
    pub dashboard_url: Option<&'a str>,
}

impl Sender<'_> {
    /// Returns the address of the dashboard's page for an event.
    pub fn link(&self, event: Option<&Event>) -> Option<String> {
        let application = event.map_or("", |it| &it.application);
        let application = super::requests::encode(application);
        Some(format!("{}/#/timeline/{application}", self.dashboard_url?).trim_end_matches('/').to_owned())
    }
}

/// Returns the events of a message, with the most urgent first. Among those, an event of the cluster comes
/// first, because it is the likely cause of the others. An alert that has ended before it was sent appears
/// once.
pub fn ordered(message: &Message) -> Vec<&Event> {
    let is_replaced = |index: usize, event: &Event| {
        let key = |it: &'_ Event| (it.time, it.r#type, it.rule.clone(), it.about.clone(), it.node.clone());
        event.r#type == EventType::Alert
            && message.events[index + 1..].iter().any(|later| key(later) == key(event))
    };
    let current = message.events.iter().enumerate().filter(|(index, event)| !is_replaced(*index, event));
    let mut events = Vec::from_iter(current.map(|(_, event)| event));
    events.sort_by_key(|it| (it.status, it.severity, !it.team.is_empty(), it.time));
    events
}

/// Returns a line such as `CRITICAL NodeDown: node3`.
fn heading(event: &Event) -> String {
    let state = match event.severity.filter(|_| event.status == EventStatus::Firing) {
        Some(severity) => severity.as_str(),
        None => event.status.as_str(),
    };
    let what = if event.r#type == EventType::Alert { &event.rule } else { event.r#type.as_str() };
    let is_named = event.node.is_empty() || event.node == event.about;
    let place = if is_named { String::new() } else { format!(" on {}", event.node) };
    format!("{} {what}: {}{place}", state.to_uppercase(), event.about)
}

fn describe(event: &Event) -> String {
    let start = event.time.strftime("%Y-%m-%d %H:%M:%S UTC");
    let period = match event.ended_at.map(|end| end.duration_since(event.time).as_secs().unsigned_abs()) {
        None => format!("since {start}"),
        Some(0) => format!("at {start}"),
        Some(seconds) => format!("{} from {start}", duration::format(Duration::from_secs(seconds))),
    };
    let (past, advice) =
        if event.status == EventStatus::Resolved { ("Was: ", "") } else { ("", &*event.advice) };
    format!("{} ({period})\n{past}{}\n{advice}", heading(event), event.message).trim_end().to_owned()
}

/// A message in plain text.
pub struct Text {
    pub title: String,
    pub body: String,
    pub link: Option<String>,
    /// Whether it reports a critical alert.
    pub is_critical: bool,
}

impl Text {
    /// Writes a message whose body has at most `max_len` bytes.
    pub fn new(message: &Message, sender: Sender<'_>, max_len: usize) -> Self {
        /// Room for the line that counts the events that do not fit.
        const RESERVE: usize = 80;
        let events = ordered(message);
        let (first, total) = (events.first().copied(), events.len() as u64 + message.dropped);
        let heading = one_line(&first.map(heading).unwrap_or_default(), MAX_TITLE_LEN);
        let title = if total > 1 { format!("{heading}, and {} more", total - 1) } else { heading };
        let link = sender.link(first);
        let footer = format!("Sent by Gantry on {}. {}", sender.node, link.as_deref().unwrap_or_default());
        let (mut body, mut shown) = (String::new(), 0);
        for (index, event) in events.iter().enumerate() {
            let room = max_len.saturating_sub(body.len() + footer.len() + RESERVE);
            let long =
                (index < MAX_DESCRIBED).then(|| describe(event) + "\n\n").filter(|it| it.len() <= room);
            let Some(part) = long.or(Some(self::heading(event) + "\n")).filter(|it| it.len() <= room) else {
                break;
            };
            body += &part;
            shown += 1;
        }
        if total > shown {
            body += &format!("{} more are listed by `gantry timeline`.", total - shown);
        }
        let is_critical = first
            .is_some_and(|it| it.status == EventStatus::Firing && it.severity == Some(Severity::Critical));
        Self { title, body: format!("{}\n\n{}", body.trim_end(), footer.trim_end()), link, is_critical }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use gantry_planner::resource::StoredResource;
    use gantry_resources::channel::Channel;
    use gantry_resources::{RawResource, Resource};
    use jiff::Timestamp;

    pub const SENDER: Sender<'static> =
        Sender { node: "node1", dashboard_url: Some("https://node1.example.org") };

    pub fn message(spec: &serde_json::Value, events: Vec<Event>) -> Message {
        Message::new(
            StoredResource::new(RawResource::new(Channel::KIND, "ops", spec)).typed().unwrap(),
            events,
        )
    }

    pub fn alert(rule: &str, about: &str, team: &str) -> Event {
        let [rule, about, team, message, advice] =
            [rule, about, team, "It broke.", "Run `fix`"].map(str::to_owned);
        Event { rule, severity: Some(Severity::Critical), about, team, message, advice, ..Event::default() }
    }

    fn text(events: Vec<Event>, max_len: usize) -> Text {
        Text::new(&message(&serde_json::json!({"URL": "https://example.org"}), events), SENDER, max_len)
    }

    #[test]
    fn a_message_names_the_cause_first_and_fits_its_limit() {
        let mut events =
            Vec::from_iter((0..50).map(|it| alert("TasksMissing", &format!("shop_web{it}"), "default")));
        events.push(alert("NodeDown", "node3", ""));
        let Text { title, body, is_critical, .. } = text(events, 1000);
        assert_eq!((title.as_str(), is_critical), ("CRITICAL NodeDown: node3, and 50 more", true));
        assert!(
            body.starts_with(
                "CRITICAL NodeDown: node3 (since 1970-01-01 00:00:00 UTC)\nIt broke.\nRun `fix`\n\n"
            ),
            "{body}"
        );
        assert!(body.contains(" more are listed by `gantry timeline`") && body.len() <= 1000, "{body}");
        assert!(body.ends_with("Sent by Gantry on node1. https://node1.example.org/#/timeline"), "{body}");
    }

    #[test]
    fn an_alert_that_has_ended_before_it_was_sent_appears_once() {
        let firing = alert("DiskFull", "node2", "");
        let ended_at = Timestamp::from_second(90).ok();
        let resolved = Event { status: EventStatus::Resolved, ended_at, ..firing.clone() };
        let Text { title, body, .. } = text(vec![firing, resolved], 1000);
        assert_eq!(title, "RESOLVED DiskFull: node2");
        assert!(body.contains("(1m30s from 1970-01-01 00:00:00 UTC)") && !body.contains("fix"), "{body}");
    }
}
