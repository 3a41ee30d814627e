//! The client without the server, for laptops and CI images. It is installed as `gantry`.

fn main() -> std::process::ExitCode {
    gantry_cli::main(std::env::args_os())
}
