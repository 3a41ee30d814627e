//! Verification of images signed by the real cosign and notation. Each test gets a node with its own policy.

mod fixture;

use acceptance::nodes::{IMAGE, Nodes};
use acceptance::registry_link::{self, RegistryLink};
use acceptance::suite::{Case, case, full};
use acceptance::{cluster, fixtures, plugin, wait};
use fixture::Fixture;
use serde_json::{Value, json};
use std::time::Duration;

pub const CASES: &[Case<Nodes>] = &[
    case("signatures_of_cosign_count_for_their_own_image_and_signer", signatures_of_cosign)
        .requires(fixtures::micromamba),
    full("signatures_of_notation_count_until_they_expire", signatures_of_notation),
    full("no_way_to_pull_fetches_a_layer_without_signatures", no_way_to_pull_without_signatures),
    full("signatures_are_needed_of_plugins_caches_applications_and_mirrors_too", plugins_caches_and_mirrors),
    full("signatures_are_needed_of_images_from_other_nodes_too", other_nodes).requires(fixtures::micromamba),
];

const LEGACY_FORMAT_FLAG: &str = "--new-bundle-format=false";

fn signatures_of_cosign(_: &Nodes) {
    let fixture = Fixture::new();
    fixture.cosign("import-key-pair --key anna.key --output-key-prefix sealed");
    let sign = |repository: &str, flags: &str| {
        let image = fixture.push(repository);
        fixture.cosign(&format!("sign {} --key sealed.key {flags} {image}", fixture::OFFLINE));
        image
    };
    let tagged =
        sign("tagged", &format!("{LEGACY_FORMAT_FLAG} --certificate anna.crt --certificate-chain chain.crt"));
    let bundled = sign("bundled", "--certificate anna.crt");
    let referring = sign("referring", &format!("{LEGACY_FORMAT_FLAG} --registry-referrers-mode oci-1-1"));
    fixture.needs(json!([{"key": "bert.pub"}, {"key": "anna.pub"}]));
    for (image, format) in [(&tagged, "cosign"), (&bundled, "cosign bundle"), (&referring, "cosign")] {
        assert!(fixture.verify(image).ends_with(&format!("Signed by anna.pub ({format})")));
    }
    fixture.needs(json!([{"key": "bert.pub"}]));
    fixture.is_refused(&bundled, "does not match signer bert.pub: the key does not match");

    // A bundle cannot carry intermediate certificates.
    fixture.needs(json!([{"authority": "root.crt", "identity": "anna@example.test"}]));
    assert!(fixture.verify(&tagged).ends_with("Signed by anna@example.test (cosign)"));
    fixture.is_refused(&referring, "it has no certificate");
    fixture.needs(json!([{"authority": "chain.crt", "identity": "anna@example.test"}]));
    fixture.verify(&bundled);
    fixture.needs(json!([{"authority": "root.crt", "identity": "bert@example.test"}]));
    fixture.is_refused(&tagged, "the signing certificate was issued to");
    fixture.needs(json!([{"authority": "bert.crt"}]));
    fixture.is_refused(&tagged, "its certificate is not trusted");
    let both =
        [json!({"authority": "root.crt", "identity": "anna@example.test"}), json!({"key": "anna.pub"})];
    fixture.policy(json!([{"images": "*", "needs": "all", "signers": both}]));
    fixture
        .is_refused(&tagged, "matches anna.pub, but the signing key is already counted for another signer. Each signer needs a distinct key");

    fixture.needs(json!([{"key": "anna.pub"}]));
    fixture.nodes.docker(1).ok(&format!("pull --all-tags {}", fixture.name("tagged")));
    assert!(fixture.verify(&format!("--format json {tagged}")).contains(r#""Signer":"anna.pub""#));
    let other = fixture.push_other("tagged");
    let place =
        |tag: &str| format!("tagged/manifests/{}.sig", fixture.digest("tagged", tag).replace(':', "-"));
    fixture.put(&place("other"), &fixture.get(&place("1")));
    fixture.is_refused(&other, "found a signature for a different image");

    // A platform manifest's signature is valid in any index, but only for that platform.
    let entry = |tag: &str, architecture: &str| {
        let text = fixture.get(&format!("tagged/manifests/{tag}"));
        let kind = &serde_json::from_str::<Value>(&text).expect("a manifest")["mediaType"];
        let platform = json!({"os": "linux", "architecture": architecture});
        json!({"mediaType": kind, "digest": fixture.digest("tagged", tag), "size": text.len(), "platform": platform})
    };
    let manifests = [entry("1", "riscv64"), entry("other", "s390x")];
    let index = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": manifests});
    fixture.put("tagged/manifests/both", &index.to_string());
    let both = fixture.name("tagged:both");
    assert!(
        fixture.verify(&format!("--platform linux/riscv64 {both}")).ends_with(&fixture.digest("tagged", "1"))
    );
    fixture.is_refused(&format!("--platform linux/s390x {both}"), "needs a signature by anna.pub");
    fixture.cosign(&format!("sign {} --key sealed.key {both}", fixture::OFFLINE));
    fixture.verify(&format!("--platform linux/s390x {both}"));

    let attested = fixture.push("attested");
    fixture.write("predicate.json", "{}");
    let flags = "--key sealed.key --predicate predicate.json --type https://example.test/is-bad";
    fixture.cosign(&format!("attest {} {flags} {attested}", fixture::OFFLINE));
    fixture.is_refused(&attested, "needs a signature by anna.pub");
}

fn signatures_of_notation(_: &Nodes) {
    let fixture = Fixture::new();
    fixture.notation("cert generate-test rsa");
    let sign = |repository: &str, flags: &str| {
        let image = fixture.push(repository);
        fixture.notation(&format!("sign --insecure-registry {flags} {image}"));
        image
    };
    let (anna, rsa) = (
        json!({"authority": "root.crt", "subject": {"CN": "anna"}}),
        json!({"authority": "notation/localkeys/rsa.crt"}),
    );
    for (format, shown) in [("jws", "JWS"), ("cose", "COSE")] {
        let image = sign(format, &format!("--key anna --signature-format {format} --expiry 1h"));
        fixture.needs(json!([anna]));
        assert!(fixture.verify(&image).ends_with(&format!("Signed by root.crt (notation {shown})")));
        fixture.needs(json!([{"authority": "root.crt", "subject": {"CN": "anna", "O": "others"}}]));
        fixture.is_refused(&image, "the signing certificate was issued to");

        fixture.policy(json!([{"images": "*", "needs": "all", "signers": [anna, rsa]}]));
        fixture.is_refused(&image, "needs a signature by notation/localkeys/rsa.crt;");
        sign(format, &format!("--key rsa --signature-format {format}"));
        assert_eq!(fixture.verify(&image).matches("Signed by").count(), 2);

        let brief =
            sign(&format!("brief-{format}"), &format!("--key anna --signature-format {format} --expiry 1s"));
        fixture.needs(json!([anna]));
        wait::until("the signature expires", Duration::from_secs(10), || {
            let answer = fixture.nodes.cli(1).try_run(["image", "verify", &brief]);
            wait::that(answer.err.contains("a signature expired"), answer.err)
        });
    }
}

fn no_way_to_pull_without_signatures(plain: &Nodes) {
    assert!(plain.cli(1).fails("image verify app").err.contains("has no signature policy"));
    let fixture = Fixture::new();
    let (docker, pushed, (old, asked)) =
        (fixture.nodes.docker(1), fixture.push("team/app"), fixture.old_registry());
    let image = format!("{old}/team/app:1");
    docker.ok("image prune --all --force");
    let free = json!({"images": format!("{old}/free"), "needs": "nothing"});
    let team = json!({"images": format!("{old}/team/*"), "signers": [{"name": "Anna", "key": "anna.pub"}]});
    fixture.policy(json!([free, team, {"images": "*"}]));
    fixture.write("Dockerfile", &format!("FROM {image}\n"));
    let told = format!(
        "image {image} was rejected: the rule for {old}/team/* needs a signature by Anna; no signature was found"
    );
    for line in
        [format!("pull {image}"), format!("run {image}"), format!("build {}", fixture.path("").display())]
    {
        let refused = docker.fails(&line);
        assert!(refused.err.contains(&told), "{line}: {}", refused.err);
    }
    docker.ok(&format!("swarm init --advertise-addr {}", fixture.nodes.address(1)));
    docker.ok(&format!("service create -d --name app --no-resolve-image {image}"));
    wait::until("the task says why", Duration::from_secs(30), || {
        let errors = docker.ok("service ps app --no-trunc --format {{.Error}}");
        wait::that(errors.contains(&told), errors)
    });
    docker.ok("service rm app");
    // The client truncates relative times to whole seconds.
    assert!(docker.ok("events --since 1h --until -1s -f event=refuse").contains(&told));
    assert!(docker.ok("info").contains("policy.json"));
    let asked: Vec<String> = asked.try_iter().collect();
    assert!(!asked.is_empty() && !asked.iter().any(|line| line.contains("/blobs/")), "{asked:?}");
    fixture.is_refused(&pushed, "the rule for * rejects all images");

    // notation falls back to the referrers tag schema on registries without the referrers API.
    fixture.notation(&format!("sign --insecure-registry --key anna {pushed}"));
    assert_eq!(docker.ok(&format!("run --rm {image} echo signed")), "signed");
    fixture.write("policy.json", "{");
    assert!(docker.fails(&format!("pull {image}")).err.contains("read the signature policy"));
    assert!(docker.try_run(["info"]).err.contains("No image can be pulled"));
    fixture.policy(json!([free]));
    docker.ok(&format!("pull {pushed}"));
    assert!(
        fixture
            .nodes
            .cli(1)
            .fails(&format!("image verify {pushed}"))
            .err
            .contains("no rule requires a signature")
    );
}

fn plugins_caches_and_mirrors(_: &Nodes) {
    // An unreachable proxy blocks access to Docker Hub.
    let fixture = Fixture::with_flags(&[
        "--registry-mirror=http://127.0.0.1:5001",
        "--https-proxy=http://127.0.0.1:9",
        "--no-proxy=10.0.0.0/8",
    ]);
    let (docker, (mirror, asked)) = (fixture.nodes.docker(1), fixture.old_registry());
    let (app, store_dir, cache) =
        (fixture.push("library/app"), fixture.name("shelf:1"), fixture.name("cache:1"));
    docker.ok(&format!(
        "plugin create {store_dir} {}",
        plugin::write(&fixture.path("shelf"), &plugin::volumes())
    ));
    docker.ok(&format!("plugin push {store_dir}"));
    docker.ok(&format!("plugin rm {store_dir}"));
    std::fs::create_dir(fixture.path("project")).expect("a folder");
    fixture
        .write("project/Dockerfile", &format!("FROM {IMAGE}\nRUN cat /proc/sys/kernel/random/uuid >/made\n"));
    let build = |flags: &str| {
        fixture.nodes.cli(1).ok("builder prune --all --force");
        fixture.nodes.cli(1).ok(&format!("build -t {cache} {flags} {}", fixture.path("project").display()));
        let made = docker.ok(&format!("run --rm {cache} cat /made"));
        docker.ok(&format!("rmi {cache}"));
        made
    };
    let pushed = build("--push --cache-to type=inline");
    let (stack, text) =
        (fixture.name("stack:1"), format!("{{name: shop, services: {{web: {{image: '{app}'}}}}}}"));
    fixture.write("project/compose.yaml", &text);
    fixture
        .nodes
        .cli(1)
        .ok(&format!("compose -f {} publish -y {stack}", fixture.path("project/compose.yaml").display()));
    let show = format!("compose -f oci://{stack} config");

    // A rule for the mirror's own name does not apply to Docker Hub images pulled through it.
    let free = json!({"images": format!("{mirror}/*"), "needs": "nothing"});
    fixture.policy(json!([free, {"images": "*", "signers": [{"key": "anna.pub"}]}]));
    let install = format!("plugin install --grant-all-permissions --disable {store_dir}");
    assert!(docker.fails(&install).err.contains("needs a signature by anna.pub"));
    assert_eq!(docker.ok("plugin ls -q"), "");
    assert_ne!(build(&format!("--cache-from {cache}")), pushed);
    assert!(fixture.nodes.cli(1).fails(&show).err.contains("needs a signature by anna.pub"));
    let disguised = format!(
        "create {}@{}",
        fixture.name("other"),
        docker.ok(&format!("image inspect -f {{{{.Id}}}} {IMAGE}"))
    );
    docker.fails(&disguised);
    docker.fails("pull app:1");
    let asked: Vec<String> = asked.try_iter().collect();
    assert!(!asked.is_empty() && !asked.iter().any(|line| line.contains("/blobs/")), "{asked:?}");

    for image in [&app, &store_dir, &cache, &stack] {
        fixture.notation(&format!("sign --insecure-registry --key anna {image}"));
    }
    docker.ok(&install);
    assert!(fixture.nodes.cli(1).ok(&show).contains(&app));
    assert_eq!(build(&format!("--cache-from {cache}")), pushed);
    docker.ok("pull app:1");
}

fn other_nodes(_: &Nodes) {
    let fixture = Fixture::with_nodes(3, &[registry_link::FLAG]);
    let (nodes, link) = (&fixture.nodes, RegistryLink::start(&fixture.nodes, 1000));
    fixture.cosign("import-key-pair --key anna.key --output-key-prefix sealed");
    fixture.cosign(&format!("sign {} --key sealed.key {}", fixture::OFFLINE, fixture.push("app")));
    fixture.needs(json!([{"key": "anna.pub"}]));
    let label =
        |number| nodes.docker(1).ok(&format!("node update --label-add web=yes {}", nodes.hostname(number)));
    label(1);
    let create = "service create -d --name web --mode global --constraint node.labels.web==yes";
    nodes.docker(1).ok(&format!("{create} {}/app:1", link.host));
    cluster::running(nodes, 1, "web", 1);
    link.set_down(true);
    label(2);
    cluster::running(nodes, 1, "web", 2);

    fixture.needs(json!([{"key": "bert.pub"}]));
    label(3);
    wait::until("the third node rejects the image", cluster::WAIT_TIMEOUT, || {
        let tasks = nodes.docker(1).ok("service ps --no-trunc web");
        wait::that(tasks.contains("was rejected"), tasks)
    });
    assert_eq!(nodes.docker(3).ok("images -aq"), "");
}
