//! `gantry manual`: generates the packaged man pages from the same definitions as `--help`.

use crate::error::{Error, Result};
use clap::Args;
use clap_mangen::roff::{Roff, roman};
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

/// Writes one man page per command, such as `gantry.1`, `gantry-run.1` and `gantry-container-ls.1`.
pub fn run(arguments: &Arguments, mut command: clap::Command) -> Result<()> {
    command.build();
    write(&command, arguments).map_err(Error::io(format!("write man pages to {}", arguments.dir.display())))
}

fn write(command: &clap::Command, arguments: &Arguments) -> std::io::Result<()> {
    let page = clap_mangen::Man::new(command.clone().after_help(None)).date(&arguments.date);
    let page = page.source(concat!("Gantry ", env!("CARGO_PKG_VERSION"))).manual("Gantry Manual");
    let mut file = std::fs::File::create(arguments.dir.join(page.get_filename()))?;
    page.render(&mut file)?;
    // clap_mangen would reflow and hyphenate this text, which breaks the commands in it.
    let after_help = command.get_after_help().unwrap_or_default().to_string();
    let (notes, examples) = after_help.split_once("Examples:\n").unwrap_or((&after_help, ""));
    for (title, text) in [("NOTES", notes), ("EXAMPLES", examples)] {
        if !text.is_empty() {
            let mut section = Roff::new();
            section.control("SH", [title]).control("nf", []).text([roman(text.trim_end())]).control("fi", []);
            section.to_writer(&mut file)?;
        }
    }
    command
        .get_subcommands()
        .filter(|below| !below.is_hide_set())
        .try_for_each(|below| write(below, arguments))
}
