//! `proxy RUNTIME ROOT DIR ID`: represents a container in a shared sandbox. Only a monitor runs this.

use super::{path, text};
use crate::{
    error::Result,
    monitor::{External, proxy},
};

/// Runs the `proxy` subcommand and returns the container's exit code.
pub fn run(mut parser: lexopt::Parser) -> Result<i32> {
    let (runtime, root, dir) = (path(&mut parser)?, path(&mut parser)?, path(&mut parser)?);
    let id = text(&mut parser)?;
    proxy::run(&External { path: runtime, root, systemd_cgroup: false, dir, restore: None }, &id)
}
