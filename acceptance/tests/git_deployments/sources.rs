//! What a checkout can contain, and which commit it has.

use super::{COMPOSE_FILE, DOCKERFILE, Fixture};
use acceptance::suite::{Case, full};
use acceptance::wait;
use std::process::Command;

pub const CASES: &[Case<Fixture>] = &[
    full("production follows a tag pattern or stays at a commit", tags),
    full("a commit fails if a submodule cannot be read, or if it is too large", submodules),
    full("services mount the repository's files, also after a rollback", mounts),
];

impl Fixture {
    /// Stages a submodule at a commit, without checking it out.
    pub(super) fn pin_submodule(&self, path: &str, commit: &str) {
        std::fs::create_dir_all(self.nodes.path("repositories/shop").join(path)).expect("create a directory");
        self.git(&format!("update-index --add --cacheinfo 160000,{commit},{path}"));
    }
}

fn tags(it: &Fixture) {
    let (cli, first) = (it.cli(), it.git("rev-parse HEAD"));
    let tag = |name: &str| {
        let commit = it.commit(&[("page", name)]);
        it.git(&format!("tag --annotate --message=release {name}"));
        commit
    };
    tag("v1.9");
    assert!(cli.fails(&format!("git add --poll 1s --branch v1.9 shop {}", it.url)).err.contains("use --tag"));
    cli.ok("git update --tag v* shop");
    assert_eq!(it.page(), "v1.9");
    let stable = tag("v1.10");
    tag("v2.0-rc1");
    it.await_state(&stable, "deployed");
    assert_eq!((it.page(), cli.ok("git ls --format {{.Ref}}")), ("v1.10".into(), "tags/v1.10".into()));
    cli.ok(&format!("git update --commit {first} shop"));
    assert_eq!(it.page(), "one");
    cli.ok("git update --branch main shop");
    assert_eq!(it.page(), "v2.0-rc1");
}

fn submodules(it: &Fixture) {
    let cli = it.cli();
    let theme = it.commit(&[("page", "theme")]);
    it.commit(&[("page", "later")]);
    it.git("clone --quiet --bare . ../theme");
    let commit = |url: &str| {
        it.pin_submodule("theme", &theme);
        let modules = format!("[submodule \"theme\"]\npath = theme\nurl = {url}\n");
        it.commit(&[
            (".gitmodules", &modules),
            ("Dockerfile", &DOCKERFILE.replace("COPY page", "COPY theme/page")),
        ]);
    };
    let local = it.nodes.path("repositories/theme").display().to_string();
    commit("../theme");
    cli.ok(&format!("git add --poll 0 shop {}", it.url));
    assert_eq!(it.page(), "theme");
    for (url, cause) in [
        (local.as_str(), "is not that of a remote repository"),
        ("http://127.0.0.1:1/theme", "is neither the repository's own server nor a public one"),
        ("../missing", "failed to read git://"),
    ] {
        commit(url);
        let error = cli.fails("git redeploy shop").err;
        assert!(error.contains("failed to check out submodule theme") && error.contains(cause), "{error}");
    }

    commit("../theme");
    cli.ok("git update --max-size 1m shop");
    // The first is small as a download, and the second is not.
    for source in ["/dev/zero", "/dev/urandom"] {
        let mut fill = Command::new("sh");
        wait::stdout(
            fill.args(["-c", &format!("head -c 2M {source} > large")])
                .current_dir(it.nodes.path("repositories/shop")),
        );
        it.commit(&[]);
        assert!(cli.fails("git redeploy shop").err.contains("larger than its limit"));
    }
    assert_eq!(it.page(), "theme");
}

fn mounts(it: &Fixture) {
    let cli = it.cli();
    let file = COMPOSE_FILE.replace("'data:/data'", "'./site:/www:ro', './conf:/etc/conf:ro'");
    std::os::unix::fs::symlink("site/index.html", it.nodes.path("repositories/shop/conf"))
        .expect("create a link");
    it.commit(&[("compose.yaml", &file), ("site/index.html", "first"), ("site/.dockerignore", "*")]);
    cli.ok(&format!("git add --poll 1s shop {}", it.url));
    let content = || (it.page(), cli.ok("compose -p shop exec -T web cat /etc/conf"));
    assert_eq!(content(), ("first".into(), "first".into()));
    it.await_state(&it.commit(&[("site/index.html", "second")]), "deployed");
    assert_eq!(content(), ("second".into(), "second".into()));
    cli.ok("image prune --all --force");
    cli.ok("rollback -p shop");
    assert_eq!(content(), ("first".into(), "first".into()));
}
