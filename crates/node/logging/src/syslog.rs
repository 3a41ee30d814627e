//! The `syslog` driver (RFC 3164 and RFC 5424), over UDP, TCP, TLS or Unix sockets.

use crate::driver::{Driver, Metadata};
use crate::error::{Result, invalid};
use crate::line::{Batch, Format, Line, Stream};
use crate::link::{Address, Host, Tls};
use crate::options::Options;
use crate::origin::host_name;
use crate::route::Route;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::io::Write;

const PORT: u16 = 514;
const DAEMON: u8 = 3;
/// Facility names indexed by code (RFC 5424, section 6.2.1). Codes 12 to 15 are unnamed, and 16 to 23 are
/// `local0` to `local7`.
const FACILITIES: [&str; 12] =
    ["kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    /// The format that syslog(3) uses on the local socket, which omits the hostname.
    Local,
    Rfc3164,
    Rfc5424,
    Rfc5424Micro,
}

pub(crate) fn driver(options: &mut Options<'_>, about: &Metadata<'_>) -> Result<Driver> {
    let tls = tls(options)?;
    let expected = "udp://, tcp:// or tcp+tls:// with host[:port], or unix:// or unixgram:// with a path";
    let address =
        options.read("syslog-address", expected, |text| address(text, tls))?.unwrap_or(Address::Local);
    let facility = options.read(
        "syslog-facility",
        "a facility name such as local0, or a number from 0 to 23",
        facility,
    )?;
    let styles =
        [("rfc3164", Style::Rfc3164), ("rfc5424", Style::Rfc5424), ("rfc5424micro", Style::Rfc5424Micro)];
    let style = options.word("syslog-format", &styles)?.unwrap_or(Style::Local);
    let (tag, pid, host) = (&about.tag, std::process::id(), host_name());
    let sender = match style {
        Style::Local => format!(" {tag}[{pid}]: "),
        Style::Rfc3164 => format!(" {host} {tag}[{pid}]: "),
        Style::Rfc5424 | Style::Rfc5424Micro => format!(" {host} {tag} {pid} {tag} - "),
    };
    let is_new = matches!(style, Style::Rfc5424 | Style::Rfc5424Micro);
    let priority = |stream: Stream| {
        format!("<{}>{}", facility.unwrap_or(DAEMON) * 8 + stream.severity(), if is_new { "1 " } else { "" })
    };
    let format = Syslog {
        style,
        priorities: [Stream::Stdout, Stream::Stderr].map(priority),
        sender: sender.replace('\n', " "),
        is_counted: is_new && matches!(address, Address::Tls(..)),
        zone: local_zone(),
        clock: None,
    };
    Ok(Driver { format: Box::new(format), route: Route::Plain(address), needs_receiver: None })
}

fn tls(options: &mut Options<'_>) -> Result<Tls> {
    let own = match (options.path("syslog-tls-cert"), options.path("syslog-tls-key")) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return Err(invalid("syslog-tls-cert", "must be set together with syslog-tls-key")),
    };
    // Docker skips verification for any value of this option. We honor "false".
    let takes_any = options
        .raw("syslog-tls-skip-verify")
        .is_some_and(|text| gantry_model::boolean::parse(&text.to_ascii_lowercase()) != Some(false));
    Ok(Tls { authority: options.path("syslog-tls-ca-cert"), own, takes_any, ..Tls::default() })
}

fn address(text: &str, tls: Tls) -> Option<Address> {
    let (scheme, rest) = text.split_once("://")?;
    let (host, path) = (Host::parse(rest, Some(PORT)), rest.starts_with('/').then(|| rest.into()));
    match scheme {
        "udp" => host.map(Address::Udp),
        "tcp" => host.map(Address::Tcp),
        "tcp+tls" => host.map(|host| Address::Tls(host, tls)),
        "unix" => path.map(Address::Unix),
        "unixgram" => path.map(Address::Unixgram),
        _ => None,
    }
}

fn facility(text: &str) -> Option<u8> {
    let named = (0..).zip(FACILITIES).find(|(_, name)| *name == text).map(|(number, _)| number);
    let local = (0..8).find(|number| text == format!("local{number}")).map(|number| 16 + number);
    named.or(local).or(text.parse().ok().filter(|number| *number < 24))
}

/// Returns the local time zone. RFC 3164 timestamps have no zone, so receivers assume local time.
fn local_zone() -> TimeZone {
    let named = std::env::var("TZ").ok().and_then(|name| TimeZone::get(name.trim_start_matches(':')).ok());
    named
        .or_else(|| TimeZone::tzif("local", &std::fs::read("/etc/localtime").ok()?).ok())
        .unwrap_or(TimeZone::UTC)
}

struct Syslog {
    style: Style,
    /// Header text before the timestamp, per stream.
    priorities: [String; 2],
    /// Header text between the timestamp and the message.
    sender: String,
    /// Whether to use octet-counting framing (RFC 5425, section 4.3).
    is_counted: bool,
    zone: TimeZone,
    clock: Option<TimestampCache>,
}

/// A formatted timestamp, reused for all lines within the same second.
struct TimestampCache {
    second: i64,
    time: String,
    offset: String,
}

impl TimestampCache {
    fn new(time: Timestamp, zone: &TimeZone, style: Style) -> TimestampCache {
        let local = time.to_zoned_datetime(zone.clone());
        let (pattern, offset) = match style {
            Style::Local | Style::Rfc3164 => ("%b %e %H:%M:%S", String::new()),
            _ if local.offset().is_zero() => ("%Y-%m-%dT%H:%M:%S", "Z".to_owned()),
            _ => ("%Y-%m-%dT%H:%M:%S", local.strftime("%:z").to_string()),
        };
        TimestampCache { second: time.as_second(), time: local.strftime(pattern).to_string(), offset }
    }
}

impl Format for Syslog {
    fn encode(&mut self, line: &Line<'_>, batch: &mut Batch) {
        if line.text.is_empty() {
            return;
        }
        self.clock.take_if(|clock| clock.second != line.time.as_second());
        let clock = self.clock.get_or_insert_with(|| TimestampCache::new(line.time, &self.zone, self.style));
        let micros =
            (self.style == Style::Rfc5424Micro).then(|| format!(".{:06}", line.time.subsec_microsecond()));
        let priority = &self.priorities[usize::from(line.stream == Stream::Stderr)];
        let head = [priority, &clock.time, &micros.unwrap_or_default(), &clock.offset, &self.sender];
        let head = head.map(|part| part.as_bytes());
        if self.is_counted {
            let length = head.iter().map(|part| part.len()).sum::<usize>() + line.text.len() + 1;
            // Writing to memory does not fail.
            let _ = write!(batch.bytes, "{length} ");
        }
        batch.put(&head);
        batch.put(&[line.text, b"\n"]);
        batch.end();
    }
}
