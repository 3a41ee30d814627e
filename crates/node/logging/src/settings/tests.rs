//! Tests for option parsing and message encoding. The `log_drivers` suite tests against real receivers.

use super::*;
use crate::line::{Batch, Line, Stream};
use crate::origin::host_name;

/// Builds an origin from space-separated `key=value` options.
pub(crate) fn origin(driver: &str, options: &str) -> Origin {
    let pairs = options.split_whitespace().filter_map(|option| option.split_once('='));
    Origin {
        driver: driver.to_owned(),
        options: pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        id: "0123456789abcdef".repeat(4),
        name: "/web".to_owned(),
        image: "nginx:1".to_owned(),
        env: vec!["A=1".to_owned(), "SECRET=2".to_owned(), "tier=variable".to_owned()],
        labels: [("tier", "front"), ("x.y", "two\nlines")].map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        ..Origin::default()
    }
}

fn messages(driver: &str, options: &str, text: &[u8]) -> Vec<Vec<u8>> {
    let (mut plan, mut batch) = (LogSettings::parse(&origin(driver, options)).unwrap(), Batch::default());
    let time = "2026-03-04T05:06:07.123456789Z".parse().unwrap();
    plan.driver.format.encode(&Line { stream: Stream::Stderr, time, text, piece: None }, &mut batch);
    batch.messages().map(<[u8]>::to_vec).collect()
}

#[test]
fn wrong_options_are_refused_by_their_names_and_no_token_is_shown() {
    let splunk = "splunk-token=hush splunk-url";
    for (driver, options, told) in [
        ("syslog", "syslog-address=http://x", "syslog-address"),
        ("syslog", "syslog-address=tcp://x:99999", "syslog-address"),
        ("syslog", "syslog-facility=24", "syslog-facility"),
        ("syslog", "syslog-format=rfc1", "syslog-format"),
        ("syslog", "syslog-tls-key=/k", "syslog-tls-cert"),
        ("syslog", "max-size=1m", "unknown log opt 'max-size' for syslog log driver"),
        ("journald", "mode=fast", "mode"),
        ("journald", "max-buffer-size=much", "max-buffer-size"),
        ("journald", "tag={{.ID", "tag"),
        ("journald", "env-regex=(", "env-regex"),
        ("fluentd", "fluentd-address=udp://x", "fluentd-address"),
        ("fluentd", "fluentd-address=x:1/path", "fluentd-address"),
        ("fluentd", "fluentd-async-reconnect-interval=1m", "100ms to 10s"),
        ("gelf", "", "gelf-address is required"),
        ("gelf", "gelf-address=udp://x", "host:port"),
        ("gelf", "gelf-address=tcp://x:1 gelf-compression-level=1", "only supported on UDP"),
        ("gelf", "gelf-address=udp://x:1 gelf-tcp-max-reconnect=1", "only valid for TCP"),
        ("splunk", "splunk-url=https://x", "splunk-token is required"),
        ("splunk", &format!("{splunk}=https://me:hush@x"), "splunk-url"),
        ("splunk", &format!("{splunk}=https://x splunk-gzip-level=10"), "splunk-gzip-level"),
    ] {
        let error = check(driver, &origin(driver, options).options).unwrap_err().to_string();
        assert!(error.contains(told) && !error.contains("hush"), "{options}: {error}");
    }
    for address in ["", "udp://[::1]", "tcp://[::1]:1", "tcp+tls://logs.example", "unixgram:///dev/log"] {
        check("syslog", &origin("syslog", &format!("syslog-address={address}")).options).unwrap();
    }
}

#[test]
fn tags_and_attributes_are_what_the_options_name() {
    let chosen =
        origin("syslog", r"labels=tier,none labels-regex=^x\. env=tier env-regex=^A").attributes().unwrap();
    assert_eq!(
        serde_json::json!(chosen),
        serde_json::json!({"A": "1", "tier": "variable", "x.y": "two\nlines"})
    );
    let tag = |template: &str| {
        let mut origin = origin("splunk", "labels=tier splunk-token=hush");
        origin.options.insert("tag".to_owned(), template.to_owned());
        origin.tag().map_err(|error| error.to_string())
    };
    assert_eq!(tag("").unwrap(), "0123456789ab");
    assert_eq!(tag("{{.DaemonName}}/{{.ImageName}}/{{.Name | upper}}").unwrap(), "docker/nginx:1/WEB");
    assert_eq!(
        tag(r#"{{index .ContainerLabels "tier"}} {{(.ExtraAttributes nil).tier}}"#).unwrap(),
        "front front"
    );
    assert!(!tag("{{json .}}").unwrap().contains("hush"));
    assert!(tag("{{.Nothing}}").unwrap_err().contains("Nothing"));
}

#[test]
fn syslog_over_tls_counts_the_bytes_of_new_formats_and_empty_lines_are_left_out() {
    let options = "syslog-address=tcp+tls://x syslog-facility=local1 tag=t syslog-format=rfc5424micro";
    let message = String::from_utf8(messages("syslog", options, b"oh").concat()).unwrap();
    let (length, rest) = message.split_once(' ').unwrap();
    assert_eq!(length.parse(), Ok(rest.len()));
    assert!(rest.starts_with("<139>1 2026-03-0") && rest.contains(":07.123456"), "{rest}");
    assert!(rest.ends_with(&format!(" {} t {} t - oh\n", host_name(), std::process::id())), "{rest}");
    assert!(messages("syslog", "", b"oh").concat().starts_with(b"<27>Mar  "));
    assert!(messages("syslog", options, b"").is_empty());
}

#[test]
fn a_gelf_message_is_cut_into_chunks_that_fit_a_packet() {
    let chunks = messages("gelf", "gelf-address=udp://x:1 gelf-compression-type=none", &[b'x'; 4000]);
    assert_eq!(chunks.len(), 4);
    for (number, chunk) in (0..).zip(&chunks) {
        assert!(chunk.len() <= 1420 && chunk[..10] == chunks[0][..10] && chunk[10..12] == [number, 4]);
    }
}
