//! Background clients that send requests continuously until stopped.

use crate::cluster::WAIT_TIMEOUT;
use crate::wait;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A function that sends one request and returns the response or an error message.
pub type RequestFn = Box<dyn Fn() -> Result<String, String> + Send>;
/// A function that checks a response and its latency, and returns a failure message if either is
/// unacceptable.
pub type ResponseCheck = fn(Duration, &Result<String, String>) -> Option<String>;

/// The running clients.
pub struct Traffic {
    stop: Arc<AtomicBool>,
    asked: Arc<AtomicUsize>,
    clients: Vec<JoinHandle<Vec<String>>>,
}

impl Traffic {
    /// Starts one client for each of these requests.
    pub fn start(asks: Vec<RequestFn>, warning: ResponseCheck) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let asked = Arc::new(AtomicUsize::new(0));
        let start = Instant::now();
        let client = |ask: RequestFn| {
            let (stop, asked) = (Arc::clone(&stop), Arc::clone(&asked));
            std::thread::spawn(move || {
                let mut warnings = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let begun = Instant::now();
                    let answer = ask();
                    if let Some(text) = warning(begun.elapsed(), &answer) {
                        warnings.push(format!("after {:.1} s: {text}", (begun - start).as_secs_f64()));
                    }
                    asked.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(Duration::from_millis(10));
                }
                warnings
            })
        };
        Self { clients: asks.into_iter().map(client).collect(), stop, asked }
    }

    /// Like [`Self::stop`], but first waits until the clients have sent a total of `least` requests.
    pub fn stop_after(self, least: usize) -> (usize, Vec<String>) {
        wait::until("the clients have sent enough requests", WAIT_TIMEOUT, || {
            let asked = self.asked.load(Ordering::Relaxed);
            wait::that(asked >= least, format!("{asked} of {least}"))
        });
        self.stop()
    }

    /// Stops the clients and returns the request count and failure messages.
    pub fn stop(mut self) -> (usize, Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        let clients = std::mem::take(&mut self.clients).into_iter();
        let ended = clients.map(|client| client.join().unwrap_or_else(|_| panic!("a client panicked")));
        let warnings = ended.flatten().collect();
        (self.asked.load(Ordering::Relaxed), warnings)
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        // Stop the clients even if the test panics.
        self.stop.store(true, Ordering::Relaxed);
    }
}
