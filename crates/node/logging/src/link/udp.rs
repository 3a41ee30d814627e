//! UDP transport, which sends one datagram per line. To reduce the kernel's per-datagram overhead, sends are
//! batched and use generic segmentation offload (GSO).

use super::{Host, lost};
use crate::line::Batch;
use gantry_linux::datagram::{GsoBatch, send_batches};
use rustix::io::Errno;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

/// Maximum number of GSO batches per system call. A call of this size takes 1 to 2 ms.
const MAX_GSO_BATCHES: usize = 256;
/// Maximum datagrams per GSO batch. Linux allows 64 segments and 64 KiB in total.
const MAX_GSO_SEGMENTS: usize = 50;
/// Maximum GSO segment size in bytes. The kernel cannot fragment a GSO segment, so the size is chosen to fit
/// within the minimum IPv6 MTU.
const MAX_SEGMENT_BYTES: usize = 1232;
/// Retry delay when the send buffer is full.
const FULL_SOCKET_BACKOFF: Duration = Duration::from_millis(1);
/// How long the receiver's address is used before its name is resolved again.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a slow name server may delay a batch.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// A connected UDP socket. The socket is not registered with Tokio. If it were, every sent datagram would
/// wake a runtime thread.
pub(crate) struct Udp {
    socket: UdpSocket,
    host: Host,
    resolve_at: Instant,
}

impl Udp {
    /// Connects to `host`, preferring IPv4. UDP gives no feedback on which address works, and most receivers
    /// listen only on IPv4.
    pub async fn connect(host: &Host) -> io::Result<Udp> {
        Udp::open(host, &resolve(host).await?)
    }

    fn open(host: &Host, addresses: &[SocketAddr]) -> io::Result<Udp> {
        let found = addresses.iter().copied().min_by_key(SocketAddr::is_ipv6);
        let target = found.ok_or_else(|| io::Error::other("the hostname did not resolve to any address"))?;
        let own: SocketAddr = if target.is_ipv4() {
            (Ipv4Addr::UNSPECIFIED, 0).into()
        } else {
            (Ipv6Addr::UNSPECIFIED, 0).into()
        };
        let socket = UdpSocket::bind(own)?;
        socket.set_nonblocking(true)?;
        socket.connect(target)?;
        Ok(Udp { socket, host: host.clone(), resolve_at: Instant::now() + RESOLVE_INTERVAL })
    }

    /// Reconnects if the name no longer has the current address. Unlike with TCP, no error would reveal that
    /// the receiver has moved. If the lookup fails, the current address stays in use.
    async fn resolve_again(&mut self) -> io::Result<()> {
        self.resolve_at = Instant::now() + RESOLVE_INTERVAL;
        let resolved = tokio::time::timeout(RESOLVE_TIMEOUT, resolve(&self.host)).await;
        if let Ok(Ok(addresses)) = resolved
            && !addresses.contains(&self.socket.peer_addr()?)
        {
            *self = Udp::open(&self.host, &addresses)?;
        }
        Ok(())
    }

    /// Sends a batch. Returns the number of messages that were too large for a datagram.
    pub async fn send(&mut self, batch: &Batch) -> io::Result<u64> {
        if Instant::now() >= self.resolve_at {
            self.resolve_again().await?;
        }
        let (trains, mut too_large) = (gso_batches(batch), 0);
        let mut rest = trains.as_slice();
        while !rest.is_empty() {
            let group = &rest[..rest.len().min(MAX_GSO_BATCHES)];
            let mut done = match send_batches(self.socket.as_fd(), group) {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::CONNREFUSED) => return Err(error),
                other => other.unwrap_or(0),
            };
            // A partial send does not report its cause (full buffer, closed port, no GSO support). Sending
            // datagrams individually either succeeds or reveals it.
            if let Some(train) = group.get(done) {
                too_large += self.send_singly(train).await?;
                done += 1;
                self.check_refused()?;
            }
            rest = &rest[done..];
            tokio::task::yield_now().await;
        }
        self.check_refused().map(|()| too_large)
    }

    async fn send_singly(&self, train: &GsoBatch<'_>) -> io::Result<u64> {
        let (each, mut too_large) = (if train.each == 0 { usize::MAX } else { train.each.into() }, 0);
        for message in train.bytes.chunks(each) {
            too_large += loop {
                match self.socket.send(message) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        tokio::time::sleep(FULL_SOCKET_BACKOFF).await
                    }
                    sent => break lost(sent)?,
                }
            };
        }
        Ok(too_large)
    }

    /// Fails if the socket has a pending error. With UDP, the kernel reports that the receiver's port is
    /// closed only after a datagram has been sent to that port.
    fn check_refused(&self) -> io::Result<()> {
        self.socket.take_error()?.map_or(Ok(()), Err)
    }
}

async fn resolve(host: &Host) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host((host.0.as_str(), host.1)).await?.collect())
}

/// Groups consecutive messages of equal length into GSO batches. The last message of a batch may be shorter.
fn gso_batches(batch: &Batch) -> Vec<GsoBatch<'_>> {
    let (mut lengths, mut rest) = (batch.messages().map(<[u8]>::len).peekable(), batch.bytes.as_slice());
    let mut all = Vec::new();
    while let Some(first) = lengths.next() {
        let (mut cars, mut last) = (1, first);
        while last == first && first <= MAX_SEGMENT_BYTES && cars < MAX_GSO_SEGMENTS {
            let Some(next) = lengths.next_if(|next| *next <= first) else { break };
            (cars, last) = (cars + 1, next);
        }
        let (bytes, after) = rest.split_at((cars - 1) * first + last);
        all.push(GsoBatch { bytes, each: if cars > 1 { first as u16 } else { 0 } });
        rest = after;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(messages: &[Vec<u8>]) -> Batch {
        let mut batch = Batch::default();
        for message in messages {
            batch.put(&[message]);
            batch.end();
        }
        batch
    }

    async fn pair() -> (Udp, tokio::net::UdpSocket) {
        let receiver = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let host = Host("127.0.0.1".to_owned(), receiver.local_addr().unwrap().port());
        (Udp::connect(&host).await.unwrap(), receiver)
    }

    /// Requires root to enlarge the receive buffer.
    #[tokio::test]
    async fn each_datagram_arrives_once_and_in_order_around_one_that_is_too_large() {
        for place in [0, 7, MAX_GSO_BATCHES, MAX_GSO_BATCHES + 7] {
            let (mut link, receiver) = pair().await;
            rustix::net::sockopt::set_socket_recv_buffer_size_force(&receiver, 4 << 20).unwrap();
            let mut messages: Vec<_> = (0..4 * MAX_GSO_BATCHES)
                .map(|number| (number * number % 1009).to_string().into_bytes())
                .collect();
            messages[place] = vec![0; 70_000];
            assert_eq!(link.send(&batch(&messages)).await.unwrap(), 1);
            messages.remove(place);
            let mut buffer = [0; 16];
            for message in messages {
                let length = tokio::time::timeout(Duration::from_secs(20), receiver.recv(&mut buffer)).await;
                assert_eq!(buffer[..length.unwrap().unwrap()], message);
            }
        }
    }

    #[test]
    fn a_train_ends_with_a_shorter_message_or_before_a_longer_one() {
        let lengths = [5, 5, 3, 3, 4, 2000, 2000].into_iter().chain([9; MAX_GSO_SEGMENTS + 1]);
        let batch = batch(&lengths.map(|length| vec![0; length]).collect::<Vec<_>>());
        let found: Vec<_> = gso_batches(&batch).iter().map(|train| (train.bytes.len(), train.each)).collect();
        assert_eq!(found, [(13, 5), (3, 0), (4, 0), (2000, 0), (2000, 0), (9 * MAX_GSO_SEGMENTS, 9), (9, 0)]);
    }

    #[tokio::test]
    async fn a_closed_port_fails_a_batch_of_any_length() {
        for count in
            [1, 2, MAX_GSO_SEGMENTS + 1, 2 * MAX_GSO_SEGMENTS + 1, MAX_GSO_SEGMENTS * MAX_GSO_BATCHES + 1]
        {
            let (mut link, receiver) = pair().await;
            drop(receiver);
            let error = link.send(&batch(&vec![b"line".to_vec(); count])).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused, "{count}");
        }
    }

    #[tokio::test]
    async fn datagrams_follow_a_changed_address_and_survive_a_failed_lookup() {
        let ((mut link, _old), (moved, receiver)) = (pair().await, pair().await);
        // A name with a NUL byte fails without a query to a name server.
        for host in [moved.host, Host("\0".to_owned(), 1)] {
            (link.host, link.resolve_at) = (host, Instant::now());
            link.send(&batch(&[b"line".to_vec()])).await.unwrap();
            let length = tokio::time::timeout(Duration::from_secs(20), receiver.recv(&mut [0; 16])).await;
            assert_eq!(length.unwrap().unwrap(), 4);
        }
    }
}
