//! An open-loop load generator for `sample-server game`: WebSocket clients that send at a fixed rate
//! regardless of responses.

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The example key and accept value from RFC 6455, section 1.3.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
/// A one-byte text frame with a zero mask.
const MOVE: [u8; 7] = [0x81, 0x81, 0, 0, 0, 0, b'x'];
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The server's response to one message.
#[derive(Debug, Clone, Copy)]
pub struct Response {
    /// The message's scheduled send time.
    pub due: Instant,
    /// Latency, measured from the scheduled send time.
    pub took: Duration,
    /// The server's counter.
    pub counter: u64,
    /// The server's version.
    pub version: u64,
}

/// A handle to the running load generator.
pub struct Players {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<io::Result<Vec<Response>>>>,
}

impl Players {
    /// Connects `count` players, which together send `rate` messages per second.
    pub fn start(address: &str, count: usize, rate: u32) -> io::Result<Self> {
        let players = (0..count).map(|_| Player::join(address)).collect::<io::Result<Vec<_>>>()?;
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, pause) = (Arc::clone(&stop), Duration::from_secs(1) / rate);
        Ok(Self { stop, thread: Some(std::thread::spawn(move || play(players, pause, &stopped))) })
    }

    /// Stops sending and returns all responses. Fails if a response is missing, a connection broke or the
    /// server lost a player's move.
    pub fn stop(mut self) -> io::Result<Vec<Response>> {
        self.stop.store(true, Ordering::Relaxed);
        let ended = self.thread.take().and_then(|thread| thread.join().ok());
        ended.unwrap_or_else(|| Err(io::Error::other("the players have panicked")))
    }
}

impl Drop for Players {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn play(mut players: Vec<Player>, pause: Duration, stop: &AtomicBool) -> io::Result<Vec<Response>> {
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    for (number, player) in (0..).zip(&players) {
        epoll::add(&epoll, &player.stream, EventData::new_u64(number), EventFlags::IN)?;
    }
    let (mut answers, mut events) = (Vec::with_capacity(1 << 20), Vec::with_capacity(1024));
    let (mut due, mut sent) = (Instant::now(), 0);
    let tick = Timespec::try_from(pause).map_err(io::Error::other)?;
    while !stop.load(Ordering::Relaxed) || answers.len() < sent {
        while !stop.load(Ordering::Relaxed) && due <= Instant::now() {
            let turn = sent % players.len();
            players[turn].stream.write_all(&MOVE)?;
            players[turn].open.push_back(due);
            (due, sent) = (due + pause, sent + 1);
        }
        if due.elapsed() > RESPONSE_TIMEOUT {
            return Err(io::Error::other(format!("{} of {sent} messages have an answer", answers.len())));
        }
        events.clear();
        // Wait with `poll`, because epoll timeouts have millisecond resolution.
        rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&epoll, PollFlags::IN)], Some(&tick)))?;
        epoll::wait(&epoll, spare_capacity(&mut events), Some(&Timespec::default()))?;
        for event in &events {
            players[event.data.u64() as usize].hear(&mut answers)?;
        }
    }
    Ok(answers)
}

struct Player {
    stream: TcpStream,
    /// Scheduled send times of the messages still awaiting a response.
    open: VecDeque<Instant>,
    answered: u64,
    input: Vec<u8>,
}

impl Player {
    fn join(address: &str) -> io::Result<Self> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13";
        let request =
            format!("GET / HTTP/1.1\r\nHost: game\r\n{upgrade}\r\nSec-WebSocket-Key: {KEY}\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut player = Self { stream, open: VecDeque::new(), answered: 0, input: Vec::new() };
        while !player.input.ends_with(b"\r\n\r\n") {
            player.read()?;
        }
        match String::from_utf8_lossy(&std::mem::take(&mut player.input)) {
            head if head.contains(ACCEPT) => Ok(player),
            head => Err(io::Error::other(format!("no WebSocket: {head}"))),
        }
    }

    fn read(&mut self) -> io::Result<()> {
        let mut buffer = [0; 1024];
        match self.stream.read(&mut buffer)? {
            0 => Err(io::Error::other("the server has closed a connection")),
            count => {
                self.input.extend_from_slice(&buffer[..count]);
                Ok(())
            }
        }
    }

    fn hear(&mut self, answers: &mut Vec<Response>) -> io::Result<()> {
        self.read()?;
        while let Some(text) =
            self.input.get(1).and_then(|length| self.input.get(2..2 + usize::from(*length)))
        {
            let (length, text) = (2 + text.len(), String::from_utf8_lossy(text));
            let mut numbers = text.split(' ').filter_map(|word| word.split_once('=')?.1.parse::<u64>().ok());
            self.answered += 1;
            match (self.open.pop_front(), numbers.next(), numbers.next(), numbers.next()) {
                (Some(due), Some(counter), Some(moves), Some(version)) if moves == self.answered => {
                    answers.push(Response { due, took: due.elapsed(), counter, version });
                }
                _ => return Err(io::Error::other(format!("move {} got the answer {text:?}", self.answered))),
            }
            self.input.drain(..length);
        }
        Ok(())
    }
}
