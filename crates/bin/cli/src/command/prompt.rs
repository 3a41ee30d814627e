//! Interactive prompts.

use crate::error::{Error, Result};
use gantry_api::error::ErrorKind;
use rustix::termios::{LocalModes, OptionalActions};
use std::io::{BufRead, IsTerminal, Write, stdin};

/// Asks a yes-or-no question. Only `y` and `yes` mean yes.
pub fn confirmed(question: &str) -> Result<bool> {
    let answer = line(&format!("{question} [y/N] "))?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Fails unless `force` is set or the user answers yes.
pub fn require(force: bool, question: &str) -> Result<()> {
    let refused = || Error::invalid("nothing was changed. To skip the question, use --force");
    (force || confirmed(question)?).then_some(()).ok_or_else(refused)
}

/// Runs a deployment, passing on whether the user has confirmed it. If the managers require a confirmation
/// and there is a terminal, asks for it and runs the deployment again.
pub async fn with_confirmation(yes: bool, deploy: impl AsyncFn(bool) -> Result<()>) -> Result<()> {
    match deploy(yes).await {
        Err(Error::Daemon { kind: Some(ErrorKind::ConfirmationRequired), message, .. })
            if is_interactive() =>
        {
            if !confirmed(&format!("{message}\nContinue without that data?"))? {
                return Err(Error::invalid("canceled; nothing was changed"));
            }
            deploy(true).await
        }
        result => result,
    }
}

/// Returns whether a user can see and answer a prompt.
pub fn is_interactive() -> bool {
    stdin().is_terminal() && std::io::stdout().is_terminal()
}

/// Prompts for one line of input.
pub fn line(question: &str) -> Result<String> {
    print!("{question}");
    std::io::stdout().flush().map_err(Error::io("write to the terminal"))?;
    let mut answer = String::new();
    stdin().lock().read_line(&mut answer).map_err(Error::io("read from stdin"))?;
    Ok(answer.trim_end_matches(['\r', '\n']).to_owned())
}

/// Prompts for one line of input with terminal echo disabled.
pub fn secret(question: &str) -> Result<String> {
    if !stdin().is_terminal() {
        return line(question);
    }
    let fail = |e: rustix::io::Errno| Error::io("set the terminal echo mode")(e.into());
    let saved = rustix::termios::tcgetattr(stdin()).map_err(fail)?;
    let mut hidden = saved.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    rustix::termios::tcsetattr(stdin(), OptionalActions::Flush, &hidden).map_err(fail)?;
    let answer = line(question);
    rustix::termios::tcsetattr(stdin(), OptionalActions::Now, &saved).map_err(fail)?;
    println!();
    answer
}
