//! Clients that send requests continuously while something else happens, until they are stopped.

use crate::cluster::SOON;
use crate::wait;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// One request. Returns the answer, or what went wrong.
pub type Ask = Box<dyn Fn() -> Result<String, String> + Send>;
/// Judges an answer and the time it took. Returns a complaint if something is wrong.
pub type Complaint = fn(Duration, &Result<String, String>) -> Option<String>;

/// The running clients.
pub struct Traffic {
    stop: Arc<AtomicBool>,
    asked: Arc<AtomicUsize>,
    clients: Vec<JoinHandle<Vec<String>>>,
}

impl Traffic {
    /// Starts one client for each of these requests.
    pub fn start(asks: Vec<Ask>, complaint: Complaint) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let asked = Arc::new(AtomicUsize::new(0));
        let start = Instant::now();
        let client = |ask: Ask| {
            let (stop, asked) = (Arc::clone(&stop), Arc::clone(&asked));
            std::thread::spawn(move || {
                let mut complaints = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let begun = Instant::now();
                    let answer = ask();
                    if let Some(text) = complaint(begun.elapsed(), &answer) {
                        complaints.push(format!("after {:.1} s: {text}", (begun - start).as_secs_f64()));
                    }
                    asked.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(Duration::from_millis(10));
                }
                complaints
            })
        };
        Self { clients: asks.into_iter().map(client).collect(), stop, asked }
    }

    /// Like [`Self::stop`], but first waits until the clients have sent `least` requests in all.
    pub fn stop_after(self, least: usize) -> (usize, Vec<String>) {
        wait::until("the clients have sent enough requests", SOON, || {
            let asked = self.asked.load(Ordering::Relaxed);
            wait::that(asked >= least, format!("{asked} of {least}"))
        });
        self.stop()
    }

    /// Stops the clients. Returns the number of requests, and the complaints.
    pub fn stop(mut self) -> (usize, Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        let clients = std::mem::take(&mut self.clients).into_iter();
        let ended = clients.map(|client| client.join().unwrap_or_else(|_| panic!("a client panicked")));
        let complaints = ended.flatten().collect();
        (self.asked.load(Ordering::Relaxed), complaints)
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        // Stops the clients even if the case fails.
        self.stop.store(true, Ordering::Relaxed);
    }
}
