//! `update`: changes a container's resource limits.

use std::io::Read;

use gantry_model::size;
use lexopt::prelude::*;

use super::{Global, next, number, required, text};
use crate::{
    error::{Context, Error, Result},
    limits,
    oci::{self, BlockIo, Cpu, IntelRdt, Memory, Pids, Resources},
};

/// The parsed arguments of `update`.
#[derive(Default)]
struct Changes {
    resources: Resources,
    rdt: IntelRdt,
    from_file: bool,
    id: Option<String>,
}

fn parse(mut parser: lexopt::Parser) -> Result<Changes> {
    let mut changes = Changes::default();
    let mut file = None;
    while let Some(argument) = next(&mut parser)? {
        match argument {
            Short('r') | Long("resources") => file = Some(text(&mut parser)?),
            Long("l3-cache-schema") => changes.rdt.l3_cache_schema = Some(text(&mut parser)?),
            Long("mem-bw-schema") => changes.rdt.mem_bw_schema = Some(text(&mut parser)?),
            Value(value) if changes.id.is_none() => {
                changes.id = Some(value.to_string_lossy().into_owned());
            }
            Long(name) => {
                let name = name.to_owned();
                if !resource(&mut changes.resources, &name, &mut parser)? {
                    return Err(Error::Usage(format!("invalid option '--{name}'")));
                }
            }
            other => return Err(Error::Usage(other.unexpected().to_string())),
        }
    }
    if let Some(file) = file {
        // As in runc, `--resources` overrides all other options.
        changes.resources = read(&file)?;
        changes.from_file = true;
    }
    Ok(changes)
}

/// Parses one resource option. Returns `false` if `name` is unknown.
fn resource(resources: &mut Resources, name: &str, parser: &mut lexopt::Parser) -> Result<bool> {
    match name {
        "memory" => memory(resources).limit = Some(bytes(parser)?),
        "memory-reservation" => memory(resources).reservation = Some(bytes(parser)?),
        "memory-swap" => memory(resources).swap = Some(bytes(parser)?),
        // Linux no longer supports kernel memory limits. runc also accepts and ignores these options.
        "kernel-memory" | "kernel-memory-tcp" => drop(text(parser)?),
        "cpu-share" | "cpu-shares" => cpu(resources).shares = Some(number(parser)?),
        "cpu-quota" => cpu(resources).quota = Some(number(parser)?),
        "cpu-period" => cpu(resources).period = Some(number(parser)?),
        "cpu-burst" => cpu(resources).burst = Some(number(parser)?),
        "cpu-idle" => cpu(resources).idle = Some(number(parser)?),
        "cpu-rt-runtime" => cpu(resources).realtime_runtime = Some(number(parser)?),
        "cpu-rt-period" => cpu(resources).realtime_period = Some(number(parser)?),
        "cpuset-cpus" => cpu(resources).cpus = Some(text(parser)?),
        "cpuset-mems" => cpu(resources).mems = Some(text(parser)?),
        "pids-limit" => resources.pids = Some(Pids { limit: number(parser)? }),
        "blkio-weight" => {
            resources.block_io.get_or_insert_with(BlockIo::default).weight = Some(number(parser)?);
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Runs the `update` subcommand and returns its exit code.
pub fn run(global: &Global, parser: lexopt::Parser) -> Result<i32> {
    let changes = parse(parser)?;
    let record = global.store.load(&required(changes.id, "ID")?)?;
    if !record.is_alive() {
        return Err(Error::NotRunning { operation: "update", id: record.id });
    }
    if let Some(scope) = &record.scope {
        scope.update(&changes.resources)?;
    }
    if changes.rdt != IntelRdt::default() && !changes.from_file {
        let group = record.resctrl.as_ref().ok_or_else(|| Error::Config {
            field: "linux.intelRdt".into(),
            problem: format!("container {} was created without Intel RDT", record.id),
        })?;
        group.change(&changes.rdt)?;
    }
    let limits = limits::for_update(&changes.resources)?;
    limits::apply(&record.group()?, &limits, &record.id)?;
    Ok(0)
}

fn memory(resources: &mut Resources) -> &mut Memory {
    resources.memory.get_or_insert_with(Memory::default)
}

fn cpu(resources: &mut Resources) -> &mut Cpu {
    resources.cpu.get_or_insert_with(Cpu::default)
}

fn bytes(parser: &mut lexopt::Parser) -> Result<i64> {
    size::parse_limit(&text(parser)?).map_err(|error| Error::Usage(error.to_string()))
}

fn read(source: &str) -> Result<Resources> {
    let mut bytes = Vec::new();
    let words = || format!("read resources from {source}");
    if source == "-" {
        std::io::stdin().lock().read_to_end(&mut bytes).context(words)?;
    } else {
        bytes = std::fs::read(source).context(words)?;
    }
    // Require an object, because serde would also accept an array as the struct's fields in order.
    let parsed = serde_json::from_slice::<serde_json::Map<String, serde_json::Value>>(&bytes)
        .and_then(|_| oci::parse::<Resources>(&bytes));
    parsed.map_err(|error| Error::Usage(format!("{source}: {error}")))
}
