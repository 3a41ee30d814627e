//! Host-wide resource usage, read from /proc.

use super::Reading;
use std::fs::read_to_string;
use std::path::Path;

/// Returns the current counters, or `None` if /proc cannot be read or parsed.
pub fn read() -> Option<Reading> {
    let file = |path: &str| read_to_string(path).ok();
    let [received, sent] = network(&file("/proc/net/dev")?, &file("/proc/net/route").unwrap_or_default());
    let [read, written] =
        disks(&file("/proc/diskstats")?, |name| Path::new("/sys/block").join(name).join("device").exists());
    let ticks = rustix::param::clock_ticks_per_second();
    Some(Reading {
        totals: [cpu(&file("/proc/stat")?)? * (1_000_000_000 / ticks), received, sent, read, written],
        memory: memory(&file("/proc/meminfo")?)?,
        processes: file("/proc/loadavg")?.split(['/', ' ']).nth(4)?.parse().ok()?,
    })
}

/// Parses `/proc/stat` and returns the total non-idle CPU time, in clock ticks.
fn cpu(stat: &str) -> Option<u64> {
    let words = stat.lines().next()?.split_whitespace().skip(1);
    let ticks: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
    // The fields are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is included in
    // user.
    Some(ticks.iter().take(8).sum::<u64>() - ticks.get(3)? - ticks.get(4)?)
}

fn memory(meminfo: &str) -> Option<u64> {
    let field = |name: &str| -> Option<u64> {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse().ok()
    };
    Some((field("MemTotal:")?.saturating_sub(field("MemAvailable:")?)).saturating_mul(1024))
}

/// Returns the total bytes received and sent on the interfaces that have a default route. The totals include
/// the containers' external traffic, which passes through the same interfaces.
fn network(dev: &str, route: &str) -> [u64; 2] {
    let uplinks: Vec<&str> = route
        .lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            let name = words.next()?;
            (words.next()? == "00000000").then_some(name)
        })
        .collect();
    let mut sums = [0; 2];
    for line in dev.lines() {
        let Some((name, numbers)) = line.split_once(':') else { continue };
        let name = name.trim();
        let is_uplink = if uplinks.is_empty() { name != "lo" } else { uplinks.contains(&name) };
        let numbers: Vec<u64> = numbers.split_whitespace().map_while(|word| word.parse().ok()).collect();
        if let (true, [received, _, _, _, _, _, _, _, sent, ..]) = (is_uplink, numbers.as_slice()) {
            sums = [sums[0] + received, sums[1] + sent];
        }
    }
    sums
}

/// Returns the bytes read from and written to whole disks.
fn disks(diskstats: &str, is_disk: impl Fn(&str) -> bool) -> [u64; 2] {
    const SECTOR_SIZE: u64 = 512;
    let mut sums = [0; 2];
    for line in diskstats.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |place: usize| words.get(place).and_then(|word| word.parse::<u64>().ok()).unwrap_or(0);
        if words.get(2).is_some_and(|name| is_disk(name)) {
            sums = [sums[0] + number(5) * SECTOR_SIZE, sums[1] + number(9) * SECTOR_SIZE];
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_tables_are_read() {
        assert_eq!(cpu("cpu  10 1 5 1000 50 2 3 4 7 0\ncpu0 1 1 1"), Some(25));
        assert_eq!(memory("MemTotal: 100 kB\nMemFree: 1 kB\nMemAvailable: 60 kB\n"), Some(40 << 10));
        let dev = "Inter-|\n face |bytes\n  lo: 9 0 0 0 0 0 0 0 9 0\n eth0: 5 0 0 0 0 0 0 0 7 0\n veth1: 1 0 0 0 0 0 0 0 1 0\n";
        assert_eq!(network(dev, "Iface Destination\neth0 00000000 0\neth0 0000A8C0 0\n"), [5, 7]);
        assert_eq!(network(dev, ""), [6, 8]);
        let disk = "254 0 vda 1 0 10 0 1 0 20 0 0 0 0\n254 1 vda1 1 0 10 0 1 0 20 0 0 0 0\n";
        assert_eq!(disks(disk, |name| name == "vda"), [5120, 10240]);
        assert!(read().unwrap().memory > 1 << 20);
    }
}
