//! Builds a `ps`-style process table from /proc, with the columns commonly used with `docker top`.

use crate::error::{Result, parameter};
use crate::request::ProcessList;
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// A column's header and value formatter.
#[derive(Debug, Clone, Copy)]
struct Column {
    title: &'static str,
    value: fn(&Process, &Host) -> String,
}

/// The table that `ps` arguments ask for.
#[derive(Debug)]
pub(crate) struct Format {
    /// Each column with its header.
    columns: Vec<(String, Column)>,
    /// Whether each thread gets a row.
    threads: bool,
}

/// Host information shared by all rows.
struct Host {
    now: Timestamp,
    booted: i64,
    ticks: u64,
    page: u64,
    memory: u64,
    passwd: String,
    group: String,
}

/// Process information read from /proc/PID.
#[derive(Debug, Default)]
struct Process {
    pid: i32,
    tid: i32,
    ppid: i32,
    pgid: u64,
    session: u64,
    processor: u64,
    priority: i64,
    uid: u32,
    gid: u32,
    state: String,
    comm: String,
    command: String,
    tty: u64,
    user_ticks: u64,
    system_ticks: u64,
    start_ticks: u64,
    nice: i64,
    threads: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

const COLUMNS: &[(&[&str], Column)] = &[
    (&["pid"], Column { title: "PID", value: |p, _| p.pid.to_string() }),
    (&["ppid"], Column { title: "PPID", value: |p, _| p.ppid.to_string() }),
    (&["uid"], Column { title: "UID", value: |p, _| p.uid.to_string() }),
    (&["gid"], Column { title: "GID", value: |p, _| p.gid.to_string() }),
    (&["user", "euser", "uname"], Column { title: "USER", value: |p, h| name_of(p.uid, &h.passwd) }),
    (&["group", "egroup"], Column { title: "GROUP", value: |p, h| name_of(p.gid, &h.group) }),
    (&["lwp"], Column { title: "LWP", value: |p, _| p.tid.to_string() }),
    (&["spid"], Column { title: "SPID", value: |p, _| p.tid.to_string() }),
    (&["tid"], Column { title: "TID", value: |p, _| p.tid.to_string() }),
    (&["pgid", "pgrp"], Column { title: "PGID", value: |p, _| p.pgid.to_string() }),
    (&["sid", "sess", "session"], Column { title: "SID", value: |p, _| p.session.to_string() }),
    (&["psr"], Column { title: "PSR", value: |p, _| p.processor.to_string() }),
    // ps(1) inverts the kernel's scale, so that a higher number means a higher priority.
    (&["pri"], Column { title: "PRI", value: |p, _| (39 - p.priority).to_string() }),
    (&["sz"], Column { title: "SZ", value: |p, h| (p.virtual_bytes / h.page).to_string() }),
    (&["wchan", "wname"], Column { title: "WCHAN", value: |p, _| wait_channel(p) }),
    (&["lstart"], Column { title: "STARTED", value: |p, h| start_time(p, h, "%a %b %e %H:%M:%S %Y") }),
    (&["etimes"], Column { title: "ELAPSED", value: |p, h| alive_seconds(p, h).to_string() }),
    (&["c"], Column { title: "C", value: |p, h| format!("{:.0}", cpu_percent(p, h)) }),
    (&["%cpu", "pcpu"], Column { title: "%CPU", value: |p, h| format!("{:.1}", cpu_percent(p, h)) }),
    (&["%mem", "pmem"], Column { title: "%MEM", value: |p, h| format!("{:.1}", memory_percent(p, h)) }),
    (&["vsz", "vsize"], Column { title: "VSZ", value: |p, _| (p.virtual_bytes / 1024).to_string() }),
    (
        &["rss", "rssize"],
        Column { title: "RSS", value: |p, h| (p.resident_pages * h.page / 1024).to_string() },
    ),
    (&["tty", "tt", "tname"], Column { title: "TTY", value: |p, _| terminal(p.tty) }),
    (&["stat", "s", "state"], Column { title: "STAT", value: |p, _| p.state.clone() }),
    (&["stime", "start", "start_time"], Column { title: "STIME", value: started }),
    (&["time", "cputime"], Column { title: "TIME", value: |p, h| cpu_time(p, h) }),
    (&["etime", "elapsed"], Column { title: "ELAPSED", value: elapsed }),
    (&["nlwp", "thcount"], Column { title: "NLWP", value: |p, _| p.threads.to_string() }),
    (&["ni", "nice"], Column { title: "NI", value: |p, _| p.nice.to_string() }),
    (&["comm", "ucmd", "ucomm"], Column { title: "COMMAND", value: |p, _| p.comm.clone() }),
    (&["cmd", "args", "command"], Column { title: "CMD", value: |p, _| p.command.clone() }),
];

/// Parses `NAME` or `NAME=HEADER`.
fn column(text: &str) -> Result<(String, Column)> {
    let (name, title) = text.split_once('=').map_or((text, None), |(name, title)| (name, Some(title)));
    let found = COLUMNS.iter().find(|(names, _)| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
    let (_, column) = found.ok_or_else(|| {
        let known: Vec<&str> = COLUMNS.iter().map(|(names, _)| names[0]).collect();
        parameter(format!("unknown ps column {name:?}: use one of {}", known.join(", ")))
    })?;
    Ok((title.unwrap_or(column.title).to_owned(), *column))
}

/// Parses `ps` arguments. Selection options are ignored because all container processes are listed.
pub(crate) fn columns(arguments: &str) -> Result<Format> {
    let mut words = arguments.split_whitespace();
    let (mut lists, mut user_oriented, mut thread_flag) = (Vec::new(), false, None);
    while let Some(word) = words.next() {
        let (flags, list) = match word.strip_prefix("--format") {
            Some(list) => ("", Some(list.trim_start_matches('='))),
            None => word.split_once('o').map_or((word, None), |(flags, list)| (flags, Some(list))),
        };
        let unix_flags = flags.strip_prefix('-');
        if !unix_flags.unwrap_or(flags).chars().all(|flag| "aefuxAlwjdHLT".contains(flag)) {
            return Err(parameter(format!(
                "unsupported ps argument {word:?}: use -ef, -eLf, aux or -o with a list of columns"
            )));
        }
        match unix_flags {
            Some(flags) => thread_flag = thread_flag.or(flags.chars().find(|flag| "LT".contains(*flag))),
            None => user_oriented |= flags.contains('u'),
        }
        lists.extend(list.map(|list| if list.is_empty() { words.next().unwrap_or_default() } else { list }));
    }
    if lists.is_empty() {
        lists.push(match (user_oriented, thread_flag) {
            (true, None) => "user,pid,%cpu,%mem,vsz,rss,tty,stat,start=START,time,args=COMMAND",
            (true, Some(_)) => "user,pid,lwp,%cpu,nlwp,%mem,vsz,rss,tty,stat,start=START,time,args=COMMAND",
            (false, None) => "user=UID,pid,ppid,c,stime,tty,time,cmd",
            (false, Some('L')) => "user=UID,pid,ppid,lwp,c,nlwp,stime,tty,time,cmd",
            (false, Some(_)) => "user=UID,pid,spid,ppid,c,stime,tty,time,cmd",
        });
    }
    let columns = lists.iter().flat_map(|list| list.split(',')).map(column).collect::<Result<_>>()?;
    Ok(Format { columns, threads: thread_flag.is_some() })
}

/// Builds the table for `pids`, skipping processes that have exited.
pub(crate) fn table(Format { columns, threads }: &Format, pids: &[i32]) -> ProcessList {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let booted = stat.lines().find_map(|l| l.strip_prefix("btime ")?.trim().parse().ok()).unwrap_or(0);
    let host = Host {
        now: Timestamp::now(),
        booted,
        ticks: rustix::param::clock_ticks_per_second().max(1),
        page: u64::try_from(rustix::param::page_size()).unwrap_or(4096),
        memory: host_memory().max(1),
        passwd: std::fs::read_to_string("/etc/passwd").unwrap_or_default(),
        group: std::fs::read_to_string("/etc/group").unwrap_or_default(),
    };
    let mut pids = pids.to_vec();
    pids.sort_unstable();
    pids.dedup();
    let rows = pids
        .into_iter()
        .flat_map(|pid| if *threads { read_threads(pid) } else { Vec::from_iter(read(pid, None)) })
        .map(|process| columns.iter().map(|(_, column)| (column.value)(&process, &host)).collect())
        .collect();
    ProcessList { titles: columns.iter().map(|(title, _)| title.clone()).collect(), rows }
}

/// Returns the host's total memory in bytes.
pub(crate) fn host_memory() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = line.and_then(|l| l.trim().trim_end_matches("kB").trim().parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

fn read_threads(pid: i32) -> Vec<Process> {
    let entries = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| read(pid, Some(entry.file_name().to_str()?.parse().ok()?))).collect()
}

/// Reads a process, or one of its threads.
fn read(pid: i32, tid: Option<i32>) -> Option<Process> {
    use std::os::unix::fs::MetadataExt;
    let task = tid.map(|tid| format!("/task/{tid}")).unwrap_or_default();
    let stat = std::fs::read_to_string(format!("/proc/{pid}{task}/stat")).ok()?;
    let owner = std::fs::metadata(format!("/proc/{pid}")).ok()?;
    let mut process = parse(&stat)?;
    (process.pid, process.uid, process.gid) = (pid, owner.uid(), owner.gid());
    process.tid = tid.unwrap_or(pid);
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line).trim_end_matches('\0').replace('\0', " ");
    process.command = if line.is_empty() { format!("[{}]", process.comm) } else { line };
    Some(process)
}

/// Parses proc_pid_stat(5). The command name may contain any character, so fields are counted from the last
/// parenthesis.
fn parse(stat: &str) -> Option<Process> {
    let (open, close) = (stat.find('(')?, stat.rfind(')')?);
    let fields: Vec<&str> = stat.get(close + 2..)?.split_whitespace().collect();
    let number = |index: usize| fields.get(index - 3).and_then(|f| f.parse::<u64>().ok()).unwrap_or(0);
    Some(Process {
        comm: stat.get(open + 1..close)?.to_owned(),
        state: (*fields.first()?).to_owned(),
        ppid: fields.get(1)?.parse().ok()?,
        pgid: number(5),
        session: number(6),
        processor: number(39),
        priority: fields.get(15).and_then(|f| f.parse().ok()).unwrap_or(0),
        tty: number(7),
        user_ticks: number(14),
        system_ticks: number(15),
        nice: fields.get(16).and_then(|f| f.parse().ok()).unwrap_or(0),
        threads: number(20),
        start_ticks: number(22),
        virtual_bytes: number(23),
        resident_pages: number(24),
        ..Process::default()
    })
}

/// Looks up an ID in the contents of /etc/passwd or /etc/group.
fn name_of(id: u32, database: &str) -> String {
    let name = database.lines().find_map(|line| {
        let mut fields = line.split(':');
        let (name, number) = (fields.next()?, fields.nth(1)?);
        (number.parse() == Ok(id)).then(|| name.to_owned())
    });
    name.unwrap_or_else(|| id.to_string())
}

/// Returns the kernel function in which the thread sleeps, or `-` if there is none.
fn wait_channel(process: &Process) -> String {
    let name = std::fs::read_to_string(format!("/proc/{}/task/{}/wchan", process.pid, process.tid));
    name.ok().filter(|name| !matches!(name.as_str(), "" | "0")).unwrap_or_else(|| "-".to_owned())
}

fn start_second(process: &Process, host: &Host) -> i64 {
    host.booted + i64::try_from(process.start_ticks / host.ticks).unwrap_or(0)
}

fn alive_seconds(process: &Process, host: &Host) -> u64 {
    u64::try_from(host.now.as_second() - start_second(process, host)).unwrap_or(0)
}

#[expect(clippy::cast_precision_loss, reason = "shown with one decimal place")]
fn cpu_percent(process: &Process, host: &Host) -> f64 {
    let used = (process.user_ticks + process.system_ticks) as f64 / host.ticks as f64;
    100.0 * used / (alive_seconds(process, host).max(1) as f64)
}

#[expect(clippy::cast_precision_loss, reason = "shown with one decimal place")]
fn memory_percent(process: &Process, host: &Host) -> f64 {
    100.0 * (process.resident_pages * host.page) as f64 / host.memory as f64
}

fn cpu_time(process: &Process, host: &Host) -> String {
    let seconds = (process.user_ticks + process.system_ticks) / host.ticks;
    format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

fn elapsed(process: &Process, host: &Host) -> String {
    let seconds = alive_seconds(process, host);
    let (days, hours) = (seconds / 86_400, seconds / 3600 % 24);
    let rest = format!("{:02}:{:02}", seconds / 60 % 60, seconds % 60);
    match (days, hours) {
        (0, 0) => rest,
        (0, hours) => format!("{hours:02}:{rest}"),
        (days, hours) => format!("{days}-{hours:02}:{rest}"),
    }
}

/// Formats when a process started, in UTC. If the process started within the last 24 hours, returns the time
/// of day. For an older process, returns the date.
fn started(process: &Process, host: &Host) -> String {
    start_time(process, host, if alive_seconds(process, host) < 86_400 { "%H:%M" } else { "%b%d" })
}

fn start_time(process: &Process, host: &Host, format: &str) -> String {
    let Ok(time) = Timestamp::from_second(start_second(process, host)) else { return "?".to_owned() };
    let zoned = time.to_zoned_datetime(TimeZone::UTC);
    zoned.strftime(format).to_string()
}

/// Converts a device number to a TTY name such as `pts/0`. Majors 136 to 143 are pseudoterminals.
fn terminal(device: u64) -> String {
    let (major, minor) = ((device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xfff00));
    match major {
        0 => "?".to_owned(),
        136..=143 => format!("pts/{}", (major - 136) * 256 + minor),
        4 => format!("tty{minor}"),
        _ => "?".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_choose_columns() {
        let titles = |arguments: &str| table(&columns(arguments).unwrap(), &[]).titles;
        assert_eq!(titles(""), ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"]);
        assert_eq!(titles("-ef"), titles(""));
        assert_eq!(titles("aux")[..3], ["USER", "PID", "%CPU"]);
        assert_eq!(titles("-o pid,comm"), ["PID", "COMMAND"]);
        assert_eq!(titles("-eo pid,args"), ["PID", "CMD"]);
        assert_eq!(titles("-eLo tid --format=comm=NAME"), ["TID", "NAME"]);
        assert!(columns("-o nonsense").is_err() && columns("; rm -rf").is_err());
    }

    #[test]
    fn our_own_process_is_in_its_table() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let table = table(&columns("-o pid,comm,tty").unwrap(), &[pid, -5]);
        assert_eq!(table.rows.len(), 1);
        assert_eq!(table.rows[0][0], pid.to_string());
    }

    #[test]
    fn names_with_parentheses_do_not_shift_the_fields() {
        let process = parse("7 (a) b) S 1 7 7 34816 7 0 0 0 0 0 150 50 0 0 20 0 3 0 900 4096 2 0").unwrap();
        assert_eq!((process.comm.as_str(), process.ppid, process.threads), ("a) b", 1, 3));
        assert_eq!((process.user_ticks, process.system_ticks, process.start_ticks), (150, 50, 900));
        assert_eq!(terminal(process.tty), "pts/0");
    }
}
