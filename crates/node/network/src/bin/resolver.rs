//! The resolver as its own executable, for the tests of this crate. The product starts it as
//! `gantry resolver`.

use std::process::ExitCode;

fn main() -> ExitCode {
    gantry_network::resolver::main(std::env::args_os().skip(1))
}
