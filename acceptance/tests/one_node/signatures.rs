//! Verification of images signed by the real cosign and notation. Each test gets a node with its own policy.

mod fixture;

use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, plugin, wait};
use fixture::Fixture;
use serde_json::{Value, json};
use std::time::Duration;

pub const CASES: &[Case<Nodes>] = &[
    case("signatures_of_cosign_count_for_their_own_image_and_signer", signatures_of_cosign)
        .requires(fixtures::micromamba),
    full("signatures_of_notation_count_until_they_expire", signatures_of_notation),
    full("no_way_to_pull_fetches_a_layer_without_signatures", no_way_to_pull_without_signatures),
    full("signatures_are_needed_of_plugins_caches_applications_and_mirrors_too", plugins_caches_and_mirrors),
];

const LEGACY_FORMAT_FLAG: &str = "--new-bundle-format=false";

fn signatures_of_cosign(_: &Nodes) {
    let worker_load = Fixture::new();
    worker_load.cosign("import-key-pair --key anna.key --output-key-prefix sealed");
    let sign = |repository: &str, flags: &str| {
        let image = worker_load.push(repository);
        worker_load.cosign(&format!("sign {} --key sealed.key {flags} {image}", fixture::OFFLINE));
        image
    };
    let tagged =
        sign("tagged", &format!("{LEGACY_FORMAT_FLAG} --certificate anna.crt --certificate-chain chain.crt"));
    let bundled = sign("bundled", "--certificate anna.crt");
    let referring = sign("referring", &format!("{LEGACY_FORMAT_FLAG} --registry-referrers-mode oci-1-1"));
    worker_load.needs(json!([{"key": "bert.pub"}, {"key": "anna.pub"}]));
    for (image, format) in [(&tagged, "cosign"), (&bundled, "cosign bundle"), (&referring, "cosign")] {
        assert!(worker_load.verify(image).ends_with(&format!("Signed by anna.pub ({format})")));
    }
    worker_load.needs(json!([{"key": "bert.pub"}]));
    worker_load.is_refused(&bundled, "is not by bert.pub: the key does not match");

    // A bundle cannot carry intermediate certificates.
    worker_load.needs(json!([{"authority": "root.crt", "identity": "anna@example.test"}]));
    assert!(worker_load.verify(&tagged).ends_with("Signed by anna@example.test (cosign)"));
    worker_load.is_refused(&referring, "it has no certificate");
    worker_load.needs(json!([{"authority": "chain.crt", "identity": "anna@example.test"}]));
    worker_load.verify(&bundled);
    worker_load.needs(json!([{"authority": "root.crt", "identity": "bert@example.test"}]));
    worker_load.is_refused(&tagged, "its certificate was issued to");
    worker_load.needs(json!([{"authority": "bert.crt"}]));
    worker_load.is_refused(&tagged, "its certificate is not trusted");
    let both =
        [json!({"authority": "root.crt", "identity": "anna@example.test"}), json!({"key": "anna.pub"})];
    worker_load.policy(json!([{"images": "*", "needs": "all", "signers": both}]));
    worker_load.is_refused(&tagged, "matches anna.pub, but its key is already counted for another signer");

    worker_load.needs(json!([{"key": "anna.pub"}]));
    worker_load.nodes.docker(1).ok(&format!("pull --all-tags {}", worker_load.name("tagged")));
    assert!(worker_load.verify(&format!("--format json {tagged}")).contains(r#""Signer":"anna.pub""#));
    let other = worker_load.push_other("tagged");
    let place =
        |tag: &str| format!("tagged/manifests/{}.sig", worker_load.digest("tagged", tag).replace(':', "-"));
    worker_load.put(&place("other"), &worker_load.get(&place("1")));
    worker_load.is_refused(&other, "a signature is for another image");

    // A platform manifest's signature is valid in any index, but only for that platform.
    let entry = |tag: &str, architecture: &str| {
        let text = worker_load.get(&format!("tagged/manifests/{tag}"));
        let kind = &serde_json::from_str::<Value>(&text).expect("a manifest")["mediaType"];
        let platform = json!({"os": "linux", "architecture": architecture});
        json!({"mediaType": kind, "digest": worker_load.digest("tagged", tag), "size": text.len(), "platform": platform})
    };
    let manifests = [entry("1", "riscv64"), entry("other", "s390x")];
    let index = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": manifests});
    worker_load.put("tagged/manifests/both", &index.to_string());
    let both = worker_load.name("tagged:both");
    assert!(
        worker_load
            .verify(&format!("--platform linux/riscv64 {both}"))
            .ends_with(&worker_load.digest("tagged", "1"))
    );
    worker_load.is_refused(&format!("--platform linux/s390x {both}"), "needs a signature by anna.pub");
    worker_load.cosign(&format!("sign {} --key sealed.key {both}", fixture::OFFLINE));
    worker_load.verify(&format!("--platform linux/s390x {both}"));

    let attested = worker_load.push("attested");
    worker_load.write("predicate.json", "{}");
    let flags = "--key sealed.key --predicate predicate.json --type https://example.test/is-bad";
    worker_load.cosign(&format!("attest {} {flags} {attested}", fixture::OFFLINE));
    worker_load.is_refused(&attested, "needs a signature by anna.pub");
}

fn signatures_of_notation(_: &Nodes) {
    let worker_load = Fixture::new();
    worker_load.notation("cert generate-test rsa");
    let sign = |repository: &str, flags: &str| {
        let image = worker_load.push(repository);
        worker_load.notation(&format!("sign --insecure-registry {flags} {image}"));
        image
    };
    let (anna, rsa) = (
        json!({"authority": "root.crt", "subject": {"CN": "anna"}}),
        json!({"authority": "notation/localkeys/rsa.crt"}),
    );
    for (format, shown) in [("jws", "JWS"), ("cose", "COSE")] {
        let image = sign(format, &format!("--key anna --signature-format {format} --expiry 1h"));
        worker_load.needs(json!([anna]));
        assert!(worker_load.verify(&image).ends_with(&format!("Signed by root.crt (notation {shown})")));
        worker_load.needs(json!([{"authority": "root.crt", "subject": {"CN": "anna", "O": "others"}}]));
        worker_load.is_refused(&image, "its certificate was issued to");

        worker_load.policy(json!([{"images": "*", "needs": "all", "signers": [anna, rsa]}]));
        worker_load.is_refused(&image, "needs a signature by notation/localkeys/rsa.crt;");
        sign(format, &format!("--key rsa --signature-format {format}"));
        assert_eq!(worker_load.verify(&image).matches("Signed by").count(), 2);

        let brief =
            sign(&format!("brief-{format}"), &format!("--key anna --signature-format {format} --expiry 1s"));
        worker_load.needs(json!([anna]));
        wait::until("the signature expires", Duration::from_secs(10), || {
            let answer = worker_load.nodes.cli(1).try_run(["image", "verify", &brief]);
            wait::that(answer.err.contains("a signature expired"), answer.err)
        });
    }
}

fn no_way_to_pull_without_signatures(plain: &Nodes) {
    assert!(plain.cli(1).fails("image verify app").err.contains("has no signature policy"));
    let worker_load = Fixture::new();
    let (docker, pushed, (old, asked)) =
        (worker_load.nodes.docker(1), worker_load.push("team/app"), worker_load.old_registry());
    let image = format!("{old}/team/app:1");
    docker.ok("image prune --all --force");
    let free = json!({"images": format!("{old}/free"), "needs": "nothing"});
    let team = json!({"images": format!("{old}/team/*"), "signers": [{"name": "Anna", "key": "anna.pub"}]});
    worker_load.policy(json!([free, team, {"images": "*"}]));
    worker_load.write("Dockerfile", &format!("FROM {image}\n"));
    let told = format!(
        "image {image} was rejected: the rule for {old}/team/* needs a signature by Anna; no signature was found"
    );
    for line in
        [format!("pull {image}"), format!("run {image}"), format!("build {}", worker_load.path("").display())]
    {
        let refused = docker.fails(&line);
        assert!(refused.err.contains(&told), "{line}: {}", refused.err);
    }
    docker.ok(&format!("swarm init --advertise-addr {}", worker_load.nodes.address(1)));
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
    worker_load.is_refused(&pushed, "the rule for * accepts no image");

    // notation falls back to the referrers tag schema on registries without the referrers API.
    worker_load.notation(&format!("sign --insecure-registry --key anna {pushed}"));
    assert_eq!(docker.ok(&format!("run --rm {image} echo signed")), "signed");
    worker_load.write("policy.json", "{");
    assert!(docker.fails(&format!("pull {image}")).err.contains("read the signature policy"));
    assert!(docker.try_run(["info"]).err.contains("No image can be pulled"));
    worker_load.policy(json!([free]));
    docker.ok(&format!("pull {pushed}"));
    assert!(
        worker_load
            .nodes
            .cli(1)
            .fails(&format!("image verify {pushed}"))
            .err
            .contains("no rule requires a signature")
    );
}

fn plugins_caches_and_mirrors(_: &Nodes) {
    // An unreachable proxy blocks access to Docker Hub.
    let worker_load = Fixture::with_flags(&[
        "--registry-mirror=http://127.0.0.1:5001",
        "--https-proxy=http://127.0.0.1:9",
        "--no-proxy=10.0.0.0/8",
    ]);
    let (docker, (mirror, asked)) = (worker_load.nodes.docker(1), worker_load.old_registry());
    let (app, store_dir, cache) =
        (worker_load.push("library/app"), worker_load.name("shelf:1"), worker_load.name("cache:1"));
    docker.ok(&format!(
        "plugin create {store_dir} {}",
        plugin::write(&worker_load.path("shelf"), &plugin::volumes())
    ));
    docker.ok(&format!("plugin push {store_dir}"));
    docker.ok(&format!("plugin rm {store_dir}"));
    std::fs::create_dir(worker_load.path("project")).expect("a folder");
    worker_load
        .write("project/Dockerfile", &format!("FROM {IMAGE}\nRUN cat /proc/sys/kernel/random/uuid >/made\n"));
    let build = |flags: &str| {
        worker_load.nodes.cli(1).ok("builder prune --all --force");
        worker_load
            .nodes
            .cli(1)
            .ok(&format!("build -t {cache} {flags} {}", worker_load.path("project").display()));
        let made = docker.ok(&format!("run --rm {cache} cat /made"));
        docker.ok(&format!("rmi {cache}"));
        made
    };
    let pushed = build("--push --cache-to type=inline");
    let (stack, text) =
        (worker_load.name("stack:1"), format!("{{name: shop, services: {{web: {{image: '{app}'}}}}}}"));
    worker_load.write("project/compose.yaml", &text);
    worker_load
        .nodes
        .cli(1)
        .ok(&format!("compose -f {} publish -y {stack}", worker_load.path("project/compose.yaml").display()));
    let show = format!("compose -f oci://{stack} config");

    // A rule for the mirror's own name does not apply to Docker Hub images pulled through it.
    let free = json!({"images": format!("{mirror}/*"), "needs": "nothing"});
    worker_load.policy(json!([free, {"images": "*", "signers": [{"key": "anna.pub"}]}]));
    let install = format!("plugin install --grant-all-permissions --disable {store_dir}");
    assert!(docker.fails(&install).err.contains("needs a signature by anna.pub"));
    assert_eq!(docker.ok("plugin ls -q"), "");
    assert_ne!(build(&format!("--cache-from {cache}")), pushed);
    assert!(worker_load.nodes.cli(1).fails(&show).err.contains("needs a signature by anna.pub"));
    let disguised = format!(
        "create {}@{}",
        worker_load.name("other"),
        docker.ok(&format!("image inspect -f {{{{.Id}}}} {IMAGE}"))
    );
    docker.fails(&disguised);
    docker.fails("pull app:1");
    let asked: Vec<String> = asked.try_iter().collect();
    assert!(!asked.is_empty() && !asked.iter().any(|line| line.contains("/blobs/")), "{asked:?}");

    for image in [&app, &store_dir, &cache, &stack] {
        worker_load.notation(&format!("sign --insecure-registry --key anna {image}"));
    }
    docker.ok(&install);
    assert!(worker_load.nodes.cli(1).ok(&show).contains(&app));
    assert_eq!(build(&format!("--cache-from {cache}")), pushed);
    docker.ok("pull app:1");
}
