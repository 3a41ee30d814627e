//! `gantry router` on its own, for benchmarking the reverse proxy without a release build of all crates.

fn main() -> std::process::ExitCode {
    gantry_router::main(std::env::args_os().skip(2))
}
