//! Tests that build Dockerfiles on a real engine. They require root.

use crate::harness::engine::{until, within};
use crate::harness::{TestNode, on_lab, open_builder};
use gantry_builder::{NoCache, ProgressWriter, PruneRequest};
use gantry_linux::mount::{Depth, DetachedMount};
use gantry_model::build::Event;
use std::collections::BTreeSet;
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
fn a_first_image_has_what_its_steps_made() {
    on_lab(|lab| async move {
        let client = lab.client("first");
        fs::write(client.dir.join("greeting"), "hello\n").unwrap();
        let dockerfile =
            "FROM BASE\nWORKDIR /w\nCOPY greeting .\nRUN cat greeting >copy; echo told\nCMD [\"sh\"]\n";
        let first = lab.build(&client, dockerfile).await;
        assert_eq!(lab.read(first.built(), "/w/copy").as_deref(), Some("hello\n"));
        assert_eq!(first.output(), "told\n");
        assert_eq!(first.ran(), ["WORKDIR /w", "COPY greeting .", "RUN cat greeting >copy; echo told"]);
        let again = lab.build(&client, dockerfile).await;
        assert_eq!(again.built().layers, first.built().layers);
        assert_eq!(again.ran(), Vec::<String>::new());
        // Dockerfiles with a common prefix share cache entries.
        let other = lab.build(&client, &dockerfile.replace("told", "other")).await;
        assert_eq!(other.ran(), ["RUN cat greeting >copy; echo other"]);
        fs::write(client.dir.join("greeting"), "bye\n").unwrap();
        let changed = lab.build(&client, dockerfile).await;
        assert_eq!(changed.ran(), ["COPY greeting .", "RUN cat greeting >copy; echo told"]);
    });
}

#[test]
fn stages_run_side_by_side() {
    on_lab(|lab| async move {
        // Each stage waits for the other, so the build succeeds only if they run concurrently.
        let stage = |own: &str, other: &str| {
            format!(
                "FROM BASE AS {own}\nRUN --mount=type=cache,target=/met touch /met/{own}; n=0; \
                 until [ -e /met/{other} ]; do [ $((n += 1)) -le 400 ] || exit 1; sleep 0.05; done; \
                 echo {other} >/seen\n"
            )
        };
        let last = "FROM BASE\nCOPY --from=one /seen /1\nCOPY --from=two /seen /2\n";
        let dockerfile = stage("one", "two") + &stage("two", "one") + last;
        let both = lab.build(&lab.client("side"), &dockerfile).await;
        assert_eq!(lab.read(both.built(), "/1").as_deref(), Some("two\n"));
        assert_eq!(lab.read(both.built(), "/2").as_deref(), Some("one\n"));
    });
}

#[test]
fn later_stages_need_only_the_files_of_earlier_ones() {
    on_lab(|lab| async move {
        let client = lab.client("stages");
        let dockerfile = |nonce: &str| {
            format!(
                "FROM BASE AS one\nRUN echo {nonce} >/unused; echo 1 >/out\nFROM BASE AS two\nRUN echo 2 >/out\n\
                 FROM BASE AS never\nRUN exit 1\nFROM BASE\nCOPY --from=one /out /1\nCOPY --from=two /out /2\n\
                 RUN cat /1 /2 >/sum\n"
            )
        };
        let first = lab.build(&client, &dockerfile("a")).await;
        assert_eq!(lab.read(first.built(), "/sum").as_deref(), Some("1\n2\n"));
        assert!(!lab.has(first.built(), "/unused"));
        // The first stage reruns but produces the same file.
        let second = lab.build(&client, &dockerfile("b")).await;
        assert_eq!(second.ran(), ["RUN echo b >/unused; echo 1 >/out"]);
        let mut fresh = client.clone();
        fresh.fresh = NoCache::Stages(BTreeSet::from(["two".to_owned()]));
        assert_eq!(lab.build(&fresh, &dockerfile("b")).await.ran(), ["RUN echo 2 >/out"]);
    });
}

#[test]
fn a_run_sees_what_it_mounts_and_the_image_keeps_nothing_of_it() {
    on_lab(|lab| async move {
        let client = lab.client("mounts");
        fs::create_dir(client.dir.join("sub")).unwrap();
        fs::write(client.dir.join("sub/f"), "context\n").unwrap();
        let dockerfile = "FROM BASE AS other\nRUN mkdir /d && echo stage >/d/f\nFROM BASE\n\
            RUN --mount=target=/all,source=sub --mount=target=/one/f,source=sub/f cat /all/f /one/f; ! touch /all/x\n\
            RUN --mount=target=/s,from=other,source=/d,rw cat /s/f; echo changed >/s/f; cat /s/f\n\
            RUN --mount=target=/s,from=other,source=/d cat /s/f\n\
            RUN --mount=type=tmpfs,target=/t,size=1m echo x >/t/x; mount | grep ' /t '\n\
            RUN --mount=type=cache,target=/cache,id=c echo kept >>/cache/log; mkdir -p /made/by; echo y >/made/y\n\
            RUN --mount=type=cache,target=/made/new,id=c cat /made/new/log\n\
            RUN --mount=type=cache,target=/cache,from=other,source=/d cat /cache/f; touch /cache/more\n";
        let first = lab.build(&client, dockerfile).await;
        let built = first.built();
        for line in ["context\ncontext\n", "stage\nchanged\nstage\n", "size=1024k", "kept\nstage\n"] {
            assert!(first.output().contains(line), "{line}: {}", first.output());
        }
        for path in ["/all", "/one", "/s", "/t", "/cache", "/made/new"] {
            assert!(!lab.has(built, path), "{path}");
        }
        assert!(lab.has(built, "/made/by") && lab.has(built, "/made/y"));
        // A cache mount is shared with other builds until it is pruned.
        let again = "FROM BASE\nRUN --mount=type=cache,target=/k,id=c cat /k/log\n";
        assert_eq!(lab.build(&client, again).await.output(), "kept\n");
        assert!(!lab.builder.prune(PruneRequest::default()).await.unwrap().is_empty());
        assert!(lab.build(&client, again).await.error().contains("exit code: 1"));
    });
}

#[test]
fn a_secret_is_seen_by_its_command_only() {
    on_lab(|lab| async move {
        let mut client = lab.client("secret");
        client.secrets.insert("key".to_owned(), b"hunter-two".to_vec());
        let dockerfile = "FROM BASE\nRUN --mount=type=secret,id=key,env=KEY --mount=type=secret,id=key,target=/s/key,mode=440 \
            [ ${#KEY} = 10 ] && [ $(cat /s/key) = $KEY ] && stat -c %a /s/key && echo done >/f\n\
            RUN --mount=type=secret,id=none ! [ -e /run/secrets/none ]\n";
        let first = lab.build(&client, dockerfile).await;
        assert!(
            lab.has(first.built(), "/f")
                && !lab.has(first.built(), "/s")
                && !lab.has(first.built(), "/run/secrets")
        );
        assert_eq!(first.output(), "440\n");
        let found = find(lab.node.path(), b"hunter-two");
        assert_eq!(found, Vec::<String>::new());
        // Changing a secret's value does not invalidate the cache.
        client.secrets.insert("key".to_owned(), b"other".to_vec());
        assert!(lab.build(&client, dockerfile).await.ran().is_empty());
        let missing = "FROM BASE\nRUN --mount=type=secret,id=none,required=true true\n";
        assert_eq!(lab.build(&client, missing).await.error(), "secret none: not found");
    });
}

/// Returns the files under `dir` that contain `bytes`.
fn find(dir: &Path, bytes: &[u8]) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().flatten() {
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        if kind.is_dir() {
            found.extend(find(&path, bytes));
        } else if kind.is_file() && fs::read(&path).unwrap().windows(bytes.len()).any(|part| part == bytes) {
            found.push(path.display().to_string());
        }
    }
    found
}

#[test]
fn a_failed_command_ends_the_build_and_leaves_nothing() {
    on_lab(|lab| async move {
        let client = lab.client("failing");
        let outcome =
            lab.build(&client, "FROM BASE\nRUN echo x >/x\nRUN echo before; exit 7\nRUN true\n").await;
        let told = "process \"/bin/sh -c echo before; exit 7\" did not complete successfully: exit code: 7";
        assert_eq!(outcome.error(), told);
        let error = outcome.result.as_ref().unwrap_err();
        assert_eq!(error.lines().map(|lines| (lines.first, lines.last)), Some((3, 3)));
        assert_eq!(outcome.output(), "before\n");
        let failed: Vec<_> = outcome.steps().into_iter().filter(|step| step.error.is_some()).collect();
        assert_eq!((failed.len(), failed[0].error.as_deref()), (1, Some(told)));
        let missing = lab.build(&client, "FROM BASE\nCOPY nothing /x\n").await;
        assert!(missing.error().contains("\"/nothing\": not found"), "{}", missing.error());
        assert!(lab.build(&client, "FROM BASE\nRUN [\"/no/such\"]\n").await.error().contains("/no/such"));
    });
}

#[test]
fn one_failure_among_many_stages_ends_the_build_at_once() {
    on_lab(|lab| async move {
        let idle: String = (0..40).map(|number| format!("FROM scratch AS s{number}\n")).collect();
        let copies: String = (0..40).map(|number| format!("COPY --from=s{number} / /\n")).collect();
        let dockerfile = format!(
            "FROM BASE AS slow\nRUN sleep 1000\n{idle}FROM BASE AS bad\nRUN exit 7\n\
             FROM BASE\nCOPY --from=slow /bin /a\n{copies}COPY --from=bad /bin /b\n"
        );
        let outcome = within(lab.build(&lab.client("many"), &dockerfile)).await;
        assert!(outcome.error().ends_with("exit code: 7"), "{}", outcome.error());
        until("all to go", || lab.leftovers().is_empty() && cgroups(&lab) == 0).await;
    });
}

#[test]
fn a_dropped_build_ends_its_processes_and_leaves_nothing() {
    on_lab(|lab| async move {
        let client = lab.client("dropped");
        fs::write(client.dir.join("f"), "x").unwrap();
        let started = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&started);
        let progress = ProgressWriter::new(move |event| {
            seen.fetch_or(matches!(event, Event::Output(_)), Ordering::Relaxed);
        });
        let dockerfile = "FROM BASE\nRUN --mount=target=/c,rw --mount=type=cache,target=/k sleep 1000 & echo up; sleep 1000\n";
        let (running, theirs) = (Arc::clone(&lab), client.clone());
        let build = tokio::spawn(async move { running.run(&theirs, dockerfile, progress).await.map(drop) });
        until("the command to run", || started.load(Ordering::Relaxed)).await;
        build.abort();
        assert!(within(build).await.unwrap_err().is_cancelled());
        until("all to go", || lab.leftovers().is_empty() && cgroups(&lab) == 0).await;
        // The locked cache mount must have been released.
        assert_eq!(
            lab.build(&client, "FROM BASE\nRUN --mount=type=cache,target=/k,sharing=locked echo free\n")
                .await
                .output(),
            "free\n"
        );
    });
}

fn cgroups(lab: &TestNode) -> usize {
    let hierarchies = gantry_linux::cgroup::Hierarchies::detect().unwrap();
    let dirs = hierarchies.iter().map(|hierarchy| hierarchy.mount.join(&lab.node.cgroup));
    let inner = dirs.filter_map(|dir| fs::read_dir(dir).ok());
    inner.flatten().flatten().filter(|entry| entry.path().is_dir()).count()
}

#[test]
fn a_command_may_do_without_a_network() {
    on_lab(|lab| async move {
        let client = lab.client("network");
        let outcome = lab
            .build(&client, "FROM BASE\nRUN --network=none ls /sys/class/net\nRUN hostname; id -u; pwd\n")
            .await;
        outcome.built();
        assert_eq!(outcome.output(), "lo\nbuildkitsandbox\n0\n/\n");
    });
}

#[test]
fn triggers_of_the_base_run_first() {
    on_lab(|lab| async move {
        let client = lab.client("triggers");
        let outcome = lab
            .build(&client, "FROM BASE AS a\nONBUILD RUN echo one >>/o\nONBUILD RUN echo two >>/o\nFROM a\nRUN echo own >>/o\n")
            .await;
        assert_eq!(lab.read(outcome.built(), "/o").as_deref(), Some("one\ntwo\nown\n"));
    });
}

#[test]
fn of_two_builds_that_share_steps_each_step_runs_once() {
    on_lab(|lab| async move {
        let clients = [lab.client("a"), lab.client("b")];
        let log = "--mount=type=cache,target=/log,id=log";
        let dockerfile = |end: &str| {
            format!(
                "FROM BASE\nRUN {log} echo shared >>/log/all; head -c 8 /dev/urandom >/r\nRUN {log} echo {end} >>/log/all\n"
            )
        };
        let (one, other) = (dockerfile("one"), dockerfile("other"));
        let (one, other) = tokio::join!(lab.build(&clients[0], &one), lab.build(&clients[1], &other));
        assert_eq!(one.built().layers[..2], other.built().layers[..2]);
        let told = lab.build(&clients[0], &format!("FROM BASE\nRUN {log} cat /log/all\n")).await.output();
        let mut lines: Vec<&str> = told.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, ["one", "other", "shared"]);
    });
}

#[test]
fn a_command_reaches_the_agent_of_the_client() {
    on_lab(|lab| async move {
        let mut client = lab.client("agent");
        let dockerfile = "FROM BASE\nRUN --mount=type=ssh test -S $SSH_AUTH_SOCK && echo $SSH_AUTH_SOCK\n\
            RUN --mount=type=ssh,target=/a,mode=666,uid=7 stat -c '%a %u' /a\n";
        let required = "FROM BASE\nRUN --mount=type=ssh,required=true true\n";
        assert_eq!(lab.build(&client, required).await.error(), "ssh default: not found");
        let socket = lab.node.path().join("agent.sock");
        let _listener = UnixListener::bind(&socket).unwrap();
        client.agent = Some(socket);
        let outcome = lab.build(&client, dockerfile).await;
        assert!(!lab.has(outcome.built(), "/run/buildkit") && !lab.has(outcome.built(), "/a"));
        assert_eq!(outcome.output(), "/run/buildkit/ssh_agent.0\n666 7\n");
    });
}

#[test]
fn what_a_killed_builder_has_left_is_removed() {
    on_lab(|lab| async move {
        let left = lab.node.path().join("build/mounts/77");
        fs::create_dir_all(&left).unwrap();
        let mount = DetachedMount::bind(lab.node.path(), Depth::This).unwrap();
        mount.attach(fs::File::open(&left).unwrap().as_fd()).unwrap();
        let draft = lab.node.images.draft().unwrap();
        fs::write(draft.upper().join("half"), "x").unwrap();
        drop(open_builder(&lab.node));
        assert!(!left.exists());
        assert!(lab.node.path().join("images").exists(), "what was mounted stays");
        drop(draft);
    });
}
