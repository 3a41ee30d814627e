//! Fuzzes the embedded DNS resolver. A response must carry the query's ID and fit its transport.
#![no_main]

use gantry_network::resolver::names::Names;
use gantry_network::resolver::protocol::{EndpointNames, SandboxNames};
use gantry_network::resolver::query::{Action, QueryTransport, resolve};
use std::net::IpAddr;
use std::sync::{LazyLock, Mutex};

/// One name with more addresses than fit into 512 bytes.
static NAMES: LazyLock<Mutex<Names>> = LazyLock::new(|| {
    let addresses = |n: u8| [IpAddr::from([10, 0, 0, n]), IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, n.into()])];
    let endpoint = EndpointNames {
        network: Default::default(),
        network_name: "shop".to_owned(),
        addresses: (1..40).flat_map(addresses).collect(),
        names: vec!["web".to_owned()],
        links: Default::default(),
    };
    let mut names = Names::default();
    names.add(SandboxNames { networks: vec![endpoint], ..SandboxNames::default() });
    Mutex::new(names)
});

libfuzzer_sys::fuzz_target!(|query: &[u8]| {
    let action = resolve(&mut NAMES.lock().unwrap(), &Default::default(), query, QueryTransport::Udp);
    if let Some(Action::Respond(response) | Action::Forward { fallback: response }) = action {
        assert_eq!(response[..2], query[..2]);
        // The EDNS record is the only additional record that the resolver sends.
        let limit = if response[10..12] == [0, 0] { 512 } else { 4096 };
        assert!(response.len() <= limit, "the response has {} bytes", response.len());
    }
});
