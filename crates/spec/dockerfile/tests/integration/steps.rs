//! Tests of stage ordering and of evaluated copy and run steps.

use crate::build::{Build, PATH};
use gantry_dockerfile::{
    Access, Item, Mode, MountKind, Operation, RequiredPaths, Selection, Sharing, Source, Step,
};
use gantry_model::container::ProcessConfig;

fn steps(build: &Build) -> Vec<Step> {
    let steps = build.result().unwrap_or_else(|error| panic!("{error}")).steps.clone();
    steps.into_iter().filter(|step| step.operation != Operation::Configure).collect()
}

fn run(build: &Build) -> gantry_dockerfile::Run {
    match steps(build).pop().unwrap().operation {
        Operation::Run(run) => run,
        other => panic!("{other:?}"),
    }
}

fn copy(build: &Build) -> gantry_dockerfile::Copy {
    match steps(build).pop().unwrap().operation {
        Operation::Copy(copy) => copy,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_needed_stages_are_in_the_plan() {
    let file = "FROM a AS one\nFROM b AS two\nFROM c AS three\nRUN --mount=from=ONE,target=/x y\nFROM three\nCOPY --from=1 a b\n\
                FROM scratch AS last\nCOPY --from=img a b";
    let names = |build: Build| {
        let plan = build.plan().unwrap();
        plan.order().into_iter().map(|stage| plan.name(stage)).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names(Build::new(file)), "last");
    assert_eq!(names(Build::new(file).target("three")), "one three");
    assert_eq!(names(Build::new(&file[..file.find("FROM scratch").unwrap()])), "one two three stage-3");
}

#[test]
fn a_trigger_can_need_a_stage() {
    let base =
        ProcessConfig { on_build: Some(vec!["COPY --from=other /a /b".into()]), ..ProcessConfig::default() };
    let plan = Build::new("FROM x AS other\nFROM base").over(base.clone()).plan().unwrap();
    assert_eq!(plan.order().len(), 2);
    let error = Build::new("FROM base\nFROM x AS other\nCOPY --from=0 a b").over(base).result().unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot copy from stage \"other\", it needs to be defined before current stage \"stage-0\""
    );
    assert_eq!(error.lines.unwrap().first, 1);
}

#[test]
fn names_mean_stages_then_contexts_then_images() {
    let from = |build: Build| {
        let plan = build.plan().unwrap();
        match plan.from(plan.target()) {
            Source::Image(image, platform) => format!("{} {platform}", image.familiar()),
            Source::Stage(stage) => stage.index().to_string(),
            other => format!("{other:?}"),
        }
    };
    assert_eq!(from(Build::new("FROM a AS a\nFROM a")), "0");
    assert_eq!(from(Build::new("ARG V=1\nFROM --platform=linux/arm64 a:$V")), "a:1 linux/arm64");
    assert_eq!(from(Build::new("FROM a").context("a")), "Named(\"a\")");
    assert_eq!(from(Build::new("FROM a").context("a::linux/amd64")), "Named(\"a::linux/amd64\")");
    assert_eq!(from(Build::new("FROM a AS B\nRUN false").context("b")), "Named(\"b\")");
    assert!(steps(&Build::new("FROM a AS B\nRUN false").context("b")).is_empty());
    assert_eq!(from(Build::new("FROM scratch")), "Scratch");
    for (file, error) in [
        ("FROM $X", "base name ($X) should not be blank"),
        (
            "FROM --platform=$BULIDPLATFORM a",
            "empty platform value from expression $BULIDPLATFORM (did you mean BUILDPLATFORM?)",
        ),
        (
            "FROM a\nCOPY --from=$X a b",
            "variable expansion is not supported for --from, define a new stage with FROM using ARG \
                                          from global scope as a workaround",
        ),
        ("FROM a\nCOPY --from=3 a b", "invalid stage index 3"),
        (
            "FROM a AS x\nCOPY --from=x a b",
            "cannot copy from stage \"x\", it needs to be defined before current stage \"x\"",
        ),
    ] {
        assert_eq!(Build::new(file).error(), error);
    }
    assert_eq!(
        Build::new("FROM a AS web").target("wbe").error(),
        "target stage \"wbe\" could not be found (did you mean web?)"
    );
    assert_eq!(Build::new("FROM a").target("0").error(), "target stage \"0\" could not be found");
}

#[test]
fn a_command_sees_its_environment() {
    let file = "FROM base\nENV A=1 HTTP_PROXY=x\nARG B=2 BUILDKIT_SBOM_SCAN_STAGE=true\nUSER u:g\nWORKDIR w\nRUN --network=none \
                --security=insecure --device=v.com/d=1,required <<E\n#!/bin/x\ny\nE";
    let run = run(&Build::new(file).arg("http_proxy", "p").arg("no_proxy", "n"));
    assert_eq!(run.arguments, ["/bin/sh", "-c", "/dev/pipes/E"]);
    assert_eq!(run.script, Some(("/dev/pipes/E".into(), "#!/bin/x\ny\n".into())));
    assert_eq!(*run.env, [PATH, "A=1", "HTTP_PROXY=x", "B=2"]);
    assert_eq!(*run.proxies, ["http_proxy=p", "NO_PROXY=n", "no_proxy=n"]);
    assert_eq!((run.user.as_str(), run.working_dir.as_str()), ("u:g", "/w"));
    assert_eq!(run.devices[0].name, "v.com/d=1");
}

#[test]
fn mounts_have_their_defaults() {
    let file = "FROM a AS s\nFROM base\nENV T=/t\nWORKDIR /w\nRUN --mount=target=x --mount=type=cache,target=$T/,uid=1,sharing=locked \
                --mount=type=cache,id=i,from=s,source=a,target=/c,ro --mount=type=tmpfs,target=/m,size=1k \
                --mount=type=secret,id=k,env=K --mount=type=secret,target=/a/k2,mode=0440 --mount=type=ssh,required a";
    let mounts = run(&Build::new(file).arg("BUILDKIT_CACHE_MOUNT_NS", "n")).mounts;
    let targets: Vec<_> = mounts.iter().map(|mount| (mount.target.as_str(), mount.read_only)).collect();
    assert_eq!(
        targets,
        [("/w/x", true), ("/t", false), ("/c", true), ("/m", false), ("", true), ("/a/k2", true), ("", true)]
    );
    assert_eq!(mounts[0].kind, MountKind::Bind { from: Source::Context, path: "/".into() });
    let cache = |id: &str, from, path: &str, sharing| MountKind::Cache {
        id: id.into(),
        from,
        path: path.into(),
        sharing,
    };
    assert_eq!(mounts[1].kind, cache("n//t", Source::Scratch, "/", Sharing::Locked));
    assert_eq!(mounts[1].access, Access { uid: Some(1), ..Access::default() });
    assert!(matches!(&mounts[2].kind, MountKind::Cache { from: Source::Stage(_), path, .. } if path == "/a"));
    assert_eq!(mounts[3].kind, MountKind::Tmpfs { size: Some(1024) });
    assert_eq!(
        mounts[4].kind,
        MountKind::Secret { id: "k".into(), variable: Some("K".into()), required: false }
    );
    assert_eq!(mounts[5].kind, MountKind::Secret { id: "k2".into(), variable: None, required: false });
    assert_eq!(mounts[6].kind, MountKind::Ssh { id: "default".into(), required: true });
}

#[test]
fn copies_know_their_sources() {
    let file = "FROM base\nWORKDIR /w\nARG X=x\nCOPY --chown=1:2 --chmod=u+x --link --exclude=*.md ../a b* <<t <<'u' d/\n$X\nt\n$X\nu\n";
    let copy = copy(&Build::new(file));
    assert_eq!((copy.target.as_str(), copy.owner.as_deref(), copy.link), ("/w/d/", Some("1:2"), true));
    assert_eq!(copy.mode.as_ref().map(|mode| mode.apply(0o644, false)), Some(0o744));
    assert!(copy.exclude.matches("a.md") && !copy.exclude.matches("d/a.md"));
    let Item::Files { from: Source::Context, selection: Selection::Path(path), unpack: false } =
        &copy.items[0]
    else {
        panic!("{copy:?}")
    };
    assert_eq!(path, "/a");
    assert!(
        matches!(&copy.items[1], Item::Files { selection: Selection::Wildcard(one), .. } if one.pattern.matches("b.c"))
    );
    let text = |name: &str, content: &str| Item::Text { name: name.into(), content: content.into() };
    assert_eq!(copy.items[2..], [text("t", "x\n"), text("u", "$X\n")]);
}

#[test]
fn parents_begin_at_the_pivot() {
    let tree = |source: &str| {
        let copy = copy(&Build::new(&format!("FROM a\nCOPY --parents {source} /x/")));
        let Item::Files { selection, .. } = copy.items[0].clone() else { panic!("{copy:?}") };
        let path = selection.path();
        let Selection::Tree { root, include, is_required } = selection else { panic!("{selection:?}") };
        (root, include.matches("e/f"), is_required, path)
    };
    assert_eq!(tree("d/./e/f"), ("/d".into(), true, true, "/d/e/f".into()));
    assert_eq!(tree("d/**/f"), ("/".into(), false, false, "/d".into()));
    assert_eq!(tree("**/f"), ("/".into(), true, false, "/".into()));
    assert_eq!(tree("."), ("/".into(), true, true, "/".into()));
}

#[test]
fn additions_are_unpacked_or_fetched() {
    let digest = format!("sha256:{}", "0".repeat(64));
    let item = |arguments: &str| copy(&Build::new(&format!("FROM a\nADD {arguments} /x"))).items.remove(0);
    assert!(matches!(item("a.tar"), Item::Files { unpack: true, .. }));
    assert!(matches!(item("--unpack=false a.tar"), Item::Files { unpack: false, .. }));
    let Item::Url { name, checksum, unpack, .. } = item(&format!("--checksum={digest} https://h/a/b.tgz?c"))
    else {
        panic!()
    };
    assert_eq!((name.as_str(), checksum.unwrap().to_string(), unpack), ("b.tgz", digest, false));
    let Item::Git(git) = item("--keep-git-dir --checksum=ab https://h/r.git#main:sub") else { panic!() };
    assert_eq!(
        (git.remote.as_str(), git.checksum.as_deref(), git.keeps_git_dir),
        ("https://h/r.git", Some("ab"), Some(true))
    );
    assert_eq!(Mode::parse("644"), Some(Mode::Exact(0o644)));
}

#[test]
fn titles_are_those_of_buildkit() {
    let titles = |build: &Build| {
        let result = build.result().unwrap();
        let own = result.steps.iter().map(|step| step.title.clone());
        std::iter::once(result.from_title.clone())
            .chain(own)
            .filter(|title| !title.is_empty())
            .collect::<Vec<_>>()
    };
    let file = "FROM base\nENV A=1\nrun --mount=type=secret,id=s,env=S echo $A $B $S \\\n  x\nWORKDIR $A\nRUN <<E\na\nb\nE";
    assert_eq!(
        titles(&Build::new(file)),
        [
            "[1/4] FROM docker.io/library/base:latest",
            "[2/4] RUN --mount=type=secret,id=s,env=S echo 1 $B ****   x",
            "[3/4] WORKDIR 1",
            "[4/4] RUN <<E (a...)"
        ]
    );
    let mut several = Build::new("FROM a AS one\nFROM scratch\nARG TARGETARCH\nCOPY a /");
    several.options.shows_platform = true;
    assert_eq!(titles(&several), ["[linux/amd64 stage-1 1/1] COPY a /"]);
    several = several.target("one");
    assert_eq!(titles(&several), ["[linux/amd64 one 1/1] FROM docker.io/library/a:latest"]);
    let mut cross = Build::new("FROM --platform=$BUILDPLATFORM a\nARG TARGETARCH\nRUN x");
    cross.options.shows_platform = true;
    cross.options.target_platform = gantry_model::platform::Platform::new("linux", "arm64", None);
    assert_eq!(titles(&cross)[1], "[linux/amd64->arm64 2/2] RUN x");
}

#[test]
fn a_demand_names_what_is_read() {
    let demand = |file: &str| {
        let mut plan = Build::new(file).plan().unwrap();
        let stages: Vec<_> = plan.order().into_iter().map(|stage| plan.evaluate(stage).unwrap()).collect();
        RequiredPaths::for_source(&Source::Context, stages.iter().map(|stage| &**stage))
    };
    assert_eq!(demand("FROM a\nRUN x"), RequiredPaths::Nothing);
    assert_eq!(demand("FROM a\nCOPY a /b\nRUN --mount=target=/x y"), RequiredPaths::Everything);
    let paths = ["a", "c*"].map(str::to_owned).into();
    assert_eq!(demand("FROM a\nCOPY ./a /b\nRUN --mount=source=c*,target=/x y"), RequiredPaths::Paths(paths));
}

/// Stored and exported caches become useless when this text changes.
#[test]
fn the_text_of_a_key_is_fixed() {
    let operation = |line: &str| steps(&Build::new(&format!("FROM a\n{line}"))).pop().unwrap().operation;
    let copy = operation("COPY --chmod=u+x --exclude=*.md a* /b/");
    assert!(copy.key().unwrap().contains(r#""mode":[[2496,"+",73,false,null]]"#), "{:?}", copy.key());
    assert_eq!(copy.selection_key(), r#"[[[["wildcard","/a*"],false]],["*.md"]]"#);
    let run = operation("RUN --network=none a").key().unwrap();
    assert!(run.contains(r#""network":"none""#) && run.contains(r#""security":"sandbox""#), "{run}");
}

#[test]
fn keys_change_with_what_a_command_sees() {
    let key = |file: &str, proxy: &str| {
        let build = Build::new(&format!("FROM a AS s\nFROM a\n{file}")).arg("http_proxy", proxy);
        steps(&build).pop().unwrap().operation.key().unwrap()
    };
    let same = |one: &str, other: &str| key(one, "p") == key(other, "q");
    assert!(same("RUN a", "LABEL a=1\nCMD x\nRUN \\\n# b\n a"));
    assert!(same("RUN --mount=type=cache,id=a,target=/c a", "RUN --mount=type=cache,id=b,target=/c a"));
    assert!(same("COPY a/x /b", "COPY --from=s x /b"));
    for other in
        ["RUN a  b", "ARG V=1\nRUN a b", "USER u\nRUN a b", "WORKDIR /w\nRUN a b", "RUN --network=none a b"]
    {
        assert!(!same("RUN a b", other), "{other}");
    }
    assert!(!same("COPY a /b", "COPY --chmod=1 a /b") && !same("COPY a /b", "COPY a /b/"));
}
