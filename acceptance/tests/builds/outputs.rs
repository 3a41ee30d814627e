//! Build outputs and exporters.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::docker::Docker;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

const PROVENANCE: &str = "https://slsa.dev/provenance/v1";
const PACKAGES: &str = "https://spdx.dev/Document";

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    case("results_become_files_of_the_client", results_become_files_of_the_client),
    full("images_become_archives_that_can_be_loaded", images_become_archives_that_can_be_loaded),
    full("another_compression_gives_a_warning", another_compression_gives_a_warning),
    full(
        "an_image_becomes_a_folder_with_which_a_build_begins",
        an_image_becomes_a_dir_with_which_a_build_begins,
    ),
    case("an_image_is_pushed_to_the_clusters_registry", an_image_is_pushed_to_the_clusters_registry),
    case("a_pushed_image_says_how_it_was_made", a_pushed_image_says_how_it_was_made),
    full(
        "an_image_that_is_pushed_later_still_says_how_it_was_made",
        an_image_that_is_pushed_later_still_says_how_it_was_made,
    ),
    full("what_has_no_effect_is_told", what_has_no_effect_is_told),
    full("the_client_says_whether_platforms_have_folders", the_client_says_whether_platforms_have_dirs),
    full("each_output_has_its_own_names", each_output_has_its_own_names),
    case("an_archive_has_all_platforms", an_archive_has_all_platforms),
    full("a_loaded_image_is_a_cache", a_loaded_image_is_a_cache),
    full("a_client_learns_the_image", a_client_learns_the_image),
    full("images_for_several_platforms_leave_together", images_for_several_platforms_leave_together),
];

fn results_become_files_of_the_client(bench: &Fixture) {
    let project = Project::new(&format!(
        "FROM {IMAGE} AS make\nRUN mkdir -p /out/d && echo one >/out/one && ln /out/one /out/d/same && ln -s one /out/link\n\
         FROM scratch\nCOPY --from=make /out /\n"
    ));
    for (name, docker) in [("stock", bench.docker()), ("own", bench.gantry()), ("debians", bench.debians())] {
        let dir = bench.nodes.path(name);
        let archive = dir.with_extension("tar");
        project.build(&docker, &format!("-o type=local,dest={}", dir.display()));
        let read =
            |path: &str| std::fs::read_to_string(dir.join(path)).unwrap_or_else(|e| panic!("{path}: {e}"));
        assert_eq!(
            (read("one"), read("d/same"), read("link")),
            ("one\n".into(), "one\n".into(), "one\n".into())
        );
        project.build(&docker, &format!("-o type=tar,dest={}", archive.display()));
        let listed = wait::output(Command::new("tar").arg("-tf").arg(&archive));
        let listed = listed.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        assert!(listed.as_ref().is_ok_and(|list| list.contains("d/same")), "{listed:?}");
    }
}

fn images_become_archives_that_can_be_loaded(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN echo packed >/f\n"));
    for docker in [bench.docker(), bench.gantry()] {
        for kind in ["docker", "oci"] {
            let archive = bench.nodes.path("image.tar").display().to_string();
            project.build(
                &docker,
                &format!("-o type={kind},dest={archive},name=packed:{kind} --iidfile {archive}.id"),
            );
            let loaded = docker.ok(&format!("load -i {archive}"));
            assert!(loaded.contains(&format!("packed:{kind}")), "{loaded}");
            assert_eq!(docker.ok(&format!("run --rm packed:{kind} cat /f")), "packed");
            let id = docker.ok(&format!("images -q --no-trunc packed:{kind}"));
            assert_eq!(std::fs::read_to_string(format!("{archive}.id")).ok(), Some(id));
            docker.ok(&format!("rmi packed:{kind}"));
        }
    }
}

fn what_has_no_effect_is_told(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN [ $(hostname) = mine ]\n"));
    let told = |docker: &Docker, flags: &str| {
        project.build(docker, &format!("--build-arg BUILDKIT_SANDBOX_HOSTNAME=mine {flags}"))
    };
    for docker in [bench.docker(), bench.gantry()] {
        let cache = told(&docker, "--cache-to type=gha,url=http://127.0.0.1:1,token=t");
        assert!(cache.contains("type gha has no effect"), "{cache}");
        let mode = told(&docker, "-t told --cache-to type=inline,mode=max");
        assert!(mode.contains("mode=max has no effect on an inline cache"), "{mode}");
        let plain = told(&docker, "-t told");
        assert!(!plain.contains("no effect"), "{plain}");
    }
    let dir = bench.nodes.path("mistyped");
    let mode = told(&bench.gantry(), &format!("--cache-to type=local,mode=maxx,dest={}", dir.display()));
    assert!(mode.contains("WARNING: mode=maxx has no effect: unknown cache mode. Use min or max."), "{mode}");
    let attribute = told(&bench.docker(), "-o type=image,name=told,store=false");
    assert!(attribute.contains("store=false has no effect"), "{attribute}");
}

fn the_client_says_whether_platforms_have_dirs(bench: &Fixture) {
    let project =
        Project::new("FROM scratch\nARG TARGETARCH\nARG NAME=$TARGETARCH\nCOPY f /bin/$NAME\n").with("f", "");
    let dir = bench.nodes.path("split");
    let (to, both) = (format!("dest={},platform-split", dir.display()), "--platform linux/amd64,linux/arm64");
    project.build(&bench.docker(), &format!("{both} -o type=local,{to}=false"));
    project.build(&bench.docker(), &format!("--platform linux/s390x -o type=local,{to}=true"));
    for file in ["bin/amd64", "bin/arm64", "linux_s390x/bin/s390x"] {
        assert!(dir.join(file).exists(), "{file}");
    }
    for kind in ["local", "tar"] {
        let output = format!("type={kind},platform-split=false,dest={}", dir.join(kind).display());
        let clash = project.try_build(&bench.docker(), &format!("{both} --build-arg NAME=same -o {output}"));
        assert!(
            clash.code != 0 && clash.err.contains("multiple platforms contain /bin/same"),
            "{}",
            clash.err
        );
    }
}

fn each_output_has_its_own_names(bench: &Fixture) {
    let project = Project::new("FROM scratch\nCOPY f /f\n").with("f", "names");
    for (client, docker) in [("stock", bench.docker()), ("own", bench.gantry())] {
        let (name, archive) = (
            format!("{}/{client}", bench.nodes.registry()),
            bench.nodes.path("names.tar").display().to_string(),
        );
        let outputs = [
            format!("image,name={name}-public,push=true"),
            format!("image,name={name}-kept,push=false"),
            format!("docker,name={name}-packed,dest={archive}"),
        ];
        project.build(&docker, &outputs.map(|output| format!("-o type={output}")).join(" "));
        let works = |operation: &str| {
            ["public", "kept", "packed"]
                .map(|end| docker.try_run([operation, &format!("{name}-{end}")]).code == 0)
        };
        assert_eq!(
            (works("inspect"), works("pull")),
            ([true, true, false], [true, false, false]),
            "{client}"
        );
        assert_eq!(
            docker.ok(&format!("load -q -i {archive}")),
            format!("Loaded image: {name}-packed:latest")
        );
    }
}

fn an_archive_has_all_platforms(bench: &Fixture) {
    let project = Project::new("FROM scratch\nLABEL archived=all\nCOPY f /f\n").with("f", "all");
    let (docker, archive) = (bench.gantry(), bench.nodes.path("all.tar").display().to_string());
    project
        .build(&docker, &format!("--platform linux/amd64,linux/arm64 -o type=oci,name=all,dest={archive}"));
    assert_eq!(docker.ok("images -aq -f label=archived=all"), "");
    docker.ok(&format!("load -i {archive}"));
    for platform in ["linux/amd64", "linux/arm64"] {
        let container = docker.ok(&format!("create --pull never --platform {platform} all /f"));
        docker.ok(&format!("rm {container}"));
    }
}

fn a_loaded_image_is_a_cache(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN cat /proc/sys/kernel/random/uuid >/loaded\n"));
    let (docker, archive) = (bench.docker(), bench.nodes.path("cache.tar").display().to_string());
    project.build(&docker, "-t loaded --cache-to type=inline");
    let drawn = docker.ok("run --rm loaded cat /loaded");
    for line in [
        &format!("save -o {archive} loaded"),
        "rmi loaded",
        "builder prune -af",
        &format!("load -i {archive}"),
    ] {
        docker.ok(line);
    }
    let told = project.build(&docker, "-t again --cache-from loaded");
    docker.ok("rmi loaded");
    assert_eq!(docker.ok("run --rm again cat /loaded"), drawn, "{told}");
    docker.ok(&format!("save -o {archive} again"));
}

fn another_compression_gives_a_warning(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN echo packed >/f\n"));
    for (name, docker) in [("stock", bench.docker()), ("own", bench.gantry())] {
        let archive = bench.nodes.path(&format!("zstd-{name}.tar")).display().to_string();
        let told =
            project.build(&docker, &format!("-o type=oci,dest={archive},name=zstd:{name},compression=zstd"));
        assert!(told.contains("compression=zstd has no effect"), "{name}: {told}");
        docker.ok(&format!("load -i {archive}"));
        assert_eq!(docker.ok(&format!("run --rm zstd:{name} cat /f")), "packed");
    }
}

fn an_image_becomes_a_dir_with_which_a_build_begins(bench: &Fixture) {
    let user = Project::new("FROM base\nCOPY --from=old /f /old\nRUN cat /old /f >/both\n");
    let clients = [("stock", bench.docker()), ("own", bench.gantry())];
    for ((name, writer), (_, reader)) in clients.iter().zip(clients.iter().rev()) {
        let dir = bench.nodes.path(&format!("layout-{name}")).display().to_string();
        for tag in ["1", "2"] {
            let base = Project::new(&format!("FROM {IMAGE}\nENV TAG={tag}\nRUN echo {name}{tag} >/f\n"));
            base.build(writer, &format!("-o type=oci,tar=false,dest={dir},name=base:{tag}"));
        }
        writer.ok("builder prune -af");
        let contexts =
            format!("--build-context base=oci-layout://{dir}:2 --build-context old=oci-layout://{dir}:1");
        user.build(reader, &format!("{contexts} -t user:1"));
        assert_eq!(reader.ok("run --rm user:1 cat /both"), format!("{name}1\n{name}2"));
        assert!(reader.ok("inspect -f {{.Config.Env}} user:1").contains("TAG=2"));
        assert_eq!(reader.ok("images -q base"), "", "it is no image of the node");
        reader.ok("rmi user:1");
        writer.ok("builder prune -af");
        // The node still has the base layer, but must not expose it to a client that cannot supply it.
        let blobs = std::fs::read_dir(format!("{dir}/blobs/sha256")).expect("blobs").flatten();
        let largest = blobs.max_by_key(|blob| blob.metadata().map_or(0, |data| data.len())).expect("a blob");
        std::fs::remove_file(largest.path()).expect("remove a blob");
        let answer = user.try_build(reader, &contexts);
        let is_named = answer.err.contains(&*largest.file_name().to_string_lossy());
        assert!(answer.code != 0 && is_named, "{}", answer.err);
    }
}

fn an_image_is_pushed_to_the_clusters_registry(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN echo pushed >/f\n"));
    for (tag, docker) in [("stock", bench.docker()), ("own", bench.gantry())] {
        let name = format!("{}/shop:{tag}", bench.nodes.registry());
        let told = project.build(&docker, &format!("--push -t {name}"));
        assert!(told.contains(&format!("pushing {name}")), "{told}");
        docker.ok(&format!("rmi {name}"));
        assert_eq!(docker.ok(&format!("run --rm {name} cat /f")), "pushed");
    }
}

/// Creates a project with one Debian package and an extra Dockerfile `line`.
fn packaged(line: &str) -> Project {
    let status = "Package: hello\nStatus: install ok installed\nVersion: 2.10-3\nArchitecture: amd64\n";
    Project::new(&format!("FROM {IMAGE}\n{line}COPY status /var/lib/dpkg/status\n")).with("status", status)
}

/// Returns an image's attestations from the cluster registry, keyed by predicate type. Removes the local
/// image.
fn statements(bench: &Fixture, docker: &Docker, repository: &str) -> BTreeMap<String, Value> {
    let registry = bench.nodes.registry();
    let get = |path: &str| -> Value {
        let answer = bench.nodes.on_node(1, &format!("http://{registry}/v2/{repository}/{path}"));
        serde_json::from_str(&answer).unwrap_or_else(|e| panic!("{path}: {e}: {answer}"))
    };
    let name = format!("{registry}/{repository}:1");
    let pushed = docker.ok_args(&["inspect", "--format", "{{index .RepoDigests 0}}", &name]);
    let digest = pushed.split('@').next_back().unwrap_or_default().to_owned();
    docker.ok(&format!("rmi {name}"));
    let list = get(&format!("referrers/{digest}"));
    let manifests = list["manifests"].as_array().cloned().unwrap_or_default();
    let count = manifests.len();
    let statements = manifests.into_iter().map(|entry| {
        let manifest = get(&format!("manifests/{}", entry["digest"].as_str().unwrap_or_default()));
        let statement =
            get(&format!("blobs/{}", manifest["layers"][0]["digest"].as_str().unwrap_or_default()));
        let subject = &statement["subject"][0];
        assert_eq!(format!("sha256:{}", subject["digest"]["sha256"].as_str().unwrap_or_default()), digest);
        assert!(subject["name"].as_str().is_some_and(|name| name.contains(repository)), "{subject}");
        let kind = entry["annotations"]["in-toto.io/predicate-type"].as_str().unwrap_or_default();
        (kind.to_owned(), statement["predicate"].clone())
    });
    let statements: BTreeMap<_, _> = statements.collect();
    assert_eq!(statements.len(), count, "one of each kind");
    statements
}

fn a_pushed_image_says_how_it_was_made(bench: &Fixture) {
    let project = packaged("ARG COLOUR\n");
    for (tag, docker) in [("stock", bench.docker()), ("own", bench.gantry())] {
        let repository = format!("said/{tag}");
        let said = |flags: &str| {
            let name = format!("{}/{repository}:1", bench.nodes.registry());
            project.build(&docker, &format!("--push -t {name} --build-arg COLOUR=red --no-cache {flags}"));
            statements(bench, &docker, &repository)
        };
        let usual = said("");
        let made = &usual[PROVENANCE]["buildDefinition"];
        let base = made["resolvedDependencies"][0]["uri"].as_str().unwrap_or_default();
        assert!(usual.len() == 1 && base.starts_with("pkg:docker/sample@1?"), "{usual:#?}");
        assert!(!made.to_string().contains("red"), "{made:#}");
        let whole = said("--provenance=mode=max --sbom=true");
        assert!(whole[PROVENANCE].to_string().contains("red"), "{whole:#?}");
        assert!(whole[PACKAGES].to_string().contains("pkg:deb/linux/hello@2.10-3"), "{whole:#?}");
        assert!(said("--provenance=false").is_empty());
    }
}

fn an_image_that_is_pushed_later_still_says_how_it_was_made(bench: &Fixture) {
    const SECRET: &str = "treasure-58c1";
    let project = packaged("RUN --mount=type=secret,id=word,env=WORD test -n \"$WORD\"\n");
    let secret = bench.nodes.path("word");
    std::fs::write(&secret, SECRET).unwrap_or_else(|e| panic!("write a secret: {e}"));
    for (tag, docker) in [("stock", bench.docker()), ("own", bench.gantry())] {
        let (first, repository) = (format!("later:{tag}"), format!("later/{tag}"));
        let flags = format!("--provenance=mode=max --sbom=true --secret id=word,src={}", secret.display());
        project.build(&docker, &format!("-t {first} {flags}"));
        bench.nodes.kill_daemon(1);
        bench.nodes.start_daemon(1);
        // The attestations that the client requests by default have no effect.
        project.build(&docker, &format!("-t {first} --secret id=word,src={}", secret.display()));
        let name = format!("{}/{repository}:1", bench.nodes.registry());
        docker.ok(&format!("tag {first} {name}"));
        docker.ok(&format!("push {name}"));
        docker.ok(&format!("push {name}"));
        let said = statements(bench, &docker, &repository);
        assert!(said[PROVENANCE].to_string().contains("type=secret"), "the Dockerfile is there: {said:#?}");
        assert!(said[PACKAGES].to_string().contains("pkg:deb/linux/hello@2.10-3"), "{said:#?}");
        assert!(!format!("{said:?}").contains(SECRET), "{said:#?}");
        docker.ok(&format!("rmi {first}"));
    }
}

fn a_client_learns_the_image(bench: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nENV LEARNT=1\n"));
    for docker in [bench.docker(), bench.gantry()] {
        let (id, metadata) = (bench.nodes.path("id"), bench.nodes.path("metadata.json"));
        let arguments =
            format!("-t learnt --iidfile {} --metadata-file {}", id.display(), metadata.display());
        project.build(&docker, &arguments);
        let id = std::fs::read_to_string(&id).unwrap_or_else(|e| panic!("{e}"));
        assert_eq!(docker.ok(&format!("inspect --format {{{{.Id}}}} {id}")), id);
        let metadata = std::fs::read_to_string(&metadata).unwrap_or_else(|e| panic!("{e}"));
        assert!(metadata.contains(&id), "{metadata}");
        let path = project.path().display().to_string();
        assert_eq!(docker.ok(&format!("build -q {path}")), id);
    }
}

fn images_for_several_platforms_leave_together(bench: &Fixture) {
    const BOTH_PLATFORMS: &str = "--platform linux/amd64,linux/arm64";
    let project =
        Project::new("FROM --platform=$BUILDPLATFORM scratch\nARG TARGETARCH\nCOPY $TARGETARCH /machine\n")
            .with("amd64", "amd64")
            .with("arm64", "arm64");
    let name = format!("{}/machines:1", bench.nodes.registry());
    for docker in [bench.docker(), bench.gantry()] {
        project.build(&docker, &format!("{BOTH_PLATFORMS} --push -t {name}"));
        docker.ok(&format!("rmi {name}"));
        for machine in ["arm64", "amd64"] {
            docker.ok(&format!("pull --platform linux/{machine} {name}"));
            assert_eq!(docker.ok(&format!("inspect --format {{{{.Architecture}}}} {name}")), machine);
            docker.ok(&format!("rmi {name}"));
        }
    }
    let (docker, gantry) = (bench.docker(), bench.gantry());
    for client in [&docker, &gantry] {
        project.build(client, &format!("{BOTH_PLATFORMS} --load -t {name}"));
        assert_eq!(docker.ok(&format!("images -q {name}")).lines().count(), 1);
        for machine in ["amd64", "arm64"] {
            let inspect =
                format!("image inspect --platform linux/{machine} --format {{{{.Architecture}}}} {name}");
            assert_eq!(docker.ok(&inspect), machine);
            let container = docker.ok(&format!("create --platform linux/{machine} {name} /machine"));
            assert_eq!(docker.ok(&format!("cp {container}:/machine -")).matches(machine).count(), 1);
            docker.ok(&format!("rm {container}"));
        }
        for lister in [&docker, &gantry] {
            let tree = lister.ok(&format!("images --tree {name}"));
            assert!(["linux/amd64", "linux/arm64"].iter().all(|platform| tree.contains(platform)), "{tree}");
        }
        let other = docker.ok(&format!("create --platform linux/arm64 {name} /machine"));
        let refused = docker.fails(&format!("rmi {name}"));
        assert!(refused.err.contains(&other[..12]), "{refused:?}");
        docker.ok(&format!("rm {other}"));
        docker.ok(&format!("push {name}"));
        docker.ok(&format!("rmi --platform linux/arm64 {name}"));
        let gone = docker.fails(&format!("image inspect --platform linux/arm64 {name}"));
        assert!(gone.err.contains("linux/arm64"), "{gone:?}");
        docker.ok(&format!("rmi {name}"));
        docker.ok(&format!("pull --platform linux/arm64 {name}"));
        docker.ok(&format!("rmi {name}"));
    }
    const EPOCH_ARG: &str = "--build-arg SOURCE_DATE_EPOCH=1000000000";
    let (dir, archive) = (bench.nodes.path("machines"), bench.nodes.path("machines.tar"));
    project.build(&docker, &format!("{BOTH_PLATFORMS} {EPOCH_ARG} -o {}", dir.display()));
    project.build(&docker, &format!("{BOTH_PLATFORMS} {EPOCH_ARG} -o type=tar,dest={}", archive.display()));
    let listed = wait::output(Command::new("tar").args(["--utc", "-tvf"]).arg(&archive));
    let listed = listed.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let listed = listed.unwrap_or_else(|e| panic!("list the archive: {e}"));
    assert!(listed.lines().all(|line| line.contains("2001-09-09 01:46")), "{listed}");
    for machine in ["amd64", "arm64"] {
        let file = format!("linux_{machine}/machine");
        assert!(listed.contains(&file), "{listed}");
        let made = std::fs::metadata(dir.join(&file)).and_then(|file| file.modified());
        let made = made.unwrap_or_else(|e| panic!("{file}: {e}"));
        assert_eq!(made, UNIX_EPOCH + Duration::from_secs(1_000_000_000));
    }
    project.build(&bench.docker(), &format!("{BOTH_PLATFORMS} -o type=oci,dest={}", archive.display()));
    let index = wait::output(Command::new("tar").arg("-xOf").arg(&archive).arg("index.json"));
    let index = index.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    assert!(index.as_ref().is_ok_and(|text| text.contains("image.index")), "{index:?}");
}
