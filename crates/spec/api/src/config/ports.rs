//! Published ports.

use super::{Invalid, PortBinding, PortMap, invalid};
use gantry_model::container::{HostPort, Port};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Parses API port bindings.
pub(super) fn published(map: &PortMap) -> Result<BTreeMap<Port, Vec<HostPort>>, Invalid> {
    let one = |(port, places): (&String, &Option<Vec<PortBinding>>)| {
        let port = port.parse().map_err(|error: gantry_model::container::InvalidPort| {
            match port.split_once('/') {
                Some((number, protocol)) if number.parse::<u16>().is_ok() => invalid(format!(
                    "invalid protocol in port \"{number}/{protocol}\": only tcp and udp can be published"
                )),
                _ => invalid(error.to_string()),
            }
        })?;
        let places = places.iter().flatten().map(host_port).collect::<Result<_, _>>()?;
        Ok((port, places))
    };
    map.iter().map(one).collect()
}

fn host_port(binding: &PortBinding) -> Result<HostPort, Invalid> {
    let text = binding.host_port.as_str();
    let bad = || invalid(format!("invalid port specification: \"{text}\""));
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| if text.is_empty() { Ok(0) } else { text.parse::<u16>().map_err(|_| bad()) };
    let ports = (number(from)?, number(to)?);
    if ports.0 > ports.1 {
        return Err(bad());
    }
    let address = match binding.host_ip.trim_matches(['[', ']']) {
        "" => None,
        ip => Some(
            ip.parse::<IpAddr>().map_err(|_| invalid(format!("invalid IP address: {}", binding.host_ip)))?,
        ),
    };
    Ok(HostPort { address, ports })
}

/// Converts requested port bindings to their API representation.
pub(super) fn shown(published: &BTreeMap<Port, Vec<HostPort>>) -> PortMap {
    let place = |place: &HostPort| PortBinding {
        host_ip: place.address.map(|address| address.to_string()).unwrap_or_default(),
        host_port: match place.ports {
            (0, 0) => String::new(),
            (from, to) if from == to => from.to_string(),
            (from, to) => format!("{from}-{to}"),
        },
    };
    let places = |places: &Vec<HostPort>| (!places.is_empty()).then(|| places.iter().map(place).collect());
    published.iter().map(|(port, all)| (port.to_string(), places(all))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(port: &str, ip: &str, host_port: &str) -> Result<Vec<HostPort>, Invalid> {
        let binding = PortBinding { host_ip: ip.to_owned(), host_port: host_port.to_owned() };
        let map = PortMap::from([(port.to_owned(), Some(vec![binding]))]);
        let read = published(&map)?;
        assert_eq!(shown(&read), map);
        Ok(read.into_values().flatten().collect())
    }

    #[test]
    fn ports_are_read_with_ranges_and_addresses() {
        assert_eq!(read("80/tcp", "", "8080").unwrap()[0], HostPort { address: None, ports: (8080, 8080) });
        assert_eq!(read("80/tcp", "127.0.0.1", "1-5").unwrap()[0].ports, (1, 5));
        assert_eq!(read("80/tcp", "::1", "").unwrap()[0].ports, (0, 0));
        for (ip, port) in [("x", "80"), ("", "http"), ("", "5-1"), ("", "70000")] {
            assert!(read("80/tcp", ip, port).is_err(), "{ip} {port}");
        }
        assert!(read("0", "", "").is_err());
        assert!(read("80/icmp", "", "").unwrap_err().0.ends_with("tcp and udp can be published"));
    }
}
