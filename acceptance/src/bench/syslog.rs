//! Compares the CPU time of Gantry and the latest Docker sending 100,000 lines per second to syslog, with the
//! local log cache enabled.

use super::docker_comparison::Pair;
use super::memory::processes_with;
use crate::docker::Docker;
use crate::random::Random;
use std::io::Read;
use std::net::{TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const ADDRESS: &str = "127.0.0.1:5514";
const LINE: &str =
    "10.0.0.1 - - [25/Dec/2026:10:00:00 +0000] GET /index.html?page=17 HTTP/1.1 200 5120 - Mozilla/5.0";
/// Lines written every 10 ms.
const BURST: usize = 1000;
const LINES: usize = 1_000_000;
/// Datagrams may be lost, so a run ends after this long without a new line.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    let (pair, count) = (Pair::start()?, Arc::new(AtomicUsize::new(0)));
    let netns = pair.nodes.playground().netns(1).map_err(|e| e.to_string())?;
    let udp = netns.run(|| UdpSocket::bind(ADDRESS)).map_err(|e| e.to_string())?;
    receive(pair.nodes.listen_on(1, ADDRESS), udp.map_err(|e| format!("listen on {ADDRESS}: {e}"))?, &count);
    println!(
        "{LINES} lines of {} bytes at 100 000 a second; daemon, and monitor or containerd with its shim",
        LINE.len()
    );
    // Equal-sized datagrams are batched in the kernel. Real log lines vary in length, so the last run does
    // too.
    let even = format!("{LINE}\n").repeat(BURST);
    let mut random = Random::new(1);
    let uneven: String =
        (0..BURST).map(|_| format!("{:.1$}\n", LINE.repeat(2), 57 + random.below(81) as usize)).collect();
    for (title, scheme, burst) in
        [("tcp", "tcp", &even), ("udp", "udp", &even), ("udp, 57 to 137 bytes", "udp", &uneven)]
    {
        let mut metrics = [[0.0; 2]; 3];
        for (index, (side, mark)) in pair.sides.iter().zip(pair.marks()).enumerate() {
            let measured = measure(side, &mark, scheme, burst, &count)?;
            metrics.iter_mut().zip(measured).for_each(|(row, figure)| row[index] = figure);
        }
        let names = ["ms of processor time", "lines that arrived", "lines in a second"]
            .map(|name| format!("{title}: {name}"));
        let rows: Vec<_> = names.iter().map(String::as_str).zip(metrics).collect();
        pair.print(&rows, "0.5 of the time at most");
    }
    Ok(())
}

/// Counts received lines until the process exits.
fn receive(tcp: TcpListener, udp: UdpSocket, count: &Arc<AtomicUsize>) {
    let (of_tcp, of_udp) = (Arc::clone(count), Arc::clone(count));
    let _small = rustix::net::sockopt::set_socket_recv_buffer_size_force(&udp, 64 << 20);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        for mut stream in tcp.incoming().flatten() {
            while let Ok(length @ 1..) = stream.read(&mut buffer) {
                of_tcp.fetch_add(
                    buffer[..length].iter().filter(|byte| **byte == b'\n').count(),
                    Ordering::Relaxed,
                );
            }
        }
    });
    std::thread::spawn(move || {
        while udp.recv(&mut [0; 512]).is_ok() {
            of_udp.fetch_add(1, Ordering::Relaxed);
        }
    });
}

/// Returns the CPU time in milliseconds, the number of lines received and their rate.
fn measure(
    side: &Docker,
    mark: &str,
    scheme: &str,
    burst: &str,
    count: &AtomicUsize,
) -> Result<[f64; 3], String> {
    let flags = format!(
        "run -d -i --name talker --network none --log-driver syslog --log-opt syslog-address={scheme}://{ADDRESS}"
    );
    side.ok(&format!("{flags} bench:1 /bin/cat"));
    let pid = side.ok("inspect --format {{.State.Pid}} talker");
    // Write directly to the container's stdout so that no client has to attach.
    let output = std::fs::File::options().write(true).open(format!("/proc/{pid}/fd/1"));
    let mut output = output.map_err(|e| format!("open the output of the container: {e}"))?;
    let processes = processes_with(mark);
    count.store(0, Ordering::Relaxed);
    let (before, begun) = (cpu_ms(&processes), Instant::now());
    for number in 0..LINES / BURST {
        std::thread::sleep(
            (begun + Duration::from_millis(10 * number as u64)).saturating_duration_since(Instant::now()),
        );
        std::io::Write::write_all(&mut output, burst.as_bytes()).map_err(|e| format!("write lines: {e}"))?;
    }
    let (mut arrived, mut last) = (0, Instant::now());
    while arrived < LINES && last.elapsed() < IDLE_TIMEOUT {
        std::thread::sleep(Duration::from_millis(10));
        let now = count.load(Ordering::Relaxed);
        (arrived, last) = (now, if now > arrived { Instant::now() } else { last });
    }
    let used = cpu_ms(&processes) - before;
    drop(output);
    side.ok("rm -f talker");
    Ok([used, arrived as f64, arrived as f64 / (last - begun).as_secs_f64()])
}

/// Returns user plus system time in milliseconds, from proc_pid_stat(5) fields 14 and 15 (10 ms ticks).
pub(super) fn cpu_ms(processes: &[u32]) -> f64 {
    let of = |pid: &u32| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let fields = text.rsplit(") ").next().unwrap_or_default().split(' ');
        fields.skip(11).take(2).filter_map(|field| field.parse::<f64>().ok()).sum::<f64>()
    };
    processes.iter().map(of).sum::<f64>() * 10.0
}
