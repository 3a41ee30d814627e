//! The guest's serial console: its output is printed as it arrives, and its last line contains the result.

use crate::Outcome;
use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Prefix of the guest's final line, followed by the number of failed test executables.
const RESULT_PREFIX: &str = "gantry-vm: failed programs: ";

/// Number of console lines included in errors.
const TAIL_LINES: usize = 40;

/// Prints the VM's console until it exits. Fails unless the guest reports success within `limit`.
pub fn watch(mut machine: Child, limit: Duration) -> Outcome {
    let console = machine.stdout.take().ok_or("qemu has no standard output")?;
    let (sender, lines) = mpsc::channel();
    let reader = std::thread::spawn(move || {
        // The firmware's escape sequences may be invalid UTF-8.
        for line in BufReader::new(console).split(b'\n').map_while(Result::ok) {
            if sender.send(String::from_utf8_lossy(&line).trim_end().to_owned()).is_err() {
                break;
            }
        }
    });
    let heard = listen(&lines, Instant::now() + limit);
    // The VM has either exited or timed out.
    let _ = machine.kill();
    let _ = machine.wait();
    drop(lines);
    let _ = reader.join();
    heard
}

fn listen(lines: &mpsc::Receiver<String>, deadline: Instant) -> Outcome {
    let mut all: Vec<String> = Vec::new();
    let tail = |all: &[String]| all[all.len().saturating_sub(TAIL_LINES)..].join("\n");
    loop {
        match lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(line) => {
                println!("{line}");
                all.push(line);
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {
                return Err(format!("the virtual machine timed out; console output:\n{}", tail(&all)));
            }
            Err(mpsc::RecvTimeoutError::Disconnected) => return verdict(&all, &tail(&all)),
        }
    }
}

/// Returns whether every libtest summary reports zero passed tests. Engine guests print no summaries.
fn ran_no_test(all: &[String]) -> bool {
    let mut summaries = all.iter().filter(|line| line.contains("test result:")).peekable();
    summaries.peek().is_some() && summaries.all(|line| line.contains(" 0 passed"))
}

fn verdict(all: &[String], tail: &str) -> Outcome {
    match all.iter().find_map(|line| line.strip_prefix(RESULT_PREFIX)) {
        Some("0") if ran_no_test(all) => Err("the filter matches no test".to_owned()),
        Some("0") => Ok(()),
        Some(count) => Err(format!("{count} of the test programs failed in the virtual machine")),
        None => {
            Err(format!("the virtual machine exited without reporting a result; console output:\n{tail}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_spoken_zero_is_success() {
        let said =
            |lines: &[&str]| verdict(&lines.iter().map(|l| (*l).to_owned()).collect::<Vec<_>>(), "tail");
        assert!(said(&["test a ... ok", "gantry-vm: failed programs: 0"]).is_ok());
        assert!(said(&["gantry-vm: failed programs: 2"]).is_err());
        assert!(said(&["Kernel panic"]).is_err_and(|reason| reason.contains("tail")));
    }

    #[test]
    fn a_machine_that_hangs_is_ended() {
        let machine =
            std::process::Command::new("sleep").arg("600").stdout(std::process::Stdio::piped()).spawn();
        let machine = machine.unwrap_or_else(|e| panic!("start sleep: {e}"));
        let outcome = watch(machine, Duration::from_millis(50));
        assert!(outcome.is_err_and(|reason| reason.contains("timed out")));
    }
}
