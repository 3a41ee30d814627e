//! Per-client rate limiting with token buckets.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum number of tracked clients. At the limit, clients idle for a minute are evicted. If no client is
/// idle, all clients are evicted.
const MAX_CLIENTS: usize = 100_000;

/// A rate or a burst that is not a positive, finite number.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the rate limit must be greater than zero")]
pub struct InvalidLimit;

/// The parameters of a token bucket.
#[derive(Debug, Clone, PartialEq)]
pub struct RateLimit {
    name: Arc<str>,
    /// Sustained rate, in requests per second.
    average: f64,
    /// Maximum burst size, in requests.
    burst: f64,
}

impl RateLimit {
    /// Creates a rate limit. Limits with the same name share their per-client buckets.
    pub fn new(name: &str, average: f64, burst: f64) -> Result<Self, InvalidLimit> {
        let is_right = |number: f64| number.is_finite() && number > 0.0;
        if !is_right(average) || !is_right(burst) {
            return Err(InvalidLimit);
        }
        Ok(Self { name: name.into(), average, burst: burst.max(1.0) })
    }

    /// Returns the same limit with buckets that only the routes of `service` use.
    pub fn scoped(&self, service: &str) -> Self {
        Self { name: format!("{service}/{}", self.name).into(), ..*self }
    }
}

/// The token buckets of all clients.
#[derive(Debug, Default)]
pub struct RateLimiter {
    clients: Mutex<HashMap<(Arc<str>, IpAddr), TokenBucket>>,
}

#[derive(Debug, Clone, Copy)]
struct TokenBucket {
    left: f64,
    at: Instant,
}

impl RateLimiter {
    /// Consumes a token from the client's bucket. If the bucket is empty, returns `Err` with the time until
    /// the next token is available.
    pub fn take(&self, rate: &RateLimit, client: IpAddr, now: Instant) -> Result<(), Duration> {
        let mut clients = self.clients.lock();
        if clients.len() >= MAX_CLIENTS {
            let old = now.checked_sub(Duration::from_secs(60)).unwrap_or(now);
            clients.retain(|_, used| used.at > old);
            if clients.len() >= MAX_CLIENTS {
                clients.clear();
            }
        }
        let used = clients.entry((Arc::clone(&rate.name), client_key(client)));
        let used = used.or_insert(TokenBucket { left: rate.burst, at: now });
        let since = now.saturating_duration_since(used.at).as_secs_f64();
        used.left = (used.left + since * rate.average).min(rate.burst);
        used.at = now;
        if used.left < 1.0 {
            return Err(Duration::from_secs_f64(((1.0 - used.left) / rate.average).min(3600.0)));
        }
        used.left -= 1.0;
        Ok(())
    }
}

/// Returns the address that identifies a client for rate and connection limits. IPv6 addresses are truncated
/// to /64, since one client may control the whole prefix.
pub fn client_key(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_allowed_and_then_the_average() {
        let (limits, begun) = (RateLimiter::default(), Instant::now());
        let rate = RateLimit::new("x", 2.0, 3.0).expect("a rate");
        let client = |text: &str| text.parse::<IpAddr>().expect("an address");
        let (one, neighbour) = (client("2001:db8::1"), client("2001:db8::2"));
        for _ in 0..3 {
            assert_eq!(limits.take(&rate, one, begun), Ok(()));
        }
        assert_eq!(limits.take(&rate, neighbour, begun), Err(Duration::from_millis(500)));
        assert_eq!(limits.take(&rate, client("10.0.0.1"), begun), Ok(()));
        let later = begun + Duration::from_millis(500);
        assert_eq!(limits.take(&rate, one, later), Ok(()));
        assert!(limits.take(&rate, one, later).is_err());
        assert!(RateLimit::new("x", 0.0, 1.0).is_err() && RateLimit::new("x", f64::NAN, 1.0).is_err());
    }
}
