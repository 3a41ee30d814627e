//! What Gantry gives to a database, with shell scripts in its place: archives, reports and forwarded ports.

use super::backups::Destination;
use super::{Members, await_alert};
use crate::applications::Fixture;
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case};
use acceptance::wait;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

pub const CASES: &[Case<Fixture>] = &[
    case("a member asks for a backup, and is restored from its archive", archive),
    case("a local port is forwarded to a service, also after an update", port_forward),
];

const FILE: &str = r#"
services:
  db:
    image: sample:1
    volumes: [data:/data]
    healthcheck: {test: "cat /data/report || true", interval: 200ms}
    x-gantry:
      stateful: true
      backup:
        archive: true
        command: rm /data/report; cp /data/row $$GANTRY_ARCHIVE/row; echo size=4096
        restore-command: >-
          ! touch $$GANTRY_ARCHIVE/new && { cat - $$GANTRY_ARCHIVE/row; echo $$GANTRY_RESTORE_TARGET; } > /data/row
        verify-command: grep -q saved /data/row
volumes: {data: {}}
"#;

fn archive(fixture: &Fixture) {
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    Destination::new(fixture);
    fixture.up(FILE);
    db.sh(1, "echo saved > /data/row; echo backup=due > /data/report");
    wait::until("the backup is complete", WAIT_TIMEOUT, || {
        let listed = gantry.ok("backup ls --format {{.Status}}/{{.Size}}");
        wait::that(listed == "ok/4.1kB", listed)
    });
    assert_eq!(db.sh(1, "ls $GANTRY_ARCHIVE"), "row");
    gantry.ok("backup verify app_db");
    db.sh(1, "echo later > /data/row");
    gantry.ok("backup restore --force --time 2027-01-08T10:00:00Z app_db");
    assert_eq!(db.sh(1, "cat /data/row"), "size=4096\nsaved\n2027-01-08T10:00:00Z");
    assert!(gantry.ok("volume ls -q").contains("app_data-1.replaced-"));

    db.sh(1, "echo alert=ArchiveFailing the disk is full > /data/report");
    await_alert(&fixture.nodes, "Member db-1 of service app_db: the disk is full", true);
}

fn port_forward(fixture: &Fixture) {
    // The server is reachable only from inside its container.
    let file = |text: &str| {
        let command = format!("echo {text} > /tmp/page; exec busybox httpd -f -h /tmp -p 127.0.0.1:81");
        format!(
            "services: {{web: {{image: sample:1, command: [sh, -c, '{command}'], stop_signal: SIGKILL}}}}"
        )
    };
    fixture.up(&file("first"));
    assert!(fixture.gantry().fails("port-forward other 81").err.contains("other"));
    let mut command = fixture.gantry().command(["port-forward", "app_web", ":81"]);
    let mut child = ChildGuard(vec![command.stdout(Stdio::piped()).spawn().expect("run gantry")]);
    let mut line = String::new();
    BufReader::new(child.0[0].stdout.as_mut().expect("a pipe")).read_line(&mut line).expect("a line");
    let address = line.split(' ').nth(1).expect("an address");
    let await_page = |text: &str| {
        wait::until("the page is served", WAIT_TIMEOUT, || {
            let (mut stream, mut page) = (TcpStream::connect(address).expect("connect"), String::new());
            drop(
                stream
                    .write_all(b"GET /page HTTP/1.0\r\n\r\n")
                    .and_then(|()| stream.read_to_string(&mut page)),
            );
            wait::that(page.trim().ends_with(text), page)
        });
    };
    await_page("first");
    fixture.up(&file("second"));
    await_page("second");
}
