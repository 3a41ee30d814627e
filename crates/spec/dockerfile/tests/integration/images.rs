//! Checks that image history and config match those produced by Docker 28.

use crate::build::{Build, PATH};
use gantry_model::container::{HealthTest, ProcessConfig};
use std::time::Duration;

fn check(cases: &[(&str, &[&str])]) {
    for (file, history) in cases {
        assert_eq!(Build::new(file).arg("GIVEN", "g").history(), *history, "{file}");
    }
}

#[test]
fn arguments_have_their_scope() {
    check(&[
        ("ARG V=1\nFROM base\nRUN a", &["RUN /bin/sh -c a # buildkit"]),
        (
            "ARG V=1\nFROM base\nARG V\nRUN a\nARG V=2\nRUN b",
            &[
                "- ARG V=1",
                "RUN |1 V=1 /bin/sh -c a # buildkit",
                "- ARG V=2",
                "RUN |1 V=2 /bin/sh -c b # buildkit",
            ],
        ),
        ("FROM base AS x\nARG V=1\nFROM x\nRUN a", &["RUN |1 V=1 /bin/sh -c a # buildkit"]),
        ("FROM base\nARG X\nRUN a", &["- ARG X", "RUN |1 X= /bin/sh -c a # buildkit"]),
        ("FROM base\nARG GIVEN=d\nARG W=${GIVEN}$GIVEN", &["- ARG GIVEN=g", "- ARG W=gg"]),
        (
            "FROM base\nARG TARGETARCH TARGETVARIANT BUILDPLATFORM",
            &["- ARG TARGETARCH=amd64 TARGETVARIANT= BUILDPLATFORM=linux/amd64"],
        ),
        (
            "FROM base\nARG V=1\nENV V=2\nRUN a",
            &["- ARG V=1", "- ENV V=2", "RUN |1 V=2 /bin/sh -c a # buildkit"],
        ),
    ]);
    let empty = Build::new("FROM base\nARG V=d\nARG W=${V:-e}").arg("V", "");
    assert_eq!(empty.history(), ["- ARG V=", "- ARG W=e"]);
}

#[test]
fn variables_are_replaced_where_docker_replaces_them() {
    check(&[
        ("FROM base\nENV A=0\nENV A=1 B=$A\nENV C=$A$B", &["- ENV A=0", "- ENV A=1 B=0", "- ENV C=10"]),
        ("FROM base\nENV A=\"a b\" B='$PATH' C=a\\ b", &["- ENV A=a b B=$PATH C=a b"]),
        (
            "FROM base\nLABEL a.b=\"x y\" \"c d\"=e \\\n  f=$NO\nLABEL h i  j",
            &["- LABEL a.b=x y c d=e f=", "- LABEL h=i  j"],
        ),
        (
            "FROM base\nENV V=1\nRUN [\"a\", \"$V\"]\nRUN ['a', \"$V\"]",
            &["- ENV V=1", "RUN a $V # buildkit", "RUN /bin/sh -c ['a', \"$V\"] # buildkit"],
        ),
        (
            "FROM base\nENV H=/h\nCOPY --chmod=${M:-600} [\"$H/a b\", \"x/\"]\nUSER ${U:-u}\nVOLUME $H /i\nEXPOSE ${P:-81} 80-81/udp",
            &[
                "- ENV H=/h",
                "COPY --chmod=600 /h/a b x/ # buildkit",
                "- USER u",
                "- VOLUME [/h /i]",
                "- EXPOSE [81/tcp 80/udp 81/udp]",
            ],
        ),
        (
            "FROM base\nENTRYPOINT [\"$H\"]\nCMD $H\nHEALTHCHECK CMD $H",
            &[
                "- ENTRYPOINT [\"$H\"]",
                "- CMD [\"/bin/sh\" \"-c\" \"$H\"]",
                "- HEALTHCHECK &{[\"CMD-SHELL\" \"$H\"] \"0s\" \"0s\" \"0s\" \"0s\" '\\x00'}",
            ],
        ),
    ]);
}

#[test]
fn heredocs_are_scripts_or_files() {
    check(&[
        ("FROM base\nRUN <<E\na $V\n\tb\nE", &["RUN /bin/sh -c a $V\n\tb\n # buildkit"]),
        ("FROM base\nRUN <<-E\n\ta\n\t\tb\n\tE", &["RUN /bin/sh -c a\nb\n # buildkit"]),
        (
            "FROM base\nRUN a <<E >/b && c <<'F'\n1\nE\n2\nF",
            &["RUN /bin/sh -c a <<E >/b && c <<'F'\n1\nE\n2\nF # buildkit"],
        ),
        ("FROM base\nRUN <<E\n#!/bin/awk\nE", &["RUN /bin/sh -c /dev/pipes/E # buildkit"]),
        ("FROM base\nCOPY a <<b <<\"c\" /d/\n1\nb\n2\nc", &["COPY a <<b <<c /d/ # buildkit"]),
    ]);
}

#[test]
fn directories_add_up() {
    check(&[
        (
            "FROM base\nWORKDIR /a/b\nWORKDIR c/\nWORKDIR ../d",
            &["WORKDIR /a/b", "WORKDIR /a/b/c", "WORKDIR /a/b/d"],
        ),
        (
            "FROM base\nWORKDIR /\nWORKDIR $NO\nCOPY a .",
            &["- WORKDIR /", "- WORKDIR /", "COPY a . # buildkit"],
        ),
    ]);
    let base = ProcessConfig { working_dir: "/w".into(), ..ProcessConfig::default() };
    assert_eq!(Build::new("FROM base\nWORKDIR x").over(base).history(), ["WORKDIR /w/x"]);
}

#[test]
fn triggers_run_first_and_do_not_pass_on() {
    let base = ProcessConfig {
        on_build: Some(vec!["RUN one".into(), "COPY <<E /e\n$V\nE".into()]),
        ..ProcessConfig::default()
    };
    let build = Build::new("FROM base AS x\nONBUILD RUN two\nRUN own").over(base.clone());
    assert_eq!(
        build.history(),
        ["RUN /bin/sh -c one # buildkit", "COPY <<E /e # buildkit", "RUN /bin/sh -c own # buildkit"]
    );
    assert_eq!(build.result().unwrap().program.on_build, Some(vec!["RUN two".to_owned()]));
    let next = Build::new("FROM base AS x\nONBUILD RUN two\nFROM x AS y\nFROM y\nRUN end").over(base);
    assert_eq!(next.history(), ["RUN /bin/sh -c end # buildkit"]);
    assert_eq!(next.target("Y").history(), ["RUN /bin/sh -c two # buildkit"]);
}

#[test]
fn an_entrypoint_clears_the_command_of_the_base() {
    let base = ProcessConfig {
        entrypoint: Some(vec!["e".into()]),
        cmd: Some(vec!["c".into()]),
        ..ProcessConfig::default()
    };
    let of = |file: &str| {
        let program = Build::new(file).over(base.clone()).result().unwrap().program.clone();
        program.command_line().join(" ")
    };
    assert_eq!(of("FROM base"), "e c");
    assert_eq!(of("FROM base\nENTRYPOINT [\"f\"]"), "f");
    assert_eq!(of("FROM base\nCMD [\"d\"]\nENTRYPOINT [\"f\"]"), "f d");
    assert_eq!(of("FROM base AS x\nCMD [\"d\"]\nFROM x\nENTRYPOINT [\"f\"]"), "f");
    assert_eq!(of("FROM base\nENTRYPOINT []\nCMD []"), "");
    assert_eq!(of("FROM base\nSHELL [\"/bin/bash\", \"-c\"]\nENTRYPOINT x y"), "/bin/bash -c x y");
}

#[test]
fn the_configuration_is_complete() {
    let file = "FROM scratch\nMAINTAINER me\nSTOPSIGNAL SIGTERM\nSTOPSIGNAL ${S:-9}\nSHELL [\"s\"]\nHEALTHCHECK --interval=5s \
                --timeout=1m30s --retries=10 --start-interval=3s CMD [\"t\"]\nENV PATH=/x:$PATH\nLABEL a=1 b=2\nVOLUME [\"/c d\"]";
    let mut build = Build::new(file);
    build.options.labels.insert("b".into(), "3".into());
    let result = build.result().unwrap();
    let program = &result.program;
    assert_eq!(program.env, [PATH.replace("PATH=", "PATH=/x:")]);
    assert_eq!((program.working_dir.as_str(), program.stop_signal.as_deref()), ("/", Some("9")));
    assert_eq!(program.labels.values().collect::<Vec<_>>(), ["1", "3"]);
    assert!(program.volumes.contains("/c d"));
    let health = program.health.clone().unwrap();
    assert_eq!((health.test, health.retries), (Some(HealthTest::Exec(vec!["t".into()])), Some(10)));
    assert_eq!(health.timeout, Some(Duration::from_secs(90)));
    assert_eq!(result.author.as_deref(), Some("me"));
    let history = build.history();
    assert!(
        history.contains(&"- HEALTHCHECK &{[\"CMD\" \"t\"] \"5s\" \"1m30s\" \"0s\" \"3s\" '\\n'}".to_owned())
    );
    assert!(history.contains(&"- SHELL [s]".to_owned()) && history.contains(&"- MAINTAINER me".to_owned()));
}

#[test]
fn impossible_steps_are_refused() {
    for (file, error) in [
        (
            "FROM base\nENV A=\"${V:?must be set}\"",
            "failed to process \"\\\"${V:?must be set}\\\"\": V: must be set",
        ),
        ("FROM base\nRUN []", "RUN requires at least one argument"),
        ("FROM base\nCOPY https://h/f /", "source can't be a URL for COPY"),
        ("FROM base\nCOPY git://h/f /", "source can't be a git ref for COPY"),
        (
            "FROM base\nCOPY --chmod=9 a /",
            "invalid chmod parameter: '9'. it should be octal string and between 0 and 07777",
        ),
        ("FROM base\nADD --checksum=sha256:00 a /", "checksum requires HTTP(S) or Git sources"),
        ("FROM base\nEXPOSE 0", "invalid port: \"0\""),
        ("FROM base\nSTOPSIGNAL NOPE", "invalid signal: NOPE"),
        (
            "FROM base\nRUN --mount=type=tmpfs,target=/ a",
            "dockerfile parse error on line 2: invalid mount target \"/\"",
        ),
        (
            "FROM base\nRUN --mount=type=bnd a",
            "dockerfile parse error on line 2: unsupported mount type \"bnd\" (did you mean bind?)",
        ),
        (
            "FROM base\nRUN --mount=targt=/a a",
            "dockerfile parse error on line 2: unexpected key 'targt' in 'targt=/a' (did you mean target?)",
        ),
        (
            "FROM base\nFORM a",
            "dockerfile parse error on line 2: unknown instruction: FORM (did you mean FROM?)",
        ),
        ("RUN a", "dockerfile parse error on line 1: no build stage in current context"),
        ("ARG a", "dockerfile contains no stages to build"),
        ("# a", "file with no instructions"),
        ("", "the Dockerfile cannot be empty"),
    ] {
        assert_eq!(Build::new(file).error(), error, "{file}");
    }
}
