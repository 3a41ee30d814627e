//! `monitor [--early] DIR`: supervises one container on behalf of the engine.

use lexopt::prelude::*;

use super::{next, required};
use crate::{
    error::{Error, Result},
    monitor::{self, Start},
};

/// Runs the `monitor` subcommand and returns its exit code.
pub fn run(mut parser: lexopt::Parser) -> Result<i32> {
    let (mut start, mut dir) = (Start::Configured, None);
    while let Some(argument) = next(&mut parser)? {
        match argument {
            Long("early") => start = Start::Early,
            Value(value) if dir.is_none() => dir = Some(value.to_string_lossy().into_owned()),
            other => return Err(Error::Usage(other.unexpected().to_string())),
        }
    }
    monitor::run(&required(dir, "DIR")?, start)
}
