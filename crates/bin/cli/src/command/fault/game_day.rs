//! `gantry fault run`: runs a game day, which is a set of faults defined in a file. The managers execute the
//! faults, so each fault expires even if this process is killed.

use super::{control, report};
use crate::client::Watch;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use crate::terminal::interrupted;
use clap::Args;
use futures_util::future::{select_all, try_join_all};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::faults::{CreateFault, GetFaultReport, StopFault};
use gantry_model::fault::{Entry, FaultEvent, FaultSpec, Report, Settings};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long to wait for the final probe results. A timeout is needed because the report is never marked
/// complete if the cluster leader fails.
const PROBE_DRAIN_TIMEOUT: Duration = Duration::from_secs(35);
/// How long to keep retrying requests after the last fault ends. Retries are needed because a fault can make
/// this client's manager unreachable.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Arguments of `gantry fault run`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Validate the file against the cluster and list its faults without running them
    #[arg(long)]
    check: bool,
    /// Format the report: 'json' or a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// YAML file whose `faults` key maps names to `gantry fault create` options
    file: PathBuf,
}

/// The contents of a game day file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GameDay {
    /// Prefix for fault names. Defaults to the file stem.
    name: Option<String>,
    /// Default settings, which each fault can override.
    #[serde(default)]
    defaults: Settings,
    faults: BTreeMap<String, Settings>,
}

/// Runs the faults defined in a file. Fails if any fault's expectations were not met.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let faults = read(&arguments.file)?;
    ensure_cluster(context).await?;
    // Validate every fault before starting any.
    for spec in &faults {
        context.client.execute(CreateFault { check: true, replace: true, body: spec.clone() }.into()).await?;
    }
    if arguments.check {
        faults.iter().for_each(|spec| table::line(&spec.name));
        return Ok(());
    }
    play(&faults, true, arguments.format.as_deref(), context).await
}

fn read(file: &Path) -> Result<Vec<FaultSpec>> {
    let text = std::fs::read_to_string(file).map_err(Error::io(format!("read {}", file.display())))?;
    let wrong = |reason: String| Error::invalid(format!("{}: {reason}", file.display()));
    let day: GameDay = serde_saphyr::from_str(&text).map_err(|error| wrong(error.to_string()))?;
    if day.faults.is_empty() {
        return Err(wrong("no faults are defined".to_owned()));
    }
    let prefix =
        day.name.unwrap_or_else(|| file.file_stem().unwrap_or_default().to_string_lossy().into_owned());
    let spec = |(name, own): (String, Settings)| {
        let settings = Settings(day.defaults.0.clone().into_iter().chain(own.0).collect());
        let spec = FaultSpec { name: format!("{prefix}.{name}"), settings, ..FaultSpec::default() };
        spec.policy()
            .map(|policy| (policy.schedule.after, spec))
            .map_err(|error| wrong(format!("faults.{name}.{error}")))
    };
    let mut faults = day.faults.into_iter().map(spec).collect::<Result<Vec<_>>>()?;
    faults.sort_by_key(|(after, _)| *after);
    Ok(faults.into_iter().map(|(_, spec)| spec).collect())
}

/// Creates the faults, streams their events and prints their reports. If the user interrupts the command or
/// an error occurs, stops the faults.
pub async fn play(
    faults: &[FaultSpec],
    replace: bool,
    format: Option<&str>,
    context: &Context,
) -> Result<()> {
    let mut made = Vec::new();
    let work = async {
        for spec in faults {
            // Record the name first in case of an interrupt while the request is in flight.
            made.push(spec.name.clone());
            let created =
                context.client.call(CreateFault { check: false, replace, body: spec.clone() }).await;
            created.inspect_err(|_| drop(made.pop()))?;
        }
        follow(faults, context).await
    };
    let outcome = tokio::select! {
        error = interrupted() => Err(error),
        reports = work => reports,
    };
    let Err(error) = outcome else {
        eprintln!();
        return report::finish(&outcome?, format, |_| Vec::new());
    };
    for name in &made {
        match control::ask(StopFault { name: name.clone() }, context).await {
            Ok(_) => {
                eprintln!("Stopped fault {name}. Run `gantry fault report {name}` to see its effects.")
            }
            Err(error) => eprintln!("failed to stop fault {name}: {}", error.sentence()),
        }
    }
    Err(error)
}

/// Prints new report entries until all reports are complete.
async fn follow(faults: &[FaultSpec], context: &Context) -> Result<Vec<Report>> {
    let longest =
        faults.iter().filter_map(|spec| spec.policy().ok()).map(|policy| policy.schedule.whole()).max();
    let max_outage = longest.unwrap_or_default() + RECONNECT_TIMEOUT;
    let watch = |it: &FaultSpec| {
        Watch::new(&context.client, GetFaultReport { name: it.name.clone() }.into(), max_outage)
    };
    let mut watches: Vec<Watch<'_, Report>> = faults.iter().map(watch).collect();
    let mut reports = try_join_all(watches.iter_mut().map(Watch::next)).await?;
    let (mut shown, mut over_since) = (Vec::<(String, Entry)>::new(), None);
    let is_whole = |report: &Report| {
        report.warnings.is_empty() && report.entries.iter().any(|entry| entry.what == FaultEvent::Closed)
    };
    loop {
        show(&reports, &mut shown);
        if reports.iter().all(|report| report.fault.state.is_over())
            && (reports.iter().all(is_whole)
                || over_since.get_or_insert_with(Instant::now).elapsed() > PROBE_DRAIN_TIMEOUT)
        {
            return Ok(reports);
        }
        let (report, index, _) = select_all(watches.iter_mut().map(|it| Box::pin(it.next()))).await;
        reports[index] = report?;
    }
}

fn show(reports: &[Report], shown: &mut Vec<(String, Entry)>) {
    let all = reports.iter().flat_map(|report| {
        report.entries.iter().map(|entry| (report.fault.spec.name.clone(), entry.clone()))
    });
    let mut new: Vec<(String, Entry)> = all.filter(|one| !shown.contains(one)).collect();
    new.sort_by_key(|(_, entry)| entry.time);
    for (name, line) in new.iter().filter_map(|(name, entry)| Some((name, report::line(entry)?))) {
        eprintln!("{}  {name}  {}", line[0], line[2]);
    }
    shown.append(&mut new);
}
