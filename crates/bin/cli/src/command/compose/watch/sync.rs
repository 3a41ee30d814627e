//! Syncs changed files into a service's containers.

use super::rule::{Changes, Rule};
use crate::client::Call;
use crate::command::container::exec;
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_deploy::containers::of_application;
use gantry_endpoints::docker::{PutArchive, RestartContainer};
use std::io::Cursor;
use std::path::Path;

/// Returns the container path of a watched file.
fn target_path(rule: &Rule, name: &str) -> String {
    let target = rule.target.trim_end_matches('/');
    if name.is_empty() { target.to_owned() } else { format!("{target}/{name}") }
}

/// Copies modified files into the service's containers and removes deleted ones.
pub async fn sync_changes(project: &str, rule: &Rule, changes: &Changes, context: &Context) -> Result<()> {
    let archive = pack(rule, &changes.written)?;
    for container in of_application(project, &rule.service, context).await? {
        if !changes.written.is_empty() {
            let request = PutArchive {
                id: container.id.clone(),
                path: "/".into(),
                keep_types: true,
                copy_owners: false,
            };
            let call = Call::from(request).stream(Cursor::new(archive.clone()), "application/x-tar");
            container.node.client.execute(call).await?;
        }
        if !changes.removed.is_empty() {
            let gone = changes.removed.iter().map(|name| target_path(rule, name));
            let container_and_command =
                [&container.id, "rm", "-rf", "--"].map(str::to_owned).into_iter().chain(gone).collect();
            let options =
                exec::Arguments { user: "0".to_owned(), container_and_command, ..Default::default() };
            exec::run(options, &container.node).await?;
        }
    }
    Ok(())
}

/// Archives the files with paths relative to the container's root.
fn pack(rule: &Rule, names: &[String]) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    archive.follow_symlinks(false);
    for name in names {
        let source = Path::new(&rule.path).join(name);
        let source = if name.is_empty() { Path::new(&rule.path).to_owned() } else { source };
        let inside = target_path(rule, name).trim_start_matches('/').to_owned();
        match archive.append_path_with_name(&source, inside) {
            // Deleted since the scan. The next scan reports the removal.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            packed => packed.map_err(Error::io(format!("copy {}", source.display())))?,
        }
    }
    archive.into_inner().map_err(Error::io("copy files"))
}

/// Restarts the containers in place so that they keep the synced files.
pub async fn restart(project: &str, rule: &Rule, context: &Context) -> Result<()> {
    for container in of_application(project, &rule.service, context).await? {
        container.node.client.call(RestartContainer { id: container.id, ..Default::default() }).await?;
    }
    Ok(())
}

/// Runs the rule's `exec` command in each container.
pub async fn execute(project: &str, rule: &Rule, context: &Context) -> Result<()> {
    for container in of_application(project, &rule.service, context).await? {
        let set = rule.exec.environment.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let options = exec::Arguments {
            user: rule.exec.user.clone(),
            workdir: rule.exec.working_dir.clone(),
            privileged: rule.exec.privileged,
            env: set.map(|(name, value)| format!("{name}={value}")).collect(),
            container_and_command: [vec![container.id], rule.exec.command.0.clone().unwrap_or_default()]
                .concat(),
            ..Default::default()
        };
        exec::run(options, &container.node).await?;
    }
    Ok(())
}
