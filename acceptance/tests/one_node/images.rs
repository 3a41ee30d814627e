//! Images: tags, removal, save and load, push to and pull from Gantry's own registry.

use acceptance::image::Image;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("images_tag_inspect_history_rmi", images_tag_inspect_history_rmi),
    case("save_and_load_round_trip", save_and_load_round_trip),
    case("push_and_pull_round_trip", push_and_pull_round_trip),
    full("pull_says_what_is_wrong", pull_says_what_is_wrong),
    full("images_in_use_are_kept", images_in_use_are_kept),
    case("login_asks_the_registry", login_asks_the_registry),
    full("images_of_other_tools_run", images_of_other_tools_run),
    full("an_image_is_mounted_in_another", an_image_is_mounted_in_another),
    case("replaced_images_are_collected_from_the_registry", replaced_images_are_collected_from_the_registry),
    case("a_hostile_archive_is_refused_whole", a_hostile_archive_is_refused_whole),
];

fn images_tag_inspect_history_rmi(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("tag {IMAGE} copy:one"));
    docker.ok(&format!("tag {IMAGE} copy:two"));
    assert_eq!(docker.ok("images -q copy").lines().count(), 2);
    let table = docker.ok("images --format table");
    assert!(table.contains("REPOSITORY") && table.contains("copy"), "{table}");
    let seen = docker.inspect("copy:one");
    assert_eq!(seen["Os"], "linux");
    assert!(seen["RootFS"]["Layers"].as_array().is_some_and(|l| l.len() == 1));
    assert!(seen["Size"].as_i64().is_some_and(|s| s > 100_000));
    assert!(docker.ok("history copy:one").contains("IMAGE"));
    let created: jiff::Timestamp =
        seen["Created"].as_str().and_then(|time| time.parse().ok()).expect("a time");
    let older_than = |time| docker.ok(&format!("images -q --filter until={time} copy")).lines().count();
    assert_eq!([created, created + jiff::SignedDuration::from_micros(1)].map(older_than), [0, 2]);
    assert!(docker.ok("rmi copy:one").contains("Untagged: copy:one"));
    docker.ok("rmi copy:two");
    assert!(docker.fails("rmi copy:two").err.contains("No such image: copy:two"));
    assert!(docker.fails(&format!("tag {IMAGE} UPPER:case")).err.contains("UPPER"));
}

fn save_and_load_round_trip(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("tag {IMAGE} packed:1"));
    let file = nodes.path("packed.tar");
    docker.ok(&format!("save -o {} packed:1", file.display()));
    let id = docker.ok_args(&["image", "inspect", "--format", "{{.Id}}", "packed:1"]);
    docker.ok("rmi packed:1");
    let said = docker.ok(&format!("load -i {}", file.display()));
    assert!(said.contains("Loaded image: packed:1"), "{said}");
    assert_eq!(docker.ok_args(&["image", "inspect", "--format", "{{.Id}}", "packed:1"]), id);
    assert_eq!(docker.ok("run --rm packed:1 echo loaded"), "loaded");
    docker.ok("rmi packed:1");
}

fn push_and_pull_round_trip(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let name = format!("{}/team/app:1", nodes.registry());
    // Use a fresh image with a single tag, so that removing it deletes its layer and the pull must download
    // it.
    docker.ok_args(&["run", "--name", "made", IMAGE, "sh", "-c", "head -c 3000000 /dev/urandom > /random"]);
    docker.ok(&format!("commit made {name}"));
    docker.ok("rm made");
    let pushed = docker.ok(&format!("push {name}"));
    assert!(pushed.contains("digest: sha256:"), "{pushed}");
    assert!(docker.ok(&format!("push {name}")).contains("Layer already exists"));
    docker.ok(&format!("rmi {name}"));
    let pulled = docker.ok(&format!("pull {name}"));
    assert!(pulled.contains("Digest: sha256:") && pulled.contains("Downloaded newer image"), "{pulled}");
    assert!(docker.ok(&format!("pull {name}")).contains("Image is up to date"));
    assert_eq!(docker.ok(&format!("run --rm {name} stat -c %s /random")), "3000000");
    let digest = docker.ok_args(&["image", "inspect", "--format", "{{index .RepoDigests 0}}", &name]);
    assert!(digest.contains("/team/app@sha256:"), "{digest}");
    docker.ok(&format!("rmi {name}"));
    docker.ok(&format!("pull {digest}"));
    docker.ok(&format!("rmi {digest}"));
}

fn pull_says_what_is_wrong(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let missing = docker.fails(&format!("pull {}/no/such:tag", nodes.registry()));
    assert!(
        missing.err.contains("no/such") && missing.err.contains("not found")
            || missing.err.contains("manifest unknown"),
        "{}",
        missing.err
    );
    let refused = docker.fails("pull 127.0.0.1:1/a/b:1");
    assert!(refused.err.contains("127.0.0.1:1") && refused.err.contains("refused"), "{}", refused.err);
    assert!(docker.fails("pull a//b").err.contains("invalid reference format"));
}

fn images_in_use_are_kept(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("create --name keeper {IMAGE}"));
    let id = docker.ok_args(&["image", "inspect", "--format", "{{.Id}}", IMAGE]);
    let refused = docker.fails(&format!("rmi {id}"));
    assert!(refused.err.contains("conflict") && refused.err.contains("container"), "{}", refused.err);
    docker.ok("image prune -a -f --filter until=1h");
    docker.ok(&format!("image inspect {IMAGE}"));
    docker.ok("rm keeper");
}

fn login_asks_the_registry(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let answer =
        docker.with_input(&format!("login -u someone --password-stdin {}", nodes.registry()), b"secret");
    assert_eq!(answer.code, 0, "{}", answer.err);
    assert!(answer.out.contains("Login Succeeded"), "{}", answer.out);
    docker.ok(&format!("logout {}", nodes.registry()));
    assert_ne!(docker.with_input("login -u someone --password-stdin 127.0.0.1:1", b"secret").code, 0);
}

fn images_of_other_tools_run(nodes: &Nodes) {
    let docker = nodes.docker(1);
    // The first entry that `tar -C $(mktemp -d) -c .` writes: the private directory itself.
    let mut root = tar::Header::new_gnu();
    root.set_entry_type(tar::EntryType::Directory);
    root.set_path("./").unwrap_or_else(|e| panic!("name: {e}"));
    root.set_mode(0o700);
    root.set_size(0);
    root.set_cksum();
    let rootfs = [root.as_bytes().as_slice(), &acceptance::image::sample_rootfs()].concat();
    Image::new(&rootfs).change("VOLUME data").change("ENV PATH=/usr/bin:/bin").import(docker, "private:1");
    let seen =
        docker.ok_args(&["run", "--rm", "-u", "1000", "private:1", "stat", "-c", "%a %u", "/", "/data"]);
    assert_eq!(seen, "755 0\n755 0");
    docker.ok("run --name made private:1 true");
    docker.ok_args(&["commit", "-c", "ENV PATH=/opt/${NONE:-bin}:$PATH NEW=$PATH", "made", "changed:1"]);
    let env = docker.inspect("changed:1")["Config"]["Env"].clone();
    assert_eq!(env, serde_json::json!(["PATH=/opt/bin:/usr/bin:/bin", "NEW=/usr/bin:/bin"]));
    let refused = docker.fails("commit -c RUN made changed:2").err;
    assert!(refused.contains("RUN is not a valid change command"), "{refused}");
    docker.ok("rm -v made");
    docker.ok("rmi changed:1 private:1");
}

fn an_image_is_mounted_in_another(nodes: &Nodes) {
    let docker = nodes.docker(1);
    docker.ok(&format!("tag {IMAGE} tools:1"));
    let mount = "type=image,source=tools:1,target=/tools";
    let script = "test -x /tools/bin/busybox && stat -c %a /tools && ! touch /tools/x";
    let seen = docker.ok_args(&["run", "--name", "user", "--mount", mount, IMAGE, "sh", "-c", script]);
    assert_eq!(seen, "755");
    let shown = docker.inspect("user")["Mounts"][0].clone();
    assert_eq!((&shown["Type"], &shown["RW"]), (&"image".into(), &false.into()), "{shown}");
    docker.ok("restart -t 0 user");
    docker.ok("rm -f user");
    let part = format!("{mount},image-subpath=etc");
    let seen = docker.ok_args(&["run", "--rm", "--mount", &part, IMAGE, "ls", "/tools"]);
    assert!(seen.contains("passwd"), "{seen}");
    let missing = "type=image,source=none:1,target=/tools";
    let refused = docker.try_run(["run", "--rm", "--mount", missing, IMAGE, "true"]);
    assert!(refused.code != 0 && refused.err.contains("none:1"), "{}", refused.err);
    docker.ok("rmi tools:1");
}

fn replaced_images_are_collected_from_the_registry(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let name = format!("{}/replaced/app:1", nodes.registry());
    let mut digests = Vec::new();
    for number in ["1", "2", "3"] {
        docker.ok(&format!("run --name made {IMAGE} sh -c echo>/{number}"));
        docker.ok(&format!("commit made {name}"));
        docker.ok("rm made");
        let pushed = docker.ok(&format!("push {name}"));
        let digest = pushed.split("digest: ").nth(1).and_then(|rest| rest.split_whitespace().next());
        digests.push(digest.unwrap_or_else(|| panic!("no digest: {pushed}")).to_owned());
        docker.ok(&format!("rmi {name}"));
    }
    let data = nodes.playground().nodes[0].data.join("registry").display().to_string();
    let gc = ["registry", "gc", "--data", &data, "--keep-untagged", "0s", "--keep-last", "1"];
    let said = acceptance::docker::answer(
        std::process::Command::new(acceptance::nodes::gantry())
            .args(gc)
            .output()
            .unwrap_or_else(|e| panic!("start gantry: {e}")),
    );
    assert!(said.code == 0 && said.out.contains("Removed 1 manifest(s)"), "{} {}", said.out, said.err);
    let repository = format!("{}/replaced/app", nodes.registry());
    assert!(docker.fails(&format!("pull {repository}@{}", digests[0])).err.contains("not found"));
    for digest in &digests[1..] {
        docker.ok(&format!("pull {repository}@{digest}"));
        docker.ok(&format!("rmi {repository}@{digest}"));
    }
}

fn a_hostile_archive_is_refused_whole(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let target = nodes.path("escaped");
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    // `append_data` refuses such names, so the header is written directly.
    let name = format!("../../../../../../../../..{}", target.display());
    header.as_gnu_mut().unwrap_or_else(|| panic!("no GNU header")).name[..name.len()]
        .copy_from_slice(name.as_bytes());
    header.set_size(4);
    header.set_mode(0o644);
    header.set_cksum();
    archive.append(&header, &b"evil"[..]).unwrap_or_else(|e| panic!("write: {e}"));
    let bytes = archive.into_inner().unwrap_or_else(|e| panic!("write: {e}"));
    let answer = docker.with_input("import - hostile:1", &bytes);
    assert!(!target.exists(), "an archive wrote outside its root: {}", answer.err);
    let before = docker.ok("images -aq");
    let cut = nodes.path("cut.tar");
    docker.ok(&format!("save -o {} {IMAGE}", cut.display()));
    let whole = std::fs::read(&cut).unwrap_or_default();
    std::fs::write(&cut, &whole[..whole.len() / 2]).unwrap_or_else(|e| panic!("write: {e}"));
    assert_ne!(docker.try_run(["load", "-i", &cut.display().to_string()]).code, 0);
    assert_eq!(docker.ok("images -aq"), before);
    // The daemon refuses the archive at its first block. The client is still sending then, but must receive
    // the reason.
    let junk = vec![b'x'; 20 << 20];
    let answer = docker.with_input("load", &junk);
    assert!(answer.code != 0 && answer.err.contains("load images from the archive"), "{}", answer.err);
}
