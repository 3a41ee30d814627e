//! Carries the output of `btrfs send` to `btrfs receive` on another node. All functions block.
//!
//! A message is a 32-bit length and that many bytes. The output is a series of messages that ends with an
//! empty one. The sender's result follows as JSON.

use super::Transferred;
use crate::error::io;
use crate::volumes::btrfs::{COMMAND_TIMEOUT, check_output};
use crate::volumes::transfer::TransferError;
use gantry_linux::process::finish_within;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const CHUNK_SIZE: usize = 128 << 10;
const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// How long `btrfs receive` may refuse input. A peer can make it open a FIFO, which blocks for ever.
const STALL_TIMEOUT: Duration = Duration::from_mins(5);

fn write_message(peer: &mut impl Write, bytes: &[u8]) -> Transferred<()> {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    peer.write_all(&length.to_be_bytes()).and_then(|()| peer.write_all(bytes)).map_err(TransferError::Stream)
}

fn read_message(peer: &mut impl Read) -> Transferred<Vec<u8>> {
    let mut length = [0; 4];
    peer.read_exact(&mut length).map_err(TransferError::Stream)?;
    let length =
        usize::try_from(u32::from_be_bytes(length)).ok().filter(|length| *length <= MAX_MESSAGE_BYTES);
    let mut bytes = vec![0; length.ok_or(TransferError::Protocol("a message that is too long"))?];
    peer.read_exact(&mut bytes).map_err(TransferError::Stream)?;
    Ok(bytes)
}

pub fn write_json(peer: &mut impl Write, value: &impl Serialize) -> Transferred<()> {
    write_message(peer, &serde_json::to_vec(value).map_err(|error| TransferError::Stream(error.into()))?)?;
    peer.flush().map_err(TransferError::Stream)
}

pub fn read_json<T: DeserializeOwned>(peer: &mut impl Read) -> Transferred<T> {
    serde_json::from_slice(&read_message(peer)?).map_err(|_| TransferError::Protocol("an invalid message"))
}

/// Reads a serialized `Result`, whose error is the peer's message.
pub fn read_result<T: DeserializeOwned>(peer: &mut impl Read) -> Transferred<T> {
    #[derive(Deserialize)]
    struct Message(String);
    read_json::<Result<T, Message>>(peer)?.map_err(|Message(text)| TransferError::Peer(text))
}

/// Waits for a child after its data has been relayed, or kills it if that has failed.
fn finish(mut child: Child, relayed: Transferred<()>) -> Transferred<()> {
    if relayed.is_err() {
        drop(child.kill());
    }
    let output = check_output(Path::new("btrfs"), finish_within(&mut child, COMMAND_TIMEOUT));
    relayed?;
    Ok(output.map(drop)?)
}

/// Runs `command` and sends its output and result.
pub fn send(command: &mut Command, peer: &mut impl Write) -> Transferred<()> {
    let spawned = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = spawned.map_err(io("run", "btrfs"))?;
    let mut output = child.stdout.take().expect("stdout is piped");
    let mut buffer = vec![0; CHUNK_SIZE];
    let relayed = loop {
        let length = output.read(&mut buffer).unwrap_or(0);
        match write_message(peer, &buffer[..length]) {
            Ok(()) if length > 0 => {}
            end => break end,
        }
    };
    drop(output);
    let result = finish(child, relayed);
    let reported = write_json(peer, &result.as_ref().map_err(|error| crate::error::whole(error)));
    result.and(reported)
}

/// Runs `command` with the output of [`send`] as its input. Succeeds only if both commands do.
pub fn receive(command: &mut Command, peer: &mut impl Read) -> Transferred<()> {
    // Unlike a pipe, a socket has a timeout for writes.
    let (mut input, far) = UnixStream::pair().map_err(io("create a pipe for", "btrfs"))?;
    input.set_write_timeout(Some(STALL_TIMEOUT)).map_err(io("create a pipe for", "btrfs"))?;
    let spawned = command.stdin(OwnedFd::from(far)).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    // Closes this process's copy of the far end, so that writes fail once the child has exited.
    command.stdin(Stdio::null());
    let child = spawned.map_err(io("run", "btrfs"))?;
    let mut relay = || loop {
        let chunk = read_message(peer)?;
        if chunk.is_empty() {
            return read_result::<()>(peer);
        }
        match input.write_all(&chunk) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                return Err(TransferError::Protocol("data on which btrfs receive hangs"));
            }
            // The child's exit status tells the cause.
            Err(_) => return Ok(()),
        }
    };
    let relayed = relay();
    drop(input);
    finish(child, relayed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn a_transfer_succeeds_only_if_it_is_complete_and_both_commands_succeed() {
        let sent = |script: &str| {
            let mut wire = Vec::new();
            drop(send(&mut sh(script), &mut wire));
            wire
        };
        let (good, accepts) = (sent("echo data"), "test \"$(cat)\" = data");
        receive(&mut sh(accepts), &mut good.as_slice()).unwrap();
        for length in 0..good.len() {
            assert!(matches!(receive(&mut sh(accepts), &mut &good[..length]), Err(TransferError::Stream(_))));
        }
        let failed = receive(&mut sh(accepts), &mut sent("echo data; echo broken >&2; exit 1").as_slice());
        assert!(
            matches!(&failed, Err(TransferError::Peer(reason)) if reason.contains("broken")),
            "{failed:?}"
        );
        let long = sent("head -c 5000000 /dev/zero");
        let refused = receive(&mut sh("echo full >&2; exit 1"), &mut long.as_slice()).unwrap_err();
        assert!(crate::error::whole(&refused).contains("full"), "{refused:?}");
    }
}
