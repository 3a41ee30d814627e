//! Wire formats of the log drivers, and driver selection.

use crate::log_drivers::receivers::{Journal, Receiver};
use crate::log_drivers::{WAIT_TIMEOUT, await_event, await_no_queue, is_now, log_flags, run};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use jiff::Timestamp;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;

pub const CASES: &[Case<Nodes>] = &[
    case("rsyslog_reads_each_format_over_each_kind_of_socket", rsyslog_reads_each_format),
    full("tls_fails_with_a_stranger_on_either_side", tls_fails_with_a_stranger),
    case("the_journal_has_dockers_fields", the_journal_has_dockers_fields),
    case("fluentd_gets_records_and_the_pieces_of_long_lines", fluentd_gets_records),
    case("gelf_arrives_packed_in_chunks_and_over_tcp", gelf_arrives),
    case("splunk_gets_events_in_each_format", splunk_gets_events),
    full("a_refused_token_is_told_and_never_shown", a_refused_token_is_never_shown),
    full("docker_logs_reads_the_cache_unless_it_is_disabled", docker_logs_reads_the_cache),
    full("the_daemons_default_counts_for_containers_services_and_compose", the_default_counts),
];

const PRINT_BOTH_STREAMS: &str = "echo out; echo 'err ü' >&2";
/// Prints a 20,000-byte line that compresses poorly.
const PRINT_LONG_LINE: &str = "head -c 15000 /dev/urandom | base64 | tr -d '\\n'; echo";

/// Asserts that an object has these fields, among others.
#[track_caller]
fn has(found: &Value, wanted: &Value) {
    for (key, value) in wanted.as_object().expect("an object") {
        assert_eq!(&found[key], value, "{key} of {found}");
    }
}

fn rsyslog_reads_each_format(nodes: &Nodes) {
    let (rsyslog, dir) = (Receiver::rsyslog(nodes), nodes.path("").display().to_string());
    let tls =
        format!("tcp+tls://127.0.0.1:6514 syslog-tls-cert={dir}client.crt syslog-tls-key={dir}client.key");
    let ways = [
        ("udp://localhost:5514".to_owned(), "rfc3164"),
        ("tcp://127.0.0.1:5514".to_owned(), "rfc5424"),
        (format!("{tls} syslog-tls-ca-cert={dir}ca.crt"), "rfc5424micro"),
        (format!("{tls} syslog-tls-skip-verify=true"), "rfc3164"),
        (format!("unixgram://{dir}rsyslog.sock"), ""),
    ];
    for (number, (address, format)) in ways.into_iter().enumerate() {
        let log = format!("syslog syslog-address={address} syslog-format={format} syslog-facility=local3");
        run(
            nodes,
            &format!("--rm --name way{number}"),
            &format!("{log} tag=app-{{{{.Name}}}}"),
            PRINT_BOTH_STREAMS,
        );
        let mut found = rsyslog.await_count(&format!("app-way{number}"), 2);
        found.sort_by_key(|message| message["severity"] == "err");
        let (version, space) = if format.starts_with("rfc5424") { ("1", "") } else { ("0", " ") };
        has(&found[0], &json!({"severity": "info", "text": format!("{space}out"), "version": version}));
        has(&found[1], &json!({"severity": "err", "text": format!("{space}err ü"), "facility": "local3"}));
        let time = found[0]["time"].as_str().expect("a time");
        assert!(is_now(time.parse::<Timestamp>().expect("a time").as_second() as f64), "{time}");
        if !format.is_empty() {
            assert_eq!(
                (&found[0]["host"], time.contains('.')),
                (&json!(nodes.hostname(1)), format == "rfc5424micro")
            );
        }
    }
    await_no_queue(nodes);
}

fn tls_fails_with_a_stranger(nodes: &Nodes) {
    let (_rsyslog, _servers) = (Receiver::rsyslog(nodes), Receiver::servers(nodes));
    let (authority, syslog) =
        (nodes.path("ca.crt").display().to_string(), "syslog syslog-address=tcp+tls://127.0.0.1:6514");
    let splunk = format!("splunk splunk-url=https://127.0.0.1:8089 splunk-token=x splunk-capath={authority}");
    for (log, told) in [
        (format!("{syslog} mode=blocking syslog-tls-skip-verify=false"), "UnknownIssuer"),
        (format!("{syslog} syslog-tls-ca-cert=/none.crt"), "/none.crt"),
        ("fluentd fluentd-address=tls://127.0.0.1:24225 mode=blocking".to_owned(), "UnknownIssuer"),
        (format!("{splunk} splunk-caname=other.test splunk-verify-connection=true"), "other.test"),
    ] {
        let refused = nodes.docker(1).fails(&format!("run --rm {} {IMAGE} true", log_flags(&log)));
        assert!(refused.err.contains("failed to initialize logging driver"), "{}", refused.err);
        assert!(refused.err.contains(told), "{log}: {}", refused.err);
    }
}

fn the_journal_has_dockers_fields(nodes: &Nodes) {
    let journal = Journal::start(nodes);
    let flags = "-d --name noted -l com.example.tier=front -e COLOUR=red -e SECRET=x";
    let id = run(
        nodes,
        flags,
        "journald labels-regex=^com env=COLOUR",
        &format!("{PRINT_LONG_LINE}; echo err >&2"),
    );
    let mut found = journal.await_count("noted", 3);
    found.sort_by_key(|entry| entry["PRIORITY"] == "3");
    let short = &id[..12];
    has(
        &found[2],
        &json!({"MESSAGE": "err", "CONTAINER_ID": short, "CONTAINER_ID_FULL": id, "IMAGE_NAME": IMAGE}),
    );
    has(
        &found[2],
        &json!({"SYSLOG_IDENTIFIER": short, "CONTAINER_TAG": short, "CONTAINER_PARTIAL_ID": null}),
    );
    has(&found[2], &json!({"COM_EXAMPLE_TIER": "front", "COLOUR": "red", "SECRET": null}));
    has(
        &found[0],
        &json!({"PRIORITY": "6", "CONTAINER_PARTIAL_MESSAGE": "true", "CONTAINER_PARTIAL_ORDINAL": "1"}),
    );
    has(
        &found[1],
        &json!({"CONTAINER_PARTIAL_ID": found[0]["CONTAINER_PARTIAL_ID"], "CONTAINER_PARTIAL_LAST": "true"}),
    );
}

fn fluentd_gets_records(nodes: &Nodes) {
    let servers = Receiver::servers(nodes);
    let id =
        run(nodes, "-d --name plain -l tier=front", "fluentd labels=tier fluentd-async=true", "echo out");
    let found = servers.await_count(&id[..12], 1).remove(0);
    let record = json!({"container_id": id, "container_name": "/plain", "source": "stdout", "log": "out", "tier": "front"});
    assert!(
        found["record"] == record
            && found["nanos"].is_null()
            && is_now(found["time"].as_f64().expect("a time")),
        "{found}"
    );

    let address = format!("fluentd-address=unix://{}", nodes.path("fluentd.sock").display());
    let log =
        format!("fluentd {address} fluentd-request-ack=true fluentd-sub-second-precision=true tag=long");
    let line = run(nodes, "--rm", &log, PRINT_LONG_LINE);
    let found = servers.await_count("long", 2);
    let (first, last) = (&found[0]["record"], &found[1]["record"]);
    has(
        first,
        &json!({"log": line[..16384], "partial_message": "true", "partial_ordinal": "1", "partial_last": "false"}),
    );
    has(last, &json!({"log": line[16384..], "partial_id": first["partial_id"], "partial_last": "true"}));
    assert!(found[0]["nanos"].is_number() && found[0]["nanos"] == found[1]["nanos"], "{}", found[0]["nanos"]);
    // The queue only drains if the acknowledgment is received.
    await_no_queue(nodes);
    assert_eq!(servers.await_count("long", 2).len(), 2);
}

fn gelf_arrives(nodes: &Nodes) {
    let servers = Receiver::servers(nodes);
    for (name, way, first_byte) in [
        ("gzip", "udp://127.0.0.1:12201", json!(0x1f)),
        ("zlib", "udp://127.0.0.1:12201 gelf-compression-type=zlib gelf-compression-level=9", json!(0x78)),
        ("none", "udp://127.0.0.1:12201 gelf-compression-type=none", json!(b'{')),
        ("tcp", "tcp://127.0.0.1:12201", Value::Null),
    ] {
        let log = format!("gelf gelf-address={way} env=COLOUR tag={{{{.Name}}}}");
        run(nodes, &format!("--rm --name {name} -e COLOUR=red"), &log, "echo err >&2");
        let found = servers.await_count(name, 1).remove(0);
        has(
            &found["record"],
            &json!({"version": "1.1", "host": nodes.hostname(1), "short_message": "err", "level": 3}),
        );
        has(
            &found["record"],
            &json!({"_image_name": IMAGE, "_command": "sh -c echo err >&2", "_COLOUR": "red"}),
        );
        assert!(
            found["first"] == first_byte && is_now(found["record"]["timestamp"].as_f64().expect("a time")),
            "{found}"
        );
        let line = run(nodes, &format!("--rm --name long-{name}"), &log, PRINT_LONG_LINE);
        let found = servers.await_count(&format!("long-{name}"), 2);
        assert!(found.iter().any(|message| message["record"]["short_message"] == line[..16384]));
    }
}

fn splunk_gets_events(nodes: &Nodes) {
    let servers = Receiver::servers(nodes);
    let sent = |source: &str, url: &str, more: &str| {
        let log = format!(
            "splunk splunk-token=right-token splunk-url={url} splunk-source={source} labels=tier {more}"
        );
        run(nodes, "--rm -l tier=front", &log, r#"echo '{"a":1}'; echo; echo text"#);
        servers.await_count(source, if source == "raw" { 2 } else { 3 })
    };
    let found = sent("inline", "http://127.0.0.1:8088", "tag=t splunk-index=main splunk-sourcetype=app");
    let event = json!({"line": r#"{"a":1}"#, "source": "stdout", "tag": "t", "attrs": {"tier": "front"}});
    has(
        &found[0]["record"],
        &json!({"event": event, "host": nodes.hostname(1), "index": "main", "sourcetype": "app"}),
    );
    assert!(is_now(found[0]["record"]["time"].as_str().and_then(|time| time.parse().ok()).expect("a time")));

    let trust = format!("splunk-capath={} splunk-caname=server.test", nodes.path("ca.crt").display());
    let more = format!("{trust} splunk-format=json splunk-gzip=true splunk-verify-connection=true tag=");
    let found = sent("json", "https://127.0.0.1:8089", &more);
    has(&found[0]["record"]["event"], &json!({"line": {"a": 1}, "tag": null}));
    assert_eq!(
        (&found[2]["record"]["event"]["line"], &found[2]["encoding"]),
        (&json!("text"), &json!("gzip"))
    );

    let more = "splunk-insecureskipverify=true splunk-format=raw splunk-index-acknowledgment=true tag=t";
    let found = sent("raw", "https://localhost:8089/", more);
    assert_eq!(found[1]["record"]["event"], "t tier=front text");
    assert_eq!(found[1]["channel"].as_str().map(str::len), Some(36));

    // This collector rejects requests over 8,000 bytes and events that contain "unfit".
    let log = "splunk splunk-token=right-token splunk-url=http://127.0.0.1:8088 splunk-source=picky splunk-format=raw tag=";
    run(
        nodes,
        "--rm --name picky",
        log,
        "{ seq 100; echo unfit; printf '%09000d\\n' 0; seq 101 200; } >/all; cat /all",
    );
    let found: Vec<_> =
        servers.await_count("picky", 200).iter().map(|it| it["record"]["event"].clone()).collect();
    assert_eq!(found, (1..=200).map(|number| json!(number.to_string())).collect::<Vec<_>>());
    await_event(nodes, "picky", "log_dropped");
}

fn a_refused_token_is_never_shown(nodes: &Nodes) {
    // This container's queue never drains, so it needs a separate node.
    let own = Setup::new(1).up();
    own.import_quick_to_stop(1);
    for name in ["server.crt", "server.key"] {
        std::fs::copy(nodes.path(name), own.path(name)).expect("a copy");
    }
    let _servers = Receiver::servers(&own);
    let id =
        run(&own, "-d --name refused", "splunk splunk-url=http://127.0.0.1:8088 splunk-token=hush", "echo x");
    let event = await_event(&own, "refused", "log_failed").to_string();
    assert!(event.contains("127.0.0.1:8088: the collector returned 403 Forbidden: Invalid token"), "{event}");
    assert!(own.daemon_log(1).contains("403") && !(event + &own.daemon_log(1)).contains("hush"));
    let origin = own.playground().nodes[0].data.join("log-queues").join(id).join("origin.json");
    assert_eq!(origin.metadata().expect("the origin").permissions().mode() & 0o077, 0);
}

fn docker_logs_reads_the_cache(nodes: &Nodes) {
    let (rsyslog, docker) = (Receiver::rsyslog(nodes), nodes.docker(1));
    let log = "syslog syslog-address=tcp://127.0.0.1:5514 tag={{.Name}}";
    run(nodes, "--name cached", &format!("{log} cache-max-size=10k cache-max-file=2"), "seq 5000");
    let kept = docker.ok("logs cached");
    assert!(kept.ends_with("4999\n5000") && (100..300).contains(&kept.lines().count()), "{kept}");
    assert_eq!(docker.inspect("cached")["LogPath"], "");
    run(nodes, "--name uncached", &format!("{log} cache-disabled=true"), "seq 5000");
    assert!(docker.fails("logs uncached").err.contains("does not support reading"));
    assert_eq!(["cached", "uncached"].map(|name| rsyslog.await_count(name, 5000).len()), [5000; 2]);
    docker.ok("rename uncached renamed");
    docker.ok("start renamed");
    rsyslog.await_count("renamed", 5000);
}

fn the_default_counts(nodes: &Nodes) {
    let flags = "--log-driver=syslog --log-opt=syslog-address=tcp://127.0.0.1:5514 --log-opt=tag=usual --log-opt=max-size=1m";
    let own = Setup::new(1).flags(&flags.split(' ').collect::<Vec<_>>()).up();
    own.import_quick_to_stop(1);
    for name in ["ca.crt", "server.crt", "server.key"] {
        std::fs::copy(nodes.path(name), own.path(name)).expect("a copy");
    }
    let (rsyslog, docker) = (Receiver::rsyslog(&own), own.docker(1));
    let info = docker.ok("info --format {{.LoggingDriver}}{{.Plugins.Log}}");
    assert_eq!(info, "syslog[fluentd gelf journald json-file local none splunk syslog]");
    docker.ok(&format!("run --name filed --log-driver json-file {IMAGE} echo filed"));
    assert_eq!(docker.inspect("filed")["HostConfig"]["LogConfig"]["Config"], json!({}));
    docker.ok(&format!("run --rm {IMAGE} echo container"));
    assert_eq!(rsyslog.await_count("usual", 1)[0]["text"], " container");

    let service = json!({"image": IMAGE, "command": ["sh", "-c", "echo up; sleep 600"], "logging": {"options": {"tag": "compose"}}});
    std::fs::write(
        own.path("compose.yaml"),
        json!({"name": "app", "services": {"web": service}}).to_string(),
    )
    .expect("a file");
    own.cli(1).ok(&format!("up -d -f {}", own.path("compose.yaml").display()));
    assert_eq!(rsyslog.await_count("compose", 1)[0]["text"], " up");
    let flags = "-d --name talker --restart-condition none --no-resolve-image --log-driver syslog --log-opt tag=service";
    docker.ok(&format!("service create {flags} {IMAGE} echo task"));
    assert_eq!(rsyslog.await_count("service", 1)[0]["text"], " task");
    wait::until("the log of the service", WAIT_TIMEOUT, || {
        let shown = docker.ok("service logs --raw talker");
        wait::that(shown == "task", shown)
    });
}
