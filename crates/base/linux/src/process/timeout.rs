//! Waiting for a child process with a timeout. On timeout, the child is killed and an error is returned.

use std::{
    io::{self, Read},
    os::fd::AsFd,
    process::{Child, Command, ExitStatus, Output, Stdio},
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::pidfd;

fn timeout_error(limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("process did not exit within {limit:?}"))
}

/// Polls `fds` until `deadline`. Returns `false` on timeout.
fn wait(fds: &mut [PollFd<'_>], deadline: Instant) -> io::Result<bool> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let timeout = Timespec {
            tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: left.subsec_nanos().into(),
        };
        match poll(fds, Some(&timeout)) {
            Err(rustix::io::Errno::INTR) => {}
            other => return Ok(other? > 0),
        }
    }
}

/// Waits up to `limit` for `child` to exit.
///
/// # Errors
///
/// Kills the child and fails with `TimedOut` if `limit` expires. Also fails if the child cannot be polled or
/// reaped.
pub fn wait_within(child: &mut Child, limit: Duration) -> io::Result<ExitStatus> {
    // A pidfd cannot be opened for a child that has already been reaped.
    if let Some(status) = child.try_wait()? {
        return Ok(status);
    }
    let pidfd = pidfd(child.id().cast_signed())?;
    if wait(&mut [PollFd::new(&pidfd, PollFlags::IN)], Instant::now() + limit)? {
        return child.wait();
    }
    // The child has not been reaped, so its PID cannot have been reused.
    child.kill()?;
    child.wait()?;
    Err(timeout_error(limit))
}

/// Runs `command` like [`Command::output`], with a timeout. Also waits for descendants that keep stdout or
/// stderr open.
///
/// # Errors
///
/// Fails if the command cannot be spawned or [`finish_within`] fails.
pub fn output_within(command: &mut Command, limit: Duration) -> io::Result<Output> {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    finish_within(&mut child, limit)
}

/// Collects a child's output like [`Child::wait_with_output`], with a timeout.
///
/// # Errors
///
/// Kills the child and fails with `TimedOut` if `limit` expires; the message includes the output so far. Also
/// fails if the output cannot be read.
pub fn finish_within(child: &mut Child, limit: Duration) -> io::Result<Output> {
    drop(child.stdin.take());
    let deadline = Instant::now() + limit;
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let read = read_both(child, deadline, &mut stdout, &mut stderr);
    let left = if read.is_ok() { deadline.saturating_duration_since(Instant::now()) } else { Duration::ZERO };
    let status = wait_within(child, left);
    match (read, status) {
        (Ok(()), Ok(status)) => Ok(Output { status, stdout, stderr }),
        (Err(error), _) | (_, Err(error)) if error.kind() != io::ErrorKind::TimedOut => Err(error),
        _ => {
            let words = [&stdout, &stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned()).concat();
            Err(io::Error::new(io::ErrorKind::TimedOut, format!("{}: {words}", timeout_error(limit))))
        }
    }
}

fn read_both(
    child: &mut Child,
    deadline: Instant,
    stdout: &mut Vec<u8>,
    stderr: &mut Vec<u8>,
) -> io::Result<()> {
    let (mut out, mut err) = (child.stdout.take(), child.stderr.take());
    let mut buffer = [0_u8; 64 << 10];
    while out.is_some() || err.is_some() {
        let fds = [out.as_ref().map(AsFd::as_fd), err.as_ref().map(AsFd::as_fd)];
        let mut fds: Vec<PollFd<'_>> =
            fds.into_iter().flatten().map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        if !wait(&mut fds, deadline)? {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        let (of_out, of_err) = match (&out, &err) {
            (Some(_), Some(_)) => (ready[0], ready[1]),
            (Some(_), None) => (ready[0], false),
            _ => (false, ready[0]),
        };
        if of_out {
            take(&mut out, &mut buffer, stdout)?;
        }
        if of_err {
            take(&mut err, &mut buffer, stderr)?;
        }
    }
    Ok(())
}

/// Reads one chunk into `seen`, closing the stream at EOF.
fn take(stream: &mut Option<impl Read>, buffer: &mut [u8], seen: &mut Vec<u8>) -> io::Result<()> {
    let Some(open) = stream else { return Ok(()) };
    match open.read(buffer) {
        Ok(0) => *stream = None,
        Ok(length) => seen.extend_from_slice(&buffer[..length]),
        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn what_ends_in_time_gives_its_output_and_what_does_not_is_killed() {
        let output = output_within(&mut shell("echo out; echo err >&2; exit 3"), Duration::from_secs(60));
        let output = output.unwrap();
        assert_eq!(
            (output.status.code(), &*output.stdout, &*output.stderr),
            (Some(3), &b"out\n"[..], &b"err\n"[..])
        );
        let start = Instant::now();
        let late = output_within(&mut shell("echo out; exec sleep 1000"), Duration::from_millis(300));
        let late = late.unwrap_err();
        assert_eq!(late.kind(), io::ErrorKind::TimedOut);
        assert!(late.to_string().contains("out"), "{late}");
        let mut child = shell("exec sleep 1000").spawn().unwrap();
        assert!(wait_within(&mut child, Duration::from_millis(10)).is_err());
        assert!(wait_within(&mut child, Duration::from_millis(10)).is_ok(), "its end is known by now");
        assert!(start.elapsed() < Duration::from_secs(60));
    }
}
