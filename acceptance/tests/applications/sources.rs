//! Deploying from source, rolling back releases, single-file application packages and watch mode.

use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::answer;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::process::Command;
use std::time::Duration;

pub const CASES: &[Case<Fixture>] = &[
    case("a source that is not understood gets a Dockerfile that would do", unknown),
    case("an application moves in one file to a node without a network", package),
    case("an application is published in a registry, and runs from there", publish),
    full("a folder of a branch of a repository is deployed", repository),
    full("no data is kept in a checkout that the next version replaces", data_in_checkout),
];

/// Cases that are also run on three nodes.
pub const SHARED_CASES: &[Case<Fixture>] = &[
    full("a build secret is needed only by builds, which a dry run announces", build_secret),
    full("no_cache_filter rebuilds only the named stages", no_cache_filter),
    case("a folder becomes a release, and an earlier one comes back", releases),
    case("a git push deploys", push),
    case("changed sources are carried into the containers", watch),
    full("each rule of a watch has its files and its action", rules),
];

const DOCKERFILE: &str = "FROM sample:1\nCOPY page /www/index.html\nEXPOSE 80\n\
    HEALTHCHECK --interval=100ms CMD wget -qO- http://127.0.0.1/\n\
    CMD [\"/bin/busybox\", \"httpd\", \"-f\", \"-p\", \"80\", \"-h\", \"/www\"]\n";

fn releases(bench: &Fixture) {
    bench.write("Dockerfile", DOCKERFILE);
    let dir = bench.nodes.path("app").display().to_string();
    let count = bench.nodes.all().len();
    // With two replicas, a node other than the builder needs the image.
    let replicas = count.min(2);
    let page = || {
        let ask = |number| bench.nodes.from_outside(&format!("http://NODE{number}:8080/"));
        let mut pages: Vec<String> = (1..=count).flat_map(|number| vec![number; replicas]).map(ask).collect();
        pages.dedup();
        pages.join(" and ")
    };
    let (gantry, other) = (bench.gantry(), bench.nodes.cli(count));
    for text in ["one", "two"] {
        bench.write("page", text);
        gantry.ok(&format!("deploy --quiet --name site --publish 8080 --replicas {replicas} {dir}"));
        assert_eq!(page(), text);
    }
    // The last old container may still be draining requests.
    wait::until("each container has its own node", WAIT_TIMEOUT, || {
        let busy = bench.nodes.all().iter().filter(|docker| !docker.ok("ps -q").is_empty()).count();
        wait::that(busy == replicas, format!("{busy} nodes have containers"))
    });
    let told = other.try_run(["rollback", "-p", "site"]).err;
    assert!(
        told.contains("rolling back site to release 1")
            && told.contains("as release 3 (same as release 1): updated web"),
        "{told}"
    );
    assert_eq!(page(), "one");
    // Release images survive a prune.
    bench.nodes.docker(1).ok("image prune -f");
    gantry.ok("rollback -q -p site 2");
    assert_eq!(page(), "two");
    assert_eq!(other.ok("releases -q -p site"), "4\n3\n2\n1");
    let refusal = gantry.fails("rollback -p site 9").err;
    assert!(refusal.contains("no release 9 (releases: 1, 2, 3, 4)"), "{refusal}");
    gantry.ok("down -q -p site");
    let images = bench.nodes.docker(1).ok("images site-web --format {{.Tag}}");
    assert_eq!(images, "latest", "the names of releases are gone");
}

/// Runs git in the application directory.
fn git(bench: &Fixture, words: &[&str]) -> String {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=t", "-c", "user.email=t@t.test", "-c", "init.defaultBranch=main", "-C"]);
    command.arg(bench.nodes.path("app")).args(words);
    let output = wait::output(&mut command).unwrap_or_else(|e| panic!("start git: {e}"));
    let said = answer(output);
    assert_eq!(said.code, 0, "git {words:?}: {}", said.err);
    said.out + &said.err
}

fn push(bench: &Fixture) {
    bench.write("Dockerfile", DOCKERFILE);
    bench.write("page", "pushed");
    git(bench, &["init", "-q"]);
    git(bench, &["add", "."]);
    git(bench, &["commit", "-qm", "one"]);
    let repository = bench.nodes.path("app/pushed.git").display().to_string();
    let told = bench.gantry().ok(&format!("deploy --receive {repository} --name pushed"));
    assert!(told.contains(&format!("git remote add gantry {repository}")), "{told}");
    git(bench, &["remote", "add", "gantry", &repository]);
    let told = git(bench, &["push", "gantry", "HEAD"]);
    let address = told.lines().find_map(|line| line.split_once("remote: http://")?.1.trim().rsplit_once(':'));
    let address = address.map(|(_, port)| format!(":{port}"));
    let address = address.unwrap_or_else(|| panic!("no address: {told}"));
    assert_eq!(bench.nodes.from_outside(&format!("http://NODE1{address}/")), "pushed");
    bench.write("page", "again");
    git(bench, &["commit", "-qm", "two", "page"]);
    git(bench, &["push", "gantry", "HEAD"]);
    let last = bench.nodes.all().len();
    assert_eq!(bench.nodes.from_outside(&format!("http://NODE{last}{address}/")), "again");
}

fn data_in_checkout(bench: &Fixture) {
    bench.write("compose.yaml", "services: {db: {image: sample:1, volumes: ['./data:/data']}}");
    git(bench, &["init", "-q"]);
    git(bench, &["add", "."]);
    git(bench, &["commit", "-qm", "one"]);
    let gantry = bench.gantry().with("XDG_DATA_HOME", bench.nodes.path("home").display().to_string());
    let said = gantry.fails(&format!("deploy file://{}", bench.nodes.path("app").display())).err;
    assert!(said.contains("written to /data would be lost"), "{said}");
}

fn repository(bench: &Fixture) {
    let commit = |page: &str| {
        bench.write("site/page", page);
        git(bench, &["add", "."]);
        git(bench, &["commit", "-qm", page]);
        git(bench, &["rev-parse", "--short", "HEAD"]).trim().to_owned()
    };
    bench.write("site/Dockerfile", DOCKERFILE);
    std::os::unix::fs::symlink("/etc", bench.nodes.path("app/outside")).expect("a link");
    git(bench, &["init", "-q"]);
    let main = commit("of main");
    git(bench, &["checkout", "-qb", "next"]);
    let next = commit("of next");
    git(bench, &["checkout", "-q", "main"]);
    bench.write("site/page", "not committed");
    let url = format!("file://localhost{}", bench.nodes.path("app").display());
    let gantry = bench.gantry().with("XDG_DATA_HOME", bench.nodes.path("data").display().to_string());
    for (part, page) in [("#next:site", "of next"), ("#:site", "of main")] {
        // Git ignores the authority of a file URL. The password must not reach the release history.
        let url = url.replace("localhost", "ada:secret@localhost");
        gantry.ok(&format!("deploy --quiet --publish 8080 {url}{part}"));
        assert_eq!(bench.nodes.from_outside("http://NODE1:8080/"), page);
    }
    assert_eq!(gantry.ok("releases -p app --format {{.Source}}"), format!("{url}@{main}\n{url}@{next}"));
    for (part, told) in [
        ("#none:site", "none"),
        ("#main:none", "open directory none"),
        ("#main:outside", "not in the repository"),
    ] {
        let refusal = gantry.fails(&format!("deploy {url}{part}")).err;
        assert!(refusal.contains(told), "{part}: {refusal}");
    }
    assert_eq!(bench.nodes.from_outside("http://NODE1:8080/"), "of main");
}

fn unknown(bench: &Fixture) {
    let path = bench.write("notes.txt", "");
    let dir = path.parent().unwrap_or(&path).display().to_string();
    let refusal = bench.gantry().fails(&format!("deploy {dir}")).err;
    assert!(refusal.contains("package.json (Node)") && refusal.contains("FROM debian"), "{refusal}");
    bench.write("index.html", "hello");
    let shown = bench.gantry().ok(&format!("deploy --show-dockerfile {dir}"));
    assert!(shown.starts_with("FROM nginx"), "{shown}");
}

fn package(bench: &Fixture) {
    bench.write("conf/page", "from a folder");
    bench.write("conf/token", "geheim");
    bench.write(".env", "UNUSED=geheim");
    std::os::unix::fs::symlink("../.env", bench.nodes.path("app/conf/link")).expect("a link");
    let text = "services:
  web:
    build: {dockerfile_inline: \"FROM sample:1\\nRUN echo built > /built\\n\"}
    command: [/bin/busybox, httpd, -f, -p, '80', -h, /www]
    ports: ['${PORT:-8080}:80']
    volumes: ['./conf:/www:ro']
    environment: {WORD: '${WORD:-}'}
    secrets: [token]
secrets: {token: {file: '${TOKEN:-./conf/token}'}}
";
    bench.up(text);
    let file = bench.nodes.path("boxed.tar").display().to_string();
    let answer = bench.compose(&["export", "-q", "-o", &file]);
    assert_eq!(answer.code, 0, "{}", answer.err);
    assert_eq!(bench.compose(&["down", "-q"]).code, 0);
    bench.nodes.docker(1).ok("rmi -f app-web");
    let packed = std::fs::read(&file).unwrap_or_else(|e| panic!("read {file}: {e}"));
    assert!(!packed.windows(6).any(|part| part == b"geheim"), "secrets stay where they are");
    let release = b"app-web:release-";
    assert!(!packed.windows(release.len()).any(|part| part == release), "earlier releases stay, too");
    let bare = bench.nodes.path("app/bare").display().to_string();
    let install =
        |set: &str| bench.gantry().try_run(["compose", "install", "-q", "--set", set, &file, &bare]);
    let renamed = install("COMPOSE_PROJECT_NAME=second");
    assert!(renamed.code != 0 && renamed.err.contains("cannot rename application app"), "{}", renamed.err);
    let word = r#"C:\new\$HOME $$ "a" 'b' # \"#;
    let waits = install(&format!("WORD={word}"));
    let told = format!(":\n  {bare}/conf/token (secret token)\nThen run `gantry up` in {bare}.");
    assert!(waits.code != 0 && waits.err.contains(&told), "{}", waits.err);
    bench.write("bare/conf/token", "a secret");
    let gantry = |words: &str| bench.gantry().ok(&format!("compose -f {bare}/compose.yaml {words}"));
    gantry("up -q --no-build");
    assert_eq!(gantry("exec -T web cat /run/secrets/token"), "a secret");
    assert!(gantry("exec -T web env").lines().any(|line| line.strip_prefix("WORD=") == Some(word)));
    gantry("down -q");
    let dir = bench.nodes.path("app/elsewhere").display().to_string();
    let token = bench.write("new", "another secret").display().to_string();
    bench.gantry().ok(&format!("compose install -q --set PORT=8090 --set TOKEN={token} {file} {dir}"));
    assert_eq!(bench.nodes.from_outside("http://NODE1:8090/page"), "from a folder");
}

fn publish(bench: &Fixture) {
    let name = format!("{}/apps/shop:1", bench.nodes.registry());
    let image = format!("{}/apps/web:1", bench.nodes.registry());
    bench.write("vars.env", "FROM_FILE=yes\n");
    bench.write("page", "costs $5");
    let text = format!(
        "name: shop
services:
  web:
    image: {image}
    build: {{dockerfile_inline: 'FROM sample:1'}}
    command: [/bin/busybox, httpd, -f, -p, '80', -h, /www]
    ports: ['${{PORT:-8080}}:80']
    env_file: vars.env
    configs: [{{source: page, target: /www/index.html}}]
configs: {{page: {{file: ./page}}}}
"
    );
    bench.write("compose.yaml", &text);
    assert_eq!(bench.compose(&["build", "-q"]).code, 0);
    let refused = bench.compose(&["publish", &name]);
    assert!(refused.code != 0 && refused.err.contains("--with-env"), "{}", refused.err);
    let published = bench.compose(&["publish", "--with-env", &name]);
    assert!(published.code == 0 && published.out.contains("@sha256:"), "{}{}", published.out, published.err);
    // Simulate a machine that has neither the sources nor the image.
    let _removed = std::fs::remove_dir_all(bench.nodes.path("app"));
    bench.nodes.docker(1).ok(&format!("rmi {image}"));
    let gantry = |words: &[&str]| {
        let mut command = bench.gantry().command(words);
        command.env("PORT", "8090").env("XDG_DATA_HOME", bench.nodes.path("data"));
        let answer = answer(wait::output(&mut command).unwrap_or_else(|e| panic!("gantry {words:?}: {e}")));
        assert_eq!(answer.code, 0, "{words:?}: {}", answer.err);
        answer.out
    };
    let file = format!("oci://{name}");
    gantry(&["up", "-f", &file]);
    assert_eq!(bench.nodes.from_outside("http://NODE1:8090/"), "costs $5");
    assert_eq!(
        gantry(&["compose", "-f", &file, "exec", "-T", "web", "sh", "-c", "echo $FROM_FILE"]).trim(),
        "yes"
    );
    gantry(&["down", "-f", &file]);
    let secret = text.replace("configs", "secrets").replace("target: /www/index.html", "target: page");
    bench.write("page", "");
    bench.write("vars.env", "");
    let refused = (bench.write("compose.yaml", &secret), bench.compose(&["publish", "--with-env", &name])).1;
    assert!(
        refused.code != 0
            && refused.err.contains("secrets.page.file: file-based secrets cannot be published"),
        "{}",
        refused.err
    );
}

fn watch(bench: &Fixture) {
    bench.write("src/page", "one");
    let text = "services:
  web:
    image: sample:1
    command: [sh, -c, 'mkdir -p /www; cp /www/page /started; exec /bin/busybox httpd -f -p 80 -h /www']
    ports: ['8080:80']
    develop:
      watch:
        - {path: ./src, action: sync+restart, target: /www, initial_sync: true}
";
    let file = bench.write("compose.yaml", text).display().to_string();
    let mut watching = bench.gantry().spawn(&format!("compose -f {file} watch"));
    let shows = |text: &str| {
        wait::until(&format!("the page says {text}"), Duration::from_secs(20), || {
            let page = bench.nodes.try_from_outside("http://NODE1:8080/page")?;
            wait::that(page == text, page)
        });
    };
    shows("one");
    let id = bench.done(&["ps", "-q"]);
    bench.write("src/page", "two, and longer");
    shows("two, and longer");
    wait::until("it was restarted with the new file", Duration::from_secs(20), || {
        let read = bench.compose(&["exec", "-T", "web", "cat", "/started"]);
        wait::that(read.out == "two, and longer", read.out + &read.err)
    });
    assert_eq!(bench.done(&["ps", "-q"]), id, "it is still the same container");
    watching.kill().unwrap_or_else(|e| panic!("stop watching: {e}"));
    let _ended = wait::finish(&mut watching);
}

fn rules(bench: &Fixture) {
    for (path, text) in
        [("src/page.html", "one"), ("src/notes.txt", "one"), ("src/draft.html", "one"), ("list", "one")]
    {
        bench.write(path, text);
    }
    bench.write("Dockerfile", "FROM sample:1\nCOPY list /list\n");
    let file = bench.write(
        "compose.yaml",
        "services:
  web:
    build: .
    command: sleep 1000
    develop:
      watch:
        - path: ./src
          target: /www
          action: sync+exec
          include: '*.html'
          ignore: [draft.html]
          exec: {command: [sh, -c, 'echo $$WHO $$PWD $$(id -u) $$(cat /www/page.html) > /tmp/told'], user: '1000', working_dir: /tmp, environment: [WHO=me], privileged: false}
        - {path: ./list, action: rebuild}
",
    );
    let mut watching = bench.gantry().spawn(&format!("up -f {} --watch", file.display()));
    let reads = |path: &str, text: &str| {
        wait::until(&format!("{path} says {text}"), Duration::from_secs(30), || {
            let read = bench.compose(&["exec", "-T", "web", "cat", path]);
            wait::that(read.out.trim() == text, read.out + &read.err)
        });
    };
    reads("/list", "one");
    // Watching starts only once all services are running, so early changes may be missed.
    let mut number = 0;
    wait::until("a page is carried, and the command runs", Duration::from_secs(30), || {
        number += 1;
        bench.write("src/notes.txt", &format!("two {number}"));
        bench.write("src/draft.html", &format!("two {number}"));
        bench.write("src/page.html", &format!("two {number}"));
        let told = bench.compose(&["exec", "-T", "web", "cat", "/tmp/told"]);
        wait::that(told.out.starts_with("me /tmp 1000 two"), told.out + &told.err)
    });
    assert_eq!(bench.exec("web", &["ls", "/www"]), "page.html", "the others are not meant");
    bench.write("list", "three");
    reads("/list", "three");
    watching.kill().unwrap_or_else(|e| panic!("stop watching: {e}"));
    let _ended = wait::finish(&mut watching);
}

fn build_secret(fixture: &Fixture) {
    fixture.write(".env", "TOKEN=sesame");
    fixture.write(
        "Dockerfile",
        "FROM sample:1\nRUN --mount=type=secret,id=token grep sesame /run/secrets/token",
    );
    fixture.up(
        "services: {web: {build: {context: ., secrets: [token]}}}\nsecrets: {token: {environment: TOKEN}}",
    );
    fixture.write(".env", "");
    assert_eq!(fixture.done(&["up", "--dry-run"]).trim(), "keep   service web");
    assert!(fixture.done(&["up", "--dry-run", "--build"]).contains("build  image app-web"));
}

fn no_cache_filter(fixture: &Fixture) {
    let random = "RUN cat /proc/sys/kernel/random/uuid";
    fixture
        .write("src/Dockerfile", &format!("FROM sample:1 AS a\n{random} >/a\nFROM a AS b\n{random} >/b\n"));
    fixture.up("services: {web: {build: {context: src, no_cache_filter: b}}}");
    let read = || ["/a", "/b"].map(|file| fixture.exec("web", &["cat", file]));
    let before = read();
    fixture.done(&["up", "--build"]);
    let after = read();
    assert!(before[0] == after[0] && before[1] != after[1], "{before:?} {after:?}");
}
