//! The `splunk` driver. Sends JSON events to a Splunk HTTP Event Collector, one request per batch.

use crate::driver::{Driver, Metadata};
use crate::error::{Result, invalid};
use crate::line::{Batch, Format, Line};
use crate::link::{Address, Host, Tls};
use crate::options::Options;
use crate::origin::host_name;
use crate::route::{Collector, Route};
use http::HeaderValue;
use serde_json::json;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// The event is an object, with the line as a string.
    Inline,
    /// Like `Inline`, but a line that is valid JSON is embedded as is.
    Json,
    /// The event is a single string made up of the tag, the attributes and the line.
    Raw,
}

pub(crate) fn driver(options: &mut Options<'_>, about: &Metadata<'_>) -> Result<Driver> {
    let needs_receiver = options.switch("splunk-verify-connection")?;
    let collector = collector(options)?;
    let styles = [("inline", Style::Inline), ("json", Style::Json), ("raw", Style::Raw)];
    let style = options.word("splunk-format", &styles)?.unwrap_or(Style::Inline);
    let mut head = format!(r#"{{"host":{},"#, json!(host_name()));
    for key in ["source", "sourcetype", "index"] {
        head.extend(
            options.text(&format!("splunk-{key}")).map(|value| format!(r#""{key}":{},"#, json!(value))),
        );
    }
    // Unlike in other drivers, an empty `tag` option disables the tag.
    let is_untagged = about.origin.options.get("tag").is_some_and(String::is_empty);
    let tag = Some(&about.tag).filter(|tag| !is_untagged && !tag.is_empty());
    let mut about_line = String::new();
    if style == Style::Raw {
        about_line.extend(tag.map(|tag| format!("{tag} ")));
        about_line.extend(about.attributes.iter().map(|(key, value)| format!("{key}={value} ")));
    } else {
        about_line.extend(tag.map(|tag| format!(r#","tag":{}"#, json!(tag))));
        about_line.extend(
            (!about.attributes.is_empty()).then(|| format!(r#","attrs":{}"#, json!(about.attributes))),
        );
    }
    let format = Box::new(Events { style, head, about_line });
    Ok(Driver { format, route: Route::Collector(collector), needs_receiver })
}

fn collector(options: &mut Options<'_>) -> Result<Collector> {
    let tls = Tls {
        authority: options.path("splunk-capath"),
        name: options.text("splunk-caname").map(str::to_owned),
        takes_any: options.switch("splunk-insecureskipverify")?.unwrap_or(false),
        ..Tls::default()
    };
    let found = match options.required("splunk-url")?.split_once("://") {
        Some(("http", rest)) => Host::parse(rest, Some(80)).map(|host| (rest, Address::Tcp(host))),
        Some(("https", rest)) => Host::parse(rest, Some(443)).map(|host| (rest, Address::Tls(host, tls))),
        _ => None,
    };
    // Omit the URL and token from errors, since both may contain secrets.
    let (host, address) =
        found.ok_or_else(|| invalid("splunk-url", "expected http[s]://host[:port] without a path"))?;
    let token = options.required("splunk-token")?.to_owned();
    HeaderValue::from_str(&token)
        .map_err(|_| invalid("splunk-token", "must not contain control characters"))?;
    let level = options.level("splunk-gzip-level")?.unwrap_or_default();
    Ok(Collector {
        address,
        host: host.trim_end_matches('/').to_owned(),
        token,
        gzip: options.switch("splunk-gzip")?.unwrap_or(false).then_some(level),
        has_channel: options.switch("splunk-index-acknowledgment")?.unwrap_or(false),
    })
}

struct Events {
    style: Style,
    /// JSON prefix common to all messages.
    head: String,
    /// Tag and attributes, preformatted for `style`.
    about_line: String,
}

impl Format for Events {
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch) {
        // A single blank event makes the collector reject the whole batch.
        if self.style == Style::Raw && String::from_utf8_lossy(line.text).trim().is_empty() {
            return;
        }
        let time =
            format!(r#""time":"{}.{:06}","event":"#, line.time.as_second(), line.time.subsec_microsecond());
        batch.put(&[self.head.as_bytes(), time.as_bytes()]);
        if self.style == Style::Raw {
            batch.put_json(&[self.about_line.as_bytes(), line.text].concat());
        } else {
            batch.put(&[br#"{"line":"#]);
            if self.style == Style::Json && serde_json::from_slice::<serde_json::Value>(line.text).is_ok() {
                batch.put(&[line.text]);
            } else {
                batch.put_json(line.text);
            }
            batch.put(&[
                br#","source":""#,
                line.stream.name().as_bytes(),
                b"\"",
                self.about_line.as_bytes(),
                b"}",
            ]);
        }
        batch.put(&[b"}"]);
        batch.end();
    }
}
