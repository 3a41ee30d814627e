//! `gantry manual`: generates the packaged man pages from the same definitions as `--help`.

use crate::error::{Error, Result};
use clap::Args;
use std::path::PathBuf;

/// Arguments of `gantry manual`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Date to print in the man pages (e.g. 2026-12-25)
    #[arg(long)]
    date: String,
    /// Output directory (must exist)
    dir: PathBuf,
}

/// Writes `gantry.1`, `gantry-run.1`, `gantry-container-ls.1` and so on.
pub fn run(arguments: &Arguments, mut command: clap::Command) -> Result<()> {
    command.build();
    write(&command, arguments).map_err(Error::io(format!("write man pages to {}", arguments.dir.display())))
}

fn write(command: &clap::Command, arguments: &Arguments) -> std::io::Result<()> {
    let page = clap_mangen::Man::new(command.clone()).date(&arguments.date);
    page.source(concat!("Gantry ", env!("CARGO_PKG_VERSION")))
        .manual("Gantry Manual")
        .generate_to(&arguments.dir)?;
    command
        .get_subcommands()
        .filter(|below| !below.is_hide_set())
        .try_for_each(|below| write(below, arguments))
}
