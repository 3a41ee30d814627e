//! `run`: creates and starts a container, waits for it to exit, and deletes it.

use std::os::fd::{AsFd, OwnedFd};

use gantry_linux::process::SignalFd;

use super::{
    Global,
    create::{self, Command, Options},
};
use crate::{
    error::Result,
    foreground,
    launch::{self, CreatedContainer},
    notify::Notify,
    oci::Spec,
    plan::{LaunchOptions, StartTrigger},
    state::Owner,
};

/// Runs the `run` subcommand and returns its exit code.
pub fn run(global: &Global, parser: lexopt::Parser) -> Result<i32> {
    let options = Options::parse(Command::Run, parser)?;
    global.store.reserve(&options.id)?;
    let (spec, choices, signals) = match prepare(global, &options) {
        Ok(prepared) => prepared,
        Err(error) => {
            // Ignore cleanup errors so that the original error is reported.
            let _ = global.store.remove(&options.id);
            return Err(error);
        }
    };
    let request = launch::Request {
        store: &global.store,
        id: &options.id,
        bundle: &options.bundle,
        spec: spec.clone(),
        owner: Owner::Caller,
        choices,
    };
    let mut created = launch::create(request)?;
    let (terminal, notify) = match start(global, &options, &spec, &mut created) {
        Ok(started) => started,
        Err(error) => {
            // Ignore cleanup errors so that the original error is reported.
            let _ = created.undo(&global.store);
            return Err(error);
        }
    };
    let Some(signals) = signals else {
        if let Some(notify) = notify {
            notify.await_ready(created.child.pid, created.child.pidfd.as_fd())?;
        }
        return Ok(0);
    };
    let ended = foreground::supervise(&created.child, &signals, terminal, notify);
    if !options.keep {
        launch::delete(&global.store, &created.record, &created.group)?;
    }
    Ok(ended?.exit_code())
}

fn prepare(global: &Global, options: &Options) -> Result<(Spec, LaunchOptions, Option<SignalFd>)> {
    let spec = create::configuration(global, options)?;
    let choices = options.launch_options(global, &spec, StartTrigger::Channel)?;
    let signals = if options.detach { None } else { Some(foreground::take_signals()?) };
    Ok((spec, choices, signals))
}

fn start(
    global: &Global,
    options: &Options,
    spec: &Spec,
    created: &mut CreatedContainer,
) -> Result<(Option<OwnedFd>, Option<Notify>)> {
    let terminal = options.publish(&created.child, created.terminal.take())?;
    terminal.as_ref().map_or(Ok(()), foreground::plain_lines)?;
    let notify = Notify::listen(&global.store.dir(&options.id))?;
    created.start(&global.store, spec)?;
    Ok((terminal, notify))
}
