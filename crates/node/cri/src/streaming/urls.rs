//! The table of streaming URLs that are waiting for their clients.

use super::Request;
use std::collections::HashMap;
use std::time::{Duration, Instant};

const LIFETIME: Duration = Duration::from_secs(60);
const MAX_PENDING: usize = 1000;

/// Too many streaming URLs are waiting for their clients.
#[derive(Debug, thiserror::Error)]
#[error("{MAX_PENDING} exec, attach or port-forward requests are waiting for a client; retry in a minute")]
pub struct TooManyRequests;

/// Requests and their expiry times, by the path of their URL.
#[derive(Default)]
pub(super) struct Urls(HashMap<String, (Request, Instant)>);

impl Urls {
    /// Stores a request under a random `token`, and returns the path of its URL.
    pub fn insert(&mut self, request: Request, token: u128, now: Instant) -> Result<String, TooManyRequests> {
        self.0.retain(|_, (_, expiry)| now < *expiry);
        if self.0.len() >= MAX_PENDING {
            return Err(TooManyRequests);
        }
        let kind = match request {
            Request::Exec { .. } => "exec",
            Request::Attach { .. } => "attach",
            Request::PortForward { .. } => "portforward",
        };
        let path = format!("/{kind}/{token:032x}");
        self.0.insert(path.clone(), (request, now + LIFETIME));
        Ok(path)
    }

    /// Removes the request at `path`, and returns it unless it has expired.
    pub fn take(&mut self, path: &str, now: Instant) -> Option<Request> {
        self.0.remove(path).filter(|(_, expiry)| now < *expiry).map(|(request, _)| request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> Request {
        Request::PortForward { destination: super::super::Destination::Loopback(None), ports: Vec::new() }
    }

    #[test]
    fn a_url_works_once() {
        let (mut urls, now) = (Urls::default(), Instant::now());
        let path = urls.insert(request(), 1, now).unwrap();
        assert!(urls.take(&path.replace('1', "2"), now).is_none());
        assert!(urls.take(&path, now).is_some());
        assert!(urls.take(&path, now).is_none());
    }

    #[test]
    fn a_url_expires_after_a_minute() {
        let (mut urls, now) = (Urls::default(), Instant::now());
        let [early, late] = [1, 2].map(|token| urls.insert(request(), token, now).unwrap());
        assert!(urls.take(&early, now + Duration::from_secs(59)).is_some());
        assert!(urls.take(&late, now + Duration::from_secs(60)).is_none());
    }

    #[test]
    fn only_unexpired_urls_count_towards_the_limit() {
        let (mut urls, now) = (Urls::default(), Instant::now());
        for token in 0..MAX_PENDING {
            urls.insert(request(), token as u128, now).unwrap();
        }
        assert!(urls.insert(request(), u128::MAX, now).is_err());
        assert!(urls.insert(request(), u128::MAX, now + LIFETIME).is_ok());
    }
}
