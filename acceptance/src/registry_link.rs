//! A TCP proxy between the nodes and their registry, which counts bytes, limits their rate and can fail.

use crate::nodes::Nodes;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The daemon flag that lets nodes use a link, which has no TLS.
pub const FLAG: &str = "--insecure-registry=0.0.0.0/0";
/// How much unused time the link may make up for, because threads wake late.
const BURST: Duration = Duration::from_millis(50);

/// Another address for the playground's registry. It works until the process exits.
pub struct RegistryLink {
    /// The `address:port` for image names.
    pub host: String,
    shared: Arc<Shared>,
}

struct Shared {
    bits_per_second: f64,
    /// When everything that was sent so far has passed the link.
    free_at: Mutex<Instant>,
    sent: AtomicU64,
    is_down: AtomicBool,
}

impl RegistryLink {
    /// Starts a link on which all responses together get `megabits` per second.
    pub fn start(nodes: &Nodes, megabits: u32) -> Self {
        let listener = TcpListener::bind((nodes.outside_address(), 0));
        let listener = listener.unwrap_or_else(|e| panic!("listen for the nodes: {e}"));
        let host = listener.local_addr().unwrap_or_else(|e| panic!("get the address: {e}")).to_string();
        let shared = Arc::new(Shared {
            bits_per_second: f64::from(megabits) * 1e6,
            free_at: Mutex::new(Instant::now()),
            sent: AtomicU64::new(0),
            is_down: AtomicBool::new(false),
        });
        let (link, registry) = (Arc::clone(&shared), nodes.registry());
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (link, registry) = (Arc::clone(&link), registry.clone());
                std::thread::spawn(move || link.forward(&client, &TcpStream::connect(registry)?));
            }
        });
        Self { host, shared }
    }

    /// Returns how many bytes the registry has sent since the last call.
    pub fn take_bytes(&self) -> u64 {
        self.shared.sent.swap(0, Relaxed)
    }

    /// Sets whether connections are closed without a response.
    pub fn set_down(&self, is_down: bool) {
        self.shared.is_down.store(is_down, Relaxed);
    }
}

impl Shared {
    fn forward(&self, client: &TcpStream, registry: &TcpStream) -> io::Result<()> {
        [client, registry].iter().try_for_each(|stream| stream.set_nodelay(true))?;
        let close = || [client, registry].iter().for_each(|stream| _ = stream.shutdown(Shutdown::Both));
        std::thread::scope(|scope| {
            scope.spawn(|| (io::copy(&mut &*client, &mut &*registry), close()));
            let responded = self.respond(registry, client);
            close();
            responded
        })
    }

    fn respond(&self, mut registry: &TcpStream, mut client: &TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        while let count @ 1.. = registry.read(&mut buffer)?
            && !self.is_down.load(Relaxed)
        {
            let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
            let start = Instant::now().checked_sub(BURST).map_or(*free_at, |early| early.max(*free_at));
            let end = start + Duration::from_secs_f64(count as f64 * 8.0 / self.bits_per_second);
            *free_at = end;
            drop(free_at);
            std::thread::sleep(end.saturating_duration_since(Instant::now()));
            self.sent.fetch_add(count as u64, Relaxed);
            client.write_all(&buffer[..count])?;
        }
        Ok(())
    }
}
