//! The add-ons of previews.

use super::{POSTGRES, RECOVERY_TIMEOUT, client, client_file, create};
use crate::applications::Fixture;
use crate::git_deployments::serve;
use crate::stateful::Members;
use crate::stateful::backups::Destination;
use acceptance::wait;
use std::process::Command;

pub fn copies(fixture: &Fixture) {
    let gantry = fixture.gantry();
    Destination::new(fixture);
    create(fixture, &POSTGRES, "--backup");
    wait::until("the client writes", RECOVERY_TIMEOUT, || client(fixture, POSTGRES.write, "production"));
    Members::new(&fixture.nodes, "main_postgres").sh(1, "member mark");
    let file = fixture.write("../repositories/shop/compose.yaml", &client_file(fixture));
    let git = |line: &str| {
        let mut git = Command::new("git");
        git.current_dir(file.with_file_name("")).args([
            "-c",
            "user.name=Test",
            "-c",
            "user.email=test@example.org",
        ]);
        wait::stdout(git.args(line.split(' ')))
    };
    for line in ["init --quiet --initial-branch=main", "add .", "commit --quiet --message=first"] {
        git(line);
    }
    let (_server, url) = serve(&fixture.nodes);
    gantry.ok(&format!("git add --poll 1s --preview-branches f/* shop {url}"));

    for (data, rows) in [("copy", "production\npreview"), ("empty", "preview")] {
        gantry.ok(&format!("git update --preview-addons main={data} shop"));
        git(&format!("branch f/{data}"));
        let preview = wait::until("the preview is deployed", RECOVERY_TIMEOUT, || {
            let all = gantry.ok("git ls --format {{.State}}:{{.Application}}");
            let name = all.lines().nth(1).and_then(|it| it.split_once(':')).ok_or(&all)?;
            assert_ne!(name.0, "failed", "{}", gantry.ok(&format!("git logs {}", name.1)));
            wait::that(name.0 == "deployed", &all).map(|()| name.1.to_owned())
        });
        let script = format!("{}; {}", POSTGRES.write, POSTGRES.read);
        assert_eq!(
            gantry.ok_args(&[
                "compose", "-p", &preview, "exec", "-T", "client", "sh", "-ec", &script, "sh", "preview"
            ]),
            rows
        );
        assert_eq!(client(fixture, POSTGRES.read, "").expect("the rows").trim(), "production");
        git(&format!("branch --quiet --delete f/{data}"));
        wait::until("nothing of the preview is left", RECOVERY_TIMEOUT, || {
            let left = ["git ls -aq", "addon ls -q", "volume ls -q", "secret ls", "images --all"]
                .map(|line| gantry.ok(line))
                .concat();
            wait::that(!left.contains("-preview-") && !left.contains(&preview), left)
        });
    }
}
