//! Network faults, measured from a neighboring container.

use crate::game_day::{Container, during, fault, has, inject, noted, why_not};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes, client_of};
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use rustix::net::sockopt;
use std::net::{IpAddr, UdpSocket};
use std::ops::Range;
use std::time::{Duration, Instant};

pub const CASES: &[Case<Nodes>] = &[
    full("latency is exact from 10 ms to 2 s at 10 000 packets a second", latency).serial(),
    full("packets are lost, doubled and reordered in the asked parts, in both families", parts).serial(),
    full("bandwidth is limited in the asked direction", bandwidth).serial(),
    full("a cut parts two groups on an overlay network, also tasks that come later", cut),
    case("a cut parts the nodes that have two labels, and no others", zones),
    case("DNS is wrong, slow or silent for the named names", dns),
];

/// Starts two containers on a shared network on the first node.
fn pair(nodes: &Nodes) -> (Container, Container) {
    nodes.docker(1).ok("network create --ipv6 yard");
    (
        Container::run(nodes, 1, "neighbour", "--network yard"),
        Container::run(nodes, 1, "victim", "--network yard"),
    )
}

/// Sequence numbers and round-trip times (ms) of echoed datagrams, in arrival order.
pub struct Echoes(pub Vec<(u32, f64)>);

/// Parameters for a series of UDP probes.
pub struct Pings {
    pub port: u16,
    pub count: u32,
    /// Datagrams per millisecond.
    pub pace: u32,
    /// How long to wait for replies after the last datagram.
    pub timeout: Duration,
}

impl Pings {
    pub const FEW: Self = Self { port: 7, count: 50, pace: 1, timeout: Duration::from_millis(700) };

    pub fn send(&self, from: &Container, to: &Container, address: IpAddr) -> Echoes {
        let open = |port| {
            let socket = UdpSocket::bind(("::", port)).expect("a socket");
            sockopt::set_socket_recv_buffer_size_force(&socket, 32 << 20).expect("a buffer");
            socket.set_read_timeout(Some(Duration::from_millis(20))).expect("a timeout");
            socket
        };
        let (own, echo) = (from.inside(|| open(0)), to.inside(|| open(self.port)));
        let begin = Instant::now();
        let end = begin + Duration::from_millis(u64::from(self.count / self.pace)) + self.timeout;
        // Raise the priority, which the threads inherit, so that host load does not show up as latency.
        let nice = |value| rustix::process::setpriority_process(None, value).expect("a priority");
        let usual = rustix::process::getpriority_process(None).expect("a priority");
        nice(-19);
        let echoes = std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut bytes = [0; 12];
                while Instant::now() < end {
                    drop(echo.recv_from(&mut bytes).and_then(|(_, sender)| echo.send_to(&bytes, sender)));
                }
            });
            scope.spawn(|| {
                for number in 0..self.count {
                    let due = begin + Duration::from_millis(u64::from(number / self.pace));
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                    let bytes =
                        [&number.to_ne_bytes()[..], &begin.elapsed().as_secs_f64().to_ne_bytes()].concat();
                    // Send failures count as packet loss.
                    drop(own.send_to(&bytes, (address, self.port)));
                }
            });
            let (mut echoes, mut bytes) = (Vec::new(), [0; 12]);
            while Instant::now() < end {
                if own.recv(&mut bytes).is_ok() {
                    let (number, sent) = (*bytes.first_chunk().unwrap(), *bytes.last_chunk().unwrap());
                    echoes.push((
                        u32::from_ne_bytes(number),
                        (begin.elapsed().as_secs_f64() - f64::from_ne_bytes(sent)) * 1e3,
                    ));
                }
            }
            echoes
        });
        nice(usual);
        Echoes(echoes)
    }
}

impl Echoes {
    /// Returns the round-trip time at quantile `part`, in milliseconds.
    pub fn within(&self, part: f64) -> f64 {
        let mut times: Vec<f64> = self.0.iter().map(|(_, time)| *time).collect();
        times.sort_by(f64::total_cmp);
        times[(times.len() as f64 * part) as usize]
    }

    fn late(&self) -> usize {
        let mut highest = 0;
        let is_late = |(number, _): &&(u32, f64)| {
            highest = highest.max(*number);
            *number < highest
        };
        self.0.iter().filter(is_late).count()
    }
}

/// Sends a few datagrams and returns the number of replies.
pub fn answered(from: &Container, to: &Container) -> usize {
    Pings::FEW.send(from, to, to.ip()).0.len()
}

fn latency(nodes: &Nodes) {
    let (neighbour, victim) = pair(nodes);
    let measure = |ms: u64| {
        Pings { count: 10_000, pace: 10, timeout: Duration::from_millis(ms + 700), ..Pings::FEW }.send(
            &neighbour,
            &victim,
            victim.ip(),
        )
    };
    // Take the minimum of three runs, because host load only adds latency.
    let plain = (0..3).map(|_| measure(0).within(0.25)).fold(f64::MAX, f64::min);
    for ms in [10, 600, 2000] {
        // Host load only delays packets, so assert on the fastest one and merely print the median. On a
        // shared machine, two wakeups can use up most of a 5% tolerance (0.5 ms at 10 ms), hence the 2 ms
        // floor.
        let holds = |lost, least: f64| lost == 0 && (least - ms as f64).abs() < (ms as f64 * 0.05).max(2.0);
        let (lost, late, added, slow, least) = during(nodes, &format!("--latency {ms}ms"), || {
            let echoes = measure(ms);
            (
                10_000 - echoes.0.len(),
                echoes.late(),
                echoes.within(0.5) - plain,
                echoes.within(0.99),
                echoes.within(0.0) - plain,
            )
        });
        println!(
            "  {ms} ms asked: {added:.2} ms added, 99 % within {slow:.2} ms, {lost} lost, {late} out of order"
        );
        assert!(holds(lost, least), "{ms} ms: {least:.2} ms at least, {lost} lost");
    }
    let of_port = |port| Pings { port, ..Pings::FEW }.send(&neighbour, &victim, victim.ip()).within(0.5);
    let (meant, other) = during(nodes, "--latency 300ms --jitter 20ms --port 7", || (of_port(7), of_port(8)));
    assert!(meant > 280.0 && other < 100.0 && of_port(7) < 100.0, "{meant} and {other} ms");
}

fn parts(nodes: &Nodes) {
    let (neighbour, victim) = pair(nodes);
    let both = || {
        let pings = Pings { count: 2000, pace: 5, timeout: Duration::from_millis(500), ..Pings::FEW };
        ["IPAddress", "GlobalIPv6Address"].map(|field| pings.send(&neighbour, &victim, victim.address(field)))
    };
    // The first packets trigger neighbor discovery.
    assert!(both().iter().all(|echoes| echoes.0.len() > 1900));
    for (flags, expected) in
        [("--loss 20%", 1600), ("--loss 50% --direction both", 500), ("--duplicate 25%", 2500)]
    {
        let counts = during(nodes, &format!("{flags} --port 7"), both).map(|echoes| echoes.0.len());
        assert!(counts.iter().all(|count| count.abs_diff(expected) < 120), "{flags}: {counts:?}");
    }
    let seen = during(nodes, "--reorder 10%", both).map(|echoes| (echoes.0.len(), echoes.late()));
    assert!(seen.iter().all(|(count, late)| *count == 2000 && (100..320).contains(late)), "{seen:?}");
}

fn bandwidth(nodes: &Nodes) {
    let (neighbour, victim) = pair(nodes);
    let rate = |from: &Container, to: &Container| from.flow_to(&to.listen()).rate(Duration::from_secs(2));
    let both = || [rate(&neighbour, &victim), rate(&victim, &neighbour)];
    // TCP delivers buffered data in a burst after a loss, so a single sample may be too high or too low.
    let shows = |flags: &str, wanted: [Range<f64>; 2]| {
        let once = || {
            let rates = both();
            println!("  {flags}: {rates:.1?} Mbit/s in and out");
            wait::that(
                wanted.iter().zip(&rates).all(|(wanted, rate)| wanted.contains(rate)),
                format!("{rates:?}"),
            )
        };
        during(nodes, flags, || wait::until(flags, WAIT_TIMEOUT, once));
    };
    shows("--bandwidth 20mbit", [14.0..23.0, 14.0..23.0]);
    shows("--bandwidth 5mbit --direction out", [50.0..f64::MAX, 3.5..6.0]);
}

fn cut(nodes: &Nodes) {
    let _town = nodes.overlay("town", "");
    let db = nodes.service("db").network("town").flags("--label side=b").create();
    let _cache = nodes.service("cache").network("town").create();
    let web = nodes.service("web").replicas(2).network("town").flags("--container-label side=a").create();
    // A partition drops packets silently, whereas a refused connection would fail immediately.
    let reach = |name: &str| -> Vec<bool> {
        let all = (1..=3).flat_map(|node| {
            web.containers_on(node).into_iter().map(move |id| Container::find(nodes, node, &id))
        });
        let try_it = |guest: Container| {
            guest.sh(&format!("busybox timeout 1 /sample-server get http://{name}/")).contains("host=")
        };
        all.map(try_it).collect()
    };
    let sees = |name: &str, expected: &[bool]| {
        wait::until(&format!("web reaches {name}: {expected:?}"), WAIT_TIMEOUT, || {
            wait::that(reach(name) == expected, "not yet")
        });
    };
    sees("db", &[true; 2]);
    inject(nodes, "split", 2, "--target label=side=a --peer label=side=b --cut --max all");
    assert_eq!((reach("db"), reach("cache")), (vec![false; 2], vec![true; 2]));
    nodes.docker(1).ok("service scale -d web=3");
    nodes.docker(1).ok("service update -d --force --update-delay 0s db");
    web.await_tasks(3);
    noted(nodes, "split", 3, crate::game_day::victim);
    wait::until("db has a new task", WAIT_TIMEOUT, || {
        wait::that(nodes.docker(1).ok("service ps -q db").lines().count() == 2, "no")
    });
    db.await_tasks(1);
    sees("db", &[false; 3]);
    fault(nodes, "stop split");
    sees("db", &[true; 3]);
}

fn zones(nodes: &Nodes) {
    // Exclude the leader to avoid triggering an election.
    let mut numbers = [1, 2, 3];
    numbers.sort_by_key(|node| {
        nodes.docker(*node).ok("node inspect self -f {{.ManagerStatus.Leader}}") == "true"
    });
    let [a, b, other] = numbers;
    for (node, zone) in [(a, "a"), (b, "b"), (other, "c")] {
        nodes.docker(1).ok(&format!("node update --label-add zone={zone} {}", nodes.hostname(node)));
    }
    let probes = [1, 2, 3].map(|node| {
        nodes.docker(node).ok(&format!("run -d --name probe --network host {IMAGE} sleep 600"));
        Container::find(nodes, node, "probe")
    });
    let reaches = |from: usize, to: usize| {
        !Pings::FEW.send(&probes[from - 1], &probes[to - 1], nodes.address(to).into()).0.is_empty()
    };
    let hit =
        inject(nodes, "zones", 1, "--target node.label=zone=a --peer node.label=zone=b --cut --max all");
    assert_eq!(hit, [format!("node {}", nodes.hostname(a))]);
    assert_eq!([reaches(a, b), reaches(a, other), reaches(b, other)], [false, true, true]);
    fault(nodes, "stop zones");
    wait::until("the zones reach each other", WAIT_TIMEOUT, || wait::that(reaches(a, b), "not yet"));
}

fn dns(nodes: &Nodes) {
    let (neighbour, victim) = pair(nodes);
    let ask = |name: &str| {
        let begin = Instant::now();
        let answer = client_of(victim.pid.into(), &["sample-server", "dns", name]);
        (answer.out + &answer.err, begin.elapsed())
    };
    let right = neighbour.ip().to_string();
    let (wrong, other) =
        during(nodes, "--dns 192.0.2.9 --dns-name NEIGHBOUR", || (ask("neighbour").0, ask("victim").0));
    assert!(wrong.trim() == "192.0.2.9" && other.contains(&victim.ip().to_string()), "{wrong} and {other}");
    for (flags, word) in
        [("--dns nxdomain", "NXDOMAIN"), ("--dns servfail", "SERVFAIL"), ("--dns timeout", "timed out")]
    {
        has(
            &during(nodes, flags, || {
                victim.sh("busybox nslookup -type=a -timeout=1 -retry=1 neighbour. 127.0.0.11")
            }),
            &[word],
        );
    }
    let (answer, time) = during(nodes, "--dns-delay 700ms", || ask("neighbour"));
    assert!(answer.contains(&right) && time >= Duration::from_millis(700), "{answer} after {time:?}");
    has(&ask("neighbour").0, &[&right]);

    nodes.docker(1).ok(&format!("run -d --name open --network host {IMAGE} sleep 600"));
    fault(nodes, "create whole --target container=open --cut --for 1m");
    has(&noted(nodes, "whole", 1, why_not)[0], &["would affect the whole node"]);
}
