//! A git repository that deploys what is pushed to it. It needs no server of its own: people push to it by its path, or by
//! SSH to the machine.

use super::source::said_by;
use super::{Arguments, name_of};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Makes the repository, or brings its hook up to date.
pub fn prepare(dir: &str, arguments: &Arguments, context: &Context) -> Result<()> {
    let path = std::path::absolute(dir).map_err(Error::io(format!("make the repository {dir}")))?;
    let name = arguments.name.clone().unwrap_or_else(|| name_of(&path));
    if name.is_empty() {
        return Err(Error::invalid("the application needs a name: add --name"));
    }
    said_by(Command::new("git").args(["init", "--quiet", "--bare", "--"]).arg(&path))?;
    let program = std::env::current_exe().map_err(Error::io("find this program"))?;
    let hook = path.join("hooks/post-receive");
    let operation = || format!("write {}", hook.display());
    let mut words = vec!["--name".to_owned(), name];
    words.extend(arguments.publish.iter().map(|port| format!("--publish={port}")));
    words.extend(arguments.env.iter().map(|variable| format!("--env={variable}")));
    words.extend((arguments.replicas != 1).then(|| format!("--replicas={}", arguments.replicas)));
    std::fs::write(&hook, script(&program, &context.client.host().to_string(), &words, &path))
        .map_err(Error::io(operation()))?;
    std::fs::set_permissions(&hook, std::fs::Permissions::from_mode(0o755))
        .map_err(Error::io(operation()))?;
    table::line(&format!("git remote add gantry {}", path.display()));
    table::line("git push gantry HEAD");
    Ok(())
}

/// What runs after a push. The first branch that is pushed is the one that is deployed. git passes on what the script says.
fn script(program: &Path, host: &str, words: &[String], repository: &Path) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "'\\''"));
    let words: Vec<String> = words.iter().map(|word| quoted(word)).collect();
    let (program, repository) = (program.display().to_string(), repository.display().to_string());
    format!(
        "#!/bin/sh
# Made by `gantry deploy --receive`. It deploys the branch that HEAD names; `git symbolic-ref HEAD refs/heads/NAME` changes it.
while read -r _ new ref; do
    case \"$new\" in *[!0]*) branch=\"${{ref#refs/heads/}}\" ;; *) continue ;; esac
    [ \"$branch\" = \"$ref\" ] && continue
    git rev-parse --quiet --verify HEAD >/dev/null || git symbolic-ref HEAD \"$ref\"
    chosen=$(git symbolic-ref HEAD)
    if [ \"$ref\" != \"$chosen\" ]; then
        echo \"$branch is kept, but not deployed: that is done with ${{chosen#refs/heads/}}\"
        continue
    fi
    env -u GIT_DIR -u GIT_QUARANTINE_PATH {} -H {} deploy {} {}\"#$branch\" 2>&1 || exit 1
done
",
        quoted(&program),
        quoted(host),
        words.join(" "),
        quoted(&format!("file://{repository}")),
    )
}
