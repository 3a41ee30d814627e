//! A time limit for test executables: one that prints nothing for too long is killed, and the others
//! continue.
//!
//! cargo starts test executables through the runner that an environment variable names. Tests have time
//! limits of their own. This one catches what they miss, because otherwise a hanging test would block the
//! whole run.

use crate::build;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

/// Each test prints a line when it ends, and the longest takes about two minutes on two cores.
const SILENCE: Duration = Duration::from_secs(8 * 60);
/// How often a silent executable is checked for its exit.
const LOOK: Duration = Duration::from_secs(1);

/// Makes cargo start test executables through this program.
pub fn put_on(command: &mut Command) -> Result<(), String> {
    let runner = format!("{} limited", runner()?.display());
    command.env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER", runner);
    Ok(())
}

/// The command that starts a test executable through this program.
pub fn command(executable: &Path) -> Result<Command, String> {
    let mut command = Command::new(runner()?);
    command.arg("limited").arg(executable);
    Ok(command)
}

/// The runner is a copy, because cargo replaces this program's file when it builds the workspace.
fn runner() -> Result<PathBuf, String> {
    let own = build::target().join("dist/limited");
    build::place(Path::new("/proc/self/exe"), &own).map(|()| own)
}

/// Runs a test executable, and passes on its output and exit code.
pub fn run(args: &[String]) -> Result<ExitCode, String> {
    run_with(args, SILENCE)
}

fn run_with(args: &[String], silence: Duration) -> Result<ExitCode, String> {
    let (program, args) = args.split_first().ok_or("limited: which program?")?;
    let mut child = Command::new(program)
        .args(args)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|e| format!("start {program}: {e}"))?;
    let (heard, sounds) = mpsc::channel();
    let streams = (child.stdout.take(), child.stderr.take());
    if let (Some(out), Some(err)) = streams {
        let also = heard.clone();
        std::thread::spawn(move || pass_on(out, std::io::stdout(), &heard));
        std::thread::spawn(move || pass_on(err, std::io::stderr(), &also));
    }
    let (mut last, mut ended) = (Instant::now(), None);
    loop {
        let sound = sounds.recv_timeout(silence.min(LOOK));
        if ended.is_none() && matches!(child.try_wait(), Ok(Some(_))) {
            ended = Some(Instant::now());
        }
        match sound {
            Err(RecvTimeoutError::Disconnected) => break,
            // Processes that the executable has left behind may keep its streams open and write to them for
            // ever. So its own exit counts.
            _ if ended.is_some_and(|ended| ended.elapsed() >= LOOK) => break,
            Ok(()) => last = Instant::now(),
            Err(RecvTimeoutError::Timeout) if ended.is_some() || last.elapsed() < silence => {}
            Err(RecvTimeoutError::Timeout) => {
                // The child has not been reaped yet, so its process id is still valid.
                let _ = child.kill();
                let _ = child.wait();
                return Err(format!(
                    "{program} said nothing for {silence:?} and was killed: a test in it hangs"
                ));
            }
        }
    }
    let status = child.wait().map_err(|e| format!("wait for {program}: {e}"))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
    Ok(ExitCode::from(code))
}

fn pass_on(mut from: impl Read, mut to: impl Write, heard: &Sender<()>) {
    let mut buffer = [0; 16 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        // The reader of our output may be gone. The test continues anyway.
        let _ = to.write_all(&buffer[..length]).and_then(|()| to.flush());
        let _ = heard.send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_silent_for_too_long_is_killed() {
        let shell = |script: &str| ["/bin/sh", "-c", script].map(str::to_owned);
        let hangs = run_with(&shell("exec sleep 1000"), Duration::from_millis(100));
        assert!(hangs.unwrap_err().contains("hangs"));
        let speaks =
            run_with(&shell("for i in 1 2 3; do echo $i; sleep 0.1; done; exit 3"), Duration::from_secs(60));
        assert_eq!(format!("{:?}", speaks.unwrap()), format!("{:?}", ExitCode::from(3)));
    }

    #[test]
    fn what_a_test_leaves_behind_may_write_for_ever() {
        let script = "(while echo still here; do sleep 0.05; done) & exit 4";
        let left = run_with(&["/bin/sh", "-c", script].map(str::to_owned), Duration::from_secs(60));
        assert_eq!(format!("{:?}", left.unwrap()), format!("{:?}", ExitCode::from(4)));
    }
}
