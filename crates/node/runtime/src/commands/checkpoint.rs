//! `checkpoint`: saves a running container to CRIU image files.

use std::path::PathBuf;

use lexopt::prelude::*;

use super::{Global, next, path, required, text};
use crate::{
    criu::{self, Settings, Streams},
    error::{Context, Error, Result},
    launch,
    oci::Status,
    plan,
};

/// Parses an option shared by `checkpoint` and `restore`. Returns `false` if `name` is not a shared option.
pub fn shared(settings: &mut Settings, name: &str, parser: &mut lexopt::Parser) -> Result<bool> {
    match name {
        "image-path" => settings.images = crate::state::absolute(&path(parser)?)?,
        "work-path" => settings.work = Some(crate::state::absolute(&path(parser)?)?),
        "tcp-established" => settings.flags.push("--tcp-established"),
        "tcp-close" => settings.flags.push("--tcp-close"),
        // The first name is CRIU's, and the second is runc's.
        "skip-in-flight" | "tcp-skip-in-flight" => settings.flags.push("--skip-in-flight"),
        "network-lock" => {
            let method = text(parser)?;
            if !criu::NETWORK_LOCKS.contains(&method.as_str()) {
                let known = criu::NETWORK_LOCKS.join(", ");
                return Err(Error::Usage(format!(
                    "invalid --network-lock value {method:?}: expected one of {known}"
                )));
            }
            settings.more.extend(["--network-lock".into(), method.into()]);
        }
        "ext-unix-sk" => settings.flags.push("--ext-unix-sk"),
        "shell-job" => settings.flags.push("--shell-job"),
        "file-locks" => settings.flags.push("--file-locks"),
        "auto-dedup" => settings.flags.push("--auto-dedup"),
        "lazy-pages" => settings.flags.push("--lazy-pages"),
        "empty-ns" => settings.empty_namespaces.push(text(parser)?),
        "manage-cgroups-mode" => {
            let mode = text(parser)?;
            if !["soft", "full", "strict", "ignore"].contains(&mode.as_str()) {
                return Err(Error::Usage(format!("invalid manage-cgroups-mode {mode:?}")));
            }
            settings.manage_cgroups = Some(mode);
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Returns the default settings. As in runc, images are stored in `./checkpoint`.
pub fn settings(global: &Global) -> Result<Settings> {
    let images = crate::state::absolute(&PathBuf::from("checkpoint"))?;
    Ok(Settings { criu: global.criu.clone(), images, ..Settings::default() })
}

/// State of the container after the checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AfterCheckpoint {
    /// The container is stopped and deleted.
    Ends,
    /// The container keeps running.
    Runs,
}

/// Runs the `checkpoint` subcommand and returns its exit code.
pub fn run(global: &Global, mut parser: lexopt::Parser) -> Result<i32> {
    let mut settings = settings(global)?;
    let (mut id, mut command, mut afterwards) = (None, "dump", AfterCheckpoint::Ends);
    while let Some(argument) = next(&mut parser)? {
        match argument {
            Value(value) if id.is_none() => id = Some(value.to_string_lossy().into_owned()),
            Long(name) => {
                let name = name.to_owned();
                match name.as_str() {
                    "leave-running" => {
                        afterwards = AfterCheckpoint::Runs;
                        settings.flags.push("--leave-running");
                    }
                    "pre-dump" => {
                        (command, afterwards) = ("pre-dump", AfterCheckpoint::Runs);
                        settings.flags.push("--track-mem");
                    }
                    "parent-path" => {
                        let parent = path(&mut parser)?;
                        settings.more.extend([
                            "--prev-images-dir".into(),
                            parent.into(),
                            "--track-mem".into(),
                        ]);
                    }
                    "status-fd" => settings.more.extend(["--status-fd".into(), text(&mut parser)?.into()]),
                    "page-server" => settings.more.extend(page_server(&text(&mut parser)?)?),
                    _ if shared(&mut settings, &name, &mut parser)? => {}
                    _ => return Err(Error::Usage(format!("invalid option '--{name}'"))),
                }
            }
            other => return Err(Error::Usage(other.unexpected().to_string())),
        }
    }
    let record = global.store.load(&required(id, "ID")?)?;
    let group = record.group()?;
    let status = record.status(&group);
    if !matches!(status, Status::Running | Status::Paused) {
        let status = format!("{status:?}").to_lowercase();
        return Err(Error::WrongState { operation: "checkpoint", id: record.id, status });
    }
    let spec = global.store.config(&record)?;
    criu::check(&spec)?;
    for dir in [Some(&settings.images), settings.work.as_ref()].into_iter().flatten() {
        std::fs::create_dir_all(dir).context(|| format!("create {}", dir.display()))?;
    }
    Streams::for_pid(record.pid).save(&settings.images)?;
    let root = plan::rootfs_path(&record.bundle, &spec)?;
    let freezer = criu::freezer(&group);
    let groups = criu::group_mounts(&spec, &group);
    let arguments = settings.dump(command, &spec, &root, record.pid, freezer.as_deref(), &groups);
    // The terminal does not matter when only memory is dumped.
    if command == "dump" && spec.process.as_ref().is_some_and(|process| process.terminal) {
        settings.ask(&arguments, |_| Ok(()))?;
    } else {
        settings.run(&arguments)?;
    }
    if afterwards == AfterCheckpoint::Ends {
        // CRIU has already killed the container's processes.
        launch::delete(&global.store, &record, &group)?;
    }
    Ok(0)
}

/// Converts `ADDRESS:PORT` to CRIU's page server arguments.
fn page_server(text: &str) -> Result<Vec<std::ffi::OsString>> {
    match text.rsplit_once(':') {
        Some((address, port)) if !address.is_empty() && port.parse::<u16>().is_ok() => {
            Ok(["--page-server", "--address", address, "--port", port].map(Into::into).to_vec())
        }
        _ => Err(Error::Usage(format!("invalid --page-server value {text:?}: expected ADDRESS:PORT"))),
    }
}
