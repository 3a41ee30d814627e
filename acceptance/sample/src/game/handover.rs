//! Both sides of a handover (docs/guides/live-updates.md). State is sent over a Unix socket, which can carry
//! file descriptors.
//!
//! The stream starts with the counter and the client count, followed by batches of clients. Each batch
//! consists of a length, with the file descriptors attached, and the client records.

use super::GameState;
use super::client::Client;
use rustix::net::{self, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// `SCM_MAX_FD`; see unix(7).
const MAX_FDS_PER_MESSAGE: usize = 253;
/// Fallback timeout in the old process. Gantry aborts the handover earlier unless the daemon has died.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between checks for the handover outcome.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Sentinel move count for clients that have not upgraded to WebSocket.
const NO_PLAYER: u64 = u64::MAX;

fn is_taken(dir: &Path) -> bool {
    fs::read_link(dir.join("outcome")).is_ok_and(|outcome| outcome == Path::new("taken"))
}

/// Receives the predecessor's state, calling `adopt` for each client. Returns fresh state if there is no
/// predecessor.
pub fn take(adopt: impl Fn(&Client) -> io::Result<()>) -> io::Result<GameState> {
    let dir = std::env::var_os("GANTRY_HANDOVER").map(PathBuf::from);
    // After `docker restart`, the handover has already completed.
    let Some(dir) = dir.filter(|dir| dir.exists() && !is_taken(dir)) else {
        return Ok(GameState::default());
    };
    let listener = UnixListener::bind(dir.join("socket"))?;
    fs::set_permissions(dir.join("socket"), Permissions::from_mode(0o666))?;
    trouble("ready");
    File::create(dir.join("ready"))?;
    let (stream, _) = listener.accept()?;
    let world = receive(&stream)?;
    world.clients.values().try_for_each(adopt)?;
    trouble("taken");
    // Fails if the handover was aborted. The old process then still owns the clients, so they must not be
    // touched.
    symlink("taken", dir.join("outcome"))?;
    Ok(world)
}

/// Injects a fault at `step`: `CRASH_BEFORE=taken` exits, and `WAIT_BEFORE=taken` blocks until /tmp/go
/// exists.
fn trouble(step: &str) {
    let is_at = |name: &str| std::env::var(name).is_ok_and(|wanted| wanted == step);
    if is_at("CRASH_BEFORE") {
        std::process::exit(3);
    }
    while is_at("WAIT_BEFORE") && !Path::new("/tmp/go").exists() {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Sends the state to the successor and returns whether it took over. If not, this process keeps serving.
pub fn give(world: &GameState) -> bool {
    let Ok(dir) = fs::canonicalize("/run/handover/next") else { return false };
    // Until a successor exists, `next` points to this process's own handover directory.
    if !dir.join("ready").exists() || dir.join("outcome").is_symlink() {
        return false;
    }
    if let Err(error) = send_and_wait(world, &dir) {
        eprintln!("sample-server: hand over: {error}");
    }
    // Fails if an outcome has already been recorded.
    let _ = symlink("kept", dir.join("outcome"));
    is_taken(&dir)
}

fn send_and_wait(world: &GameState, dir: &Path) -> io::Result<()> {
    let mut stream = UnixStream::connect(dir.join("socket"))?;
    stream.set_write_timeout(Some(Duration::from_secs(1)))?;
    stream.set_read_timeout(Some(POLL_INTERVAL))?;
    let clients: Vec<&Client> = world.clients.values().collect();
    stream.write_all(&[world.counter, clients.len() as u64].map(u64::to_le_bytes).concat())?;
    clients.chunks(MAX_FDS_PER_MESSAGE).try_for_each(|batch| send_batch(&stream, batch))?;
    File::create(dir.join("done"))?;
    let begun = Instant::now();
    while dir.exists() && !dir.join("outcome").is_symlink() && begun.elapsed() < HANDOVER_TIMEOUT {
        // The successor closes the stream after receiving the state, or by exiting.
        match stream.read(&mut [0]) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            other => return other.map(drop),
        }
    }
    Ok(())
}

fn send_batch(mut stream: &UnixStream, batch: &[&Client]) -> io::Result<()> {
    let mut records = Vec::new();
    for client in batch {
        records.extend_from_slice(&client.moves.unwrap_or(NO_PLAYER).to_le_bytes());
        records.extend_from_slice(&(client.input.len() as u64).to_le_bytes());
        records.extend_from_slice(&client.input);
    }
    let fds: Vec<BorrowedFd<'_>> = batch.iter().map(|client| client.stream.as_fd()).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS_PER_MESSAGE))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    attached.push(SendAncillaryMessage::ScmRights(&fds));
    let length = (records.len() as u64).to_le_bytes();
    net::sendmsg(stream, &[IoSlice::new(&length)], &mut attached, SendFlags::NOSIGNAL)?;
    stream.write_all(&records)
}

fn receive(mut stream: &UnixStream) -> io::Result<GameState> {
    let (counter, count) = (number(&mut stream)?, number(&mut stream)? as usize);
    let mut world = GameState { counter, ..GameState::default() };
    world.clients.reserve(count);
    while world.clients.len() < count {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS_PER_MESSAGE))];
        let (mut attached, mut length) = (RecvAncillaryBuffer::new(&mut space), [0; 8]);
        let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::WAITALL;
        net::recvmsg(stream, &mut [IoSliceMut::new(&mut length)], &mut attached, flags)?;
        let Some(RecvAncillaryMessage::ScmRights(fds)) = attached.drain().next() else {
            return Err(io::Error::other("the old program has sent too few clients"));
        };
        let records = bytes(&mut stream, u64::from_le_bytes(length))?;
        let mut rest = &records[..];
        for fd in fds {
            let (moves, length) = (number(&mut rest)?, number(&mut rest)?);
            let (moves, input) = ((moves != NO_PLAYER).then_some(moves), bytes(&mut rest, length)?);
            world.clients.insert(fd.as_raw_fd(), Client { stream: fd.into(), moves, input });
        }
    }
    Ok(world)
}

fn number(from: &mut impl Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    from.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
}

fn bytes(from: &mut impl Read, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    from.read_exact(&mut bytes).map(|()| bytes)
}
