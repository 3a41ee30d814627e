//! Measures the throughput and latency overhead of a QoS class whose limits are never reached.

use super::table;
use crate::cluster::with_image;
use crate::container::{Container, Flow};
use crate::nodes::{Nodes, Setup};
use std::io::{Read, Write};
use std::time::{Duration, Instant};

/// Noise on a shared machine exceeds the QoS overhead, so use many short rounds and compute a ratio for each.
const ROUNDS: usize = 101;
const ROUND_DURATION: Duration = Duration::from_millis(200);
/// Limits above the machine's maximum throughput.
const LIMITS: &str = "--network-in-limit 400gbit --network-out-limit 400gbit";

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let plain = with_image(Setup::new(2).up());
    let shaped = with_image(Setup::new(2).flags(&["--network-rate=eth0=900gbit"]).up());
    plain.cli(1).ok(&format!("qos-class create own {LIMITS}"));
    shaped.cli(1).ok(&format!("qos-class create own {LIMITS} --network-in 1gbit --network-out 1gbit"));
    for nodes in [&plain, &shaped] {
        nodes.docker(1).ok("network create -d overlay town");
    }
    let start = |nodes: &Nodes, name: &str, node: usize, flags: &str| {
        let (place, image) = (nodes.hostname(node), crate::cluster::image(nodes));
        nodes.docker(1).ok(&format!("service create -d --name {name} --network town --constraint node.hostname=={place} {flags} {image}"));
        crate::cluster::running(nodes, 1, name, 1);
        Container::of_service(nodes, name)
    };
    let (far, far_shaped) = (start(&plain, "far", 2, ""), start(&shaped, "far", 2, ""));
    let sides = [
        ("no class", start(&plain, "free", 1, ""), &far),
        ("limits", start(&plain, "limited", 1, "--label gantry.class=own"), &far),
        ("no class, both nodes with --network-rate", start(&shaped, "free", 1, ""), &far_shaped),
        (
            "limits and promises, both nodes with --network-rate",
            start(&shaped, "promised", 1, "--label gantry.class=own"),
            &far_shaped,
        ),
    ];
    let mut values = sides.each_ref().map(|_| [Vec::new(), Vec::new()]);
    for _ in 0..ROUNDS {
        for ((_, near, far), [rates, times]) in sides.iter().zip(&mut values) {
            rates.push(near.flow_to(&far.listen()).rate(ROUND_DURATION) / 1e3);
            times.push(
                round_trip(near.flow_to(&far.listen()))
                    .map_err(|error| format!("measure a round trip: {error}"))?,
            );
        }
    }
    let [base_rates, base_times] = &values[0];
    let row = |((name, ..), [rates, times]): (&(&str, _, _), &[Vec<f64>; 2])| {
        vec![
            (*name).to_owned(),
            format!("{:.1}", median(rates.clone())),
            format!("{:.3}", median(rates.iter().zip(base_rates).map(|(rate, base)| rate / base).collect())),
            format!("{:.1}", median(times.clone())),
            format!("{:+.1}", median(times.iter().zip(base_times).map(|(time, base)| time - base).collect())),
        ]
    };
    println!("one TCP connection to another node on an overlay network, {ROUNDS} rounds in turn, medians");
    table(
        &["class", "Gbit/s", "ratio", "round trip, µs", "more"],
        &sides.iter().zip(&values).map(row).collect::<Vec<_>>(),
    );
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns the median one-byte round-trip time in µs. One thread drives both ends to exclude wakeup latency.
fn round_trip(Flow { mut sender, mut receiver }: Flow) -> std::io::Result<f64> {
    let mut once = |_| {
        let begin = Instant::now();
        sender.write_all(b"x").and_then(|()| receiver.read_exact(&mut [0]))?;
        receiver.write_all(b"x").and_then(|()| sender.read_exact(&mut [0]))?;
        Ok(begin.elapsed().as_secs_f64() * 1e6)
    };
    (0..500).map(&mut once).collect::<std::io::Result<_>>().map(median)
}
