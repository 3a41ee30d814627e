//! `ps`: lists a container's processes. Runs the host's ps(1) with the caller's options, or reads /proc if ps
//! is not installed.

use std::{fs, io, os::unix::fs::MetadataExt, process::Command};

use gantry_linux::process;
use lexopt::prelude::*;

use super::{Global, list::Format, next, print, required, text};
use crate::error::{Context, Error, Result};

/// Runs the `ps` subcommand and returns its exit code.
pub fn run(global: &Global, mut parser: lexopt::Parser) -> Result<i32> {
    let (mut format, mut id, mut options) = (Format::Table, None, Vec::new());
    while let Some(argument) = next(&mut parser)? {
        match argument {
            Short('f') | Long("format") => format = Format::parse(&text(&mut parser)?)?,
            Value(value) => {
                id = Some(value.to_string_lossy().into_owned());
                let rest = parser.raw_args().map_err(|error| Error::Usage(error.to_string()))?;
                options = rest.collect();
            }
            other => return Err(Error::Usage(other.unexpected().to_string())),
        }
    }
    let record = global.store.load(&required(id, "ID")?)?;
    let pids = record.group()?.processes();
    if format == Format::Json {
        print(&format!("{}\n", serde_json::Value::from(pids)))?;
        return Ok(0);
    }
    let ordinary = options.is_empty();
    let mut command = Command::new("ps");
    if ordinary {
        command.arg("-ef");
    } else {
        command.args(&options);
    }
    let table = match process::with_fresh_signals(&mut command).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound && ordinary => own_table(&pids),
        output => {
            let output = output.context(|| "run ps".to_owned())?;
            if !output.status.success() {
                let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
                return Err(Error::Usage(format!("ps: {}: {said}", output.status)));
            }
            rows_of(&String::from_utf8_lossy(&output.stdout), &pids)?
        }
    };
    print(&table)?;
    Ok(0)
}

/// Filters ps output down to the header and the rows whose PID is in `pids`.
fn rows_of(table: &str, pids: &[i32]) -> Result<String> {
    let mut lines = table.lines();
    let title = lines.next().unwrap_or_default();
    let column = title.split_whitespace().position(|name| name == "PID");
    let column = column.ok_or_else(|| Error::Usage("ps: the output has no PID column".into()))?;
    let ours = |line: &&str| {
        let pid = line.split_whitespace().nth(column).and_then(|word| word.parse::<i32>().ok());
        pid.is_some_and(|pid| pids.contains(&pid))
    };
    Ok([title].into_iter().chain(lines.filter(ours)).map(|line| format!("{line}\n")).collect())
}

fn own_table(pids: &[i32]) -> String {
    let mut table = format!("{:>8} {:>8} {:>8} CMD\n", "UID", "PID", "PPID");
    for pid in pids {
        let dir = format!("/proc/{pid}");
        let Ok(uid) = fs::metadata(&dir).map(|metadata| metadata.uid()) else { continue };
        let stat = fs::read_to_string(format!("{dir}/stat")).unwrap_or_default();
        // The PPID is the second field after the command name's closing parenthesis (proc(5)).
        let parent = stat.rsplit(')').next().and_then(|rest| rest.split_whitespace().nth(1)).unwrap_or("-");
        let command = fs::read_to_string(format!("{dir}/cmdline")).unwrap_or_default().replace('\0', " ");
        table.push_str(&format!("{uid:>8} {pid:>8} {parent:>8} {}\n", command.trim_end()));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_other_processes_are_left_out() {
        let table = "UID   PID  CMD\nroot    1  init\nroot   12  sleep 1\n";
        assert_eq!(rows_of(table, &[12]).unwrap(), "UID   PID  CMD\nroot   12  sleep 1\n");
        assert!(rows_of("USER CMD\n", &[12]).is_err());
        assert!(own_table(&[std::process::id().cast_signed()]).lines().count() == 2);
    }
}
