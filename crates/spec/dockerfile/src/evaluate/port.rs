//! Evaluates the ports and port ranges of an `EXPOSE` instruction. The legacy syntax allows a host address or
//! host port before the container port. That prefix is accepted but ignored.

use super::{Evaluator, fail};
use crate::error::{Error, InvalidStep, shown};
use crate::instruction::SourceText;
use crate::lint::Rule;
use gantry_model::container::Port;
use gantry_model::overlay::Transport;
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// The amount deducted from the work budget for each exposed port. At this cost, a Dockerfile can expose all
/// 65,535 ports 16 times before it exhausts the budget.
const PORT_COST: usize = 250;

impl Evaluator<'_> {
    /// Adds ports to the image config and returns them formatted for the history.
    pub(super) fn expose(&mut self, ports: &[String], written: &SourceText) -> Result<Vec<String>, Error> {
        let mut exposed = Vec::new();
        for port in ports {
            let words = self.word(port, written)?;
            for word in words.split_whitespace() {
                let (range, protocol) = self.port(word, written)?;
                self.budget.spend(range.clone().count() * PORT_COST)?;
                for number in range {
                    let port = Port { number, protocol };
                    exposed.push(port.to_string());
                    self.state.program.exposed_ports.insert(port);
                }
            }
        }
        Ok(exposed)
    }

    fn port(&mut self, text: &str, written: &SourceText) -> Result<(RangeInclusive<u16>, Transport), Error> {
        let (host, port) = text.rsplit_once(':').map_or((None, text), |(host, port)| (Some(host), port));
        let (port, protocol) = port.split_once('/').unwrap_or((port, ""));
        if protocol.bytes().any(|b| b.is_ascii_uppercase()) {
            let message = || format!("Defined protocol '{text}' in EXPOSE instruction should be lowercase");
            self.linter.warn(Rule::ExposeProtoCasing, written, message);
        }
        if host.is_some() {
            self.linter.warn(Rule::ExposeInvalidFormat, written, || {
                format!(
                    "EXPOSE instruction should not define an IP address or host-port mapping, found '{text}'"
                )
            });
        }
        let protocol = if protocol.is_empty() { "tcp" } else { protocol };
        let found = range(port).zip(Transport::parse(protocol)).filter(|_| host.is_none_or(is_host));
        found.ok_or_else(|| fail(written, InvalidStep::Port(shown(text))))
    }
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| text.parse::<u16>().ok().filter(|number| *number > 0);
    let range = number(first)?..=number(last)?;
    (!range.is_empty()).then_some(range)
}

/// Returns whether `text` is a valid host prefix: `PORT`, `ADDRESS:PORT` or `ADDRESS:`.
fn is_host(text: &str) -> bool {
    let (address, port) = text.rsplit_once(':').map_or((None, text), |(address, port)| (Some(address), port));
    let is_address = |text: &str| text.is_empty() || text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    (port.is_empty() || range(port).is_some()) && address.is_none_or(is_address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_part_is_checked_although_it_does_not_count() {
        for good in ["8080", "127.0.0.1:80", "[::1]:8080", "::1:", "80-90"] {
            assert!(is_host(good), "{good}");
        }
        for bad in ["x", "x:80", "300.0.0.1:80"] {
            assert!(!is_host(bad), "{bad}");
        }
        assert_eq!((range("0"), range("9-8"), range("8-9")), (None, None, Some(8..=9)));
    }
}
