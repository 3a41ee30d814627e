//! Tests that cache invalidation follows BuildKit's rules. They require root.

use crate::harness::{Client, TestNode, on_lab};
use gantry_builder::ProgressWriter;
use gantry_dockerfile::ignore::Patterns;
use gantry_model::build::Event;
use gantry_model::container::{HostAddress, NetworkMode, Ulimit};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

/// A change between two builds of [`DOCKERFILE`].
type Change = fn(&mut Client, &mut String);

const DOCKERFILE: &str =
    "FROM BASE\nARG A=1\nENV E=1\nWORKDIR /w\nCOPY d /d\nRUN echo x\nUSER 0\nLABEL l=1\n";
const COPY: &str = "COPY d /d";
const RUN: &str = "RUN echo x";

fn replace(text: &mut String, from: &str, to: &str) {
    assert!(text.contains(from), "{from}");
    *text = text.replace(from, to);
}

const CHANGES: &[(&str, Change, &[&str])] = &[
    ("nothing", |_, _| {}, &[]),
    ("another time of a file", |client, _| fs::write(client.dir.join("d/f"), "1").unwrap(), &[]),
    ("another file of the context", |client, _| fs::write(client.dir.join("other"), "1").unwrap(), &[]),
    (
        "the mode of a file",
        |client, _| fs::set_permissions(client.dir.join("d/f"), Permissions::from_mode(0o600)).unwrap(),
        &[COPY, RUN],
    ),
    ("a new empty folder", |client, _| fs::create_dir(client.dir.join("d/new")).unwrap(), &[COPY, RUN]),
    (
        "a file's name",
        |client, _| fs::rename(client.dir.join("d/f"), client.dir.join("d/g")).unwrap(),
        &[COPY, RUN],
    ),
    ("a variable", |_, text| replace(text, "ENV E=1", "ENV E=2"), &[RUN]),
    (
        "an argument before the command",
        |client, _| drop(client.arguments.insert("A".into(), "2".into())),
        &[RUN],
    ),
    ("a label", |_, text| replace(text, "LABEL l=1", "LABEL l=2"), &[]),
    ("the user", |_, text| replace(text, "COPY d /d", "USER 1\nCOPY d /d"), &[RUN]),
    (
        "the working directory",
        |_, text| replace(text, "WORKDIR /w", "WORKDIR /v"),
        &["WORKDIR /v", COPY, RUN],
    ),
    (
        "another place of the same steps",
        |_, text| replace(text, "FROM BASE", "FROM BASE AS name\n# a comment"),
        &[],
    ),
    ("a proxy", |client, _| drop(client.arguments.insert("HTTP_PROXY".into(), "http://p:1".into())), &[]),
    ("the network", |client, _| client.run_options.network = NetworkMode::None, &[RUN]),
    (
        "a limit",
        |client, _| {
            client.run_options.resources.ulimits.push(Ulimit { name: "nofile".into(), soft: 99, hard: 99 })
        },
        &[RUN],
    ),
];

async fn build(lab: &TestNode, client: &Client, dockerfile: &str) -> Vec<String> {
    let outcome = lab.build(client, dockerfile).await;
    outcome.built();
    outcome.ran()
}

#[test]
fn a_step_runs_again_when_its_result_may_differ() {
    on_lab(|lab| async move {
        for (number, (what, change, expected)) in CHANGES.iter().enumerate() {
            let mut client = lab.client(&number.to_string());
            fs::create_dir(client.dir.join("d")).unwrap();
            fs::write(client.dir.join("d/f"), "1").unwrap();
            let mut dockerfile = DOCKERFILE.to_owned();
            build(&lab, &client, &dockerfile).await;
            change(&mut client, &mut dockerfile);
            assert_eq!(build(&lab, &client, &dockerfile).await, *expected, "{what}");
        }
    });
}

#[test]
fn a_command_runs_again_for_the_name_of_a_host_but_not_for_its_address() {
    on_lab(|lab| async move {
        let mut client = lab.client("hosts");
        let dockerfile = "FROM BASE\nRUN cat /etc/hosts >/h\n";
        let mut with = |name: &str, address: &str| {
            client.run_options.hosts = vec![(name.into(), HostAddress::Address(address.parse().unwrap()))];
            client.clone()
        };
        assert_eq!(build(&lab, &with("a", "10.0.0.1"), dockerfile).await.len(), 1);
        assert_eq!(build(&lab, &with("a", "10.0.0.2"), dockerfile).await.len(), 0);
        assert_eq!(build(&lab, &with("b", "10.0.0.2"), dockerfile).await.len(), 1);
    });
}

#[test]
fn a_stage_may_begin_with_files_or_with_another_build() {
    on_lab(|lab| async move {
        let mut client = lab.client("named");
        fs::write(client.dir.join("f"), "file\n").unwrap();
        client.named.insert("files".into(), client.dir.clone());
        let first = lab.build(&client, "FROM files AS f\nFROM BASE\nCOPY --from=f /f /g\nENV X=1\n").await;
        assert_eq!(lab.read(first.built(), "/g").as_deref(), Some("file\n"));
        client.results.insert("earlier".into(), first.built().clone().into());
        let second = lab.build(&client, "FROM earlier\nRUN cat /g; echo $X\n").await;
        second.built();
        assert_eq!(second.output(), "file\n1\n");
        let third = lab.build(&client, "FROM scratch\nCOPY --from=earlier /g /h\n").await;
        assert_eq!(lab.read(third.built(), "/h").as_deref(), Some("file\n"));
    });
}

#[test]
fn a_result_belongs_to_the_files_that_its_command_saw() {
    on_lab(async |lab| {
        let mut client = lab.client("c");
        client.ignored = Some(Patterns::default());
        let file = client.dir.join("f");
        fs::write(&file, "a").unwrap();
        // Change the file while one build runs the command and the other waits. Restore it if the second
        // build also runs the command.
        let text = "FROM BASE\nRUN --mount=target=/m cat /m/f >/seen; sleep 1; cat /seen; sleep 1\n";
        let changed = file.clone();
        let progress = ProgressWriter::new(move |event| {
            if let Event::Output(seen) = event {
                fs::write(&changed, if seen.data == b"a" { "b" } else { "a" }).unwrap();
            }
        });
        let build = || lab.run(&client, text, progress.clone());
        tokio::try_join!(build(), build()).unwrap();
        for content in ["a", "b"] {
            fs::write(&file, content).unwrap();
            assert_eq!(lab.read(lab.build(&client, text).await.built(), "seen").unwrap(), content);
        }
    });
}

#[test]
fn a_result_is_not_found_if_its_files_changed_and_changed_back_meanwhile() {
    on_lab(async |lab| {
        let mut client = lab.client("c");
        client.ignored = Some(Patterns::default());
        let (file, copy) = (client.dir.join("f"), client.dir.join("copy"));
        fs::write(&file, "a").unwrap();
        client.before_secret = Some(Arc::new(move || {
            fs::copy(&file, &copy).and_then(|_| fs::rename(&copy, &file)).unwrap();
        }));
        let text = "FROM BASE\nRUN --mount=target=/m --mount=type=secret,id=s cat /m/f\n";
        assert_eq!(build(&lab, &client, text).await.len(), 1);
        client.before_secret = None;
        assert_eq!(build(&lab, &client, text).await.len(), 1, "the first result is not found");
        assert_eq!(build(&lab, &client, text).await.len(), 0);
    });
}

#[test]
fn mounts_have_the_mode_and_the_owner_that_they_are_given() {
    on_lab(async |lab| {
        let mut client = lab.client("c");
        client.ignored = Some(Patterns::default());
        fs::create_dir(client.dir.join("open")).unwrap();
        fs::set_permissions(client.dir.join("open"), Permissions::from_mode(0o777)).unwrap();
        let text = "FROM BASE\nRUN --mount=type=cache,target=/c true\nUSER 7\n\
            RUN --mount=type=cache,target=/c,uid=7 --mount=source=open,target=/open,rw echo >/c/x && echo >/open/x\n";
        lab.build(&client, text).await.built();
    });
}

#[test]
fn the_files_that_a_cache_mount_begins_with_count() {
    on_lab(|lab| async move {
        let client = lab.client("seeded");
        let dockerfile = "FROM BASE AS seed\nCOPY f /d/f\nFROM BASE\n\
            RUN --mount=type=cache,from=seed,source=/d,target=/c cp /c/f /seen\n";
        for content in ["old", "new"] {
            fs::write(client.dir.join("f"), content).unwrap();
            let outcome = lab.build(&client, dockerfile).await;
            assert_eq!(lab.read(outcome.built(), "/seen").as_deref(), Some(content));
        }
    });
}
