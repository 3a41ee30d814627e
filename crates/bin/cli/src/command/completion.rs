//! `gantry completion`: generates shell completion scripts.

use crate::error::Result;
use clap::Args;
use clap_complete::Shell;

/// Arguments of `gantry completion`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Shell to generate completions for
    shell: Shell,
}

/// Prints the completion script for `command`.
pub fn run(arguments: &Arguments, mut command: clap::Command) -> Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut command, crate::name::get().word(), &mut script);
    crate::table::out(&String::from_utf8_lossy(&script));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::App;
    use clap::CommandFactory;

    #[test]
    fn the_common_shells_have_scripts() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut App::command(), "gantry", &mut script);
            let script = String::from_utf8(script).unwrap();
            assert!(script.contains("service") && script.contains("doctor"), "{shell}");
        }
    }
}
