//! A standalone resolver executable for this crate's tests. In production, the resolver runs as
//! `gantry resolver`.

use std::process::ExitCode;

fn main() -> ExitCode {
    gantry_network::resolver::main(std::env::args_os().skip(1))
}
