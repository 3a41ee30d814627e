//! `gantry update`

use crate::command::each::each;
use crate::context::Context;
use crate::error::Result;
use crate::units::{parse_bytes, parse_bytes_or_unlimited, parse_cpus};
use clap::Args;
use gantry_api::container::UpdateBody;
use gantry_endpoints::docker::UpdateContainer;
use gantry_model::container::Resources;

/// Arguments of `gantry update`.
#[derive(Debug, Default, PartialEq, Args)]
pub struct Arguments {
    /// Block IO (relative weight), between 10 and 1000, or 0 to disable
    #[arg(long)]
    blkio_weight: Option<u16>,
    /// Limit CPU CFS (Completely Fair Scheduler) period
    #[arg(long)]
    cpu_period: Option<i64>,
    /// Limit CPU CFS (Completely Fair Scheduler) quota
    #[arg(long, allow_hyphen_values = true)]
    cpu_quota: Option<i64>,
    /// Limit the CPU real-time period in microseconds
    #[arg(long)]
    cpu_rt_period: Option<i64>,
    /// Limit the CPU real-time runtime in microseconds
    #[arg(long)]
    cpu_rt_runtime: Option<i64>,
    /// CPU shares (relative weight)
    #[arg(short, long)]
    cpu_shares: Option<i64>,
    /// Number of CPUs
    #[arg(long)]
    cpus: Option<String>,
    /// CPUs in which to allow execution (0-3, 0,1)
    #[arg(long)]
    cpuset_cpus: Option<String>,
    /// MEMs in which to allow execution (0-3, 0,1)
    #[arg(long)]
    cpuset_mems: Option<String>,
    /// Memory limit
    #[arg(short, long)]
    memory: Option<String>,
    /// Memory soft limit
    #[arg(long)]
    memory_reservation: Option<String>,
    /// Swap limit equal to memory plus swap: -1 to enable unlimited swap
    #[arg(long, allow_hyphen_values = true)]
    memory_swap: Option<String>,
    /// Tune container pids limit (set -1 for unlimited)
    #[arg(long, allow_hyphen_values = true)]
    pids_limit: Option<i64>,
    /// Restart policy to apply when a container exits
    #[arg(long)]
    restart: Option<String>,
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Updates each container's resource limits and restart policy.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let body = body(&arguments)?;
    each(&arguments.containers, async |name| {
        let answer = context.client.call(UpdateContainer { id: name.into(), body: body.clone() }).await?;
        for warning in &answer.warnings {
            eprintln!("WARNING: {warning}");
        }
        Ok(Some(name.to_owned()))
    })
    .await
}

fn body(arguments: &Arguments) -> Result<UpdateBody> {
    if *arguments == (Arguments { containers: arguments.containers.clone(), ..Arguments::default() }) {
        return Err(crate::error::Error::invalid(
            "you must provide one or more flags when using this command",
        ));
    }
    let parse =
        |text: &Option<String>, parser: fn(&str) -> Result<i64>| text.as_deref().map_or(Ok(0), parser);
    let resources = Resources {
        blkio_weight: arguments.blkio_weight.unwrap_or(0),
        cpu_period: arguments.cpu_period.unwrap_or(0),
        cpu_quota: arguments.cpu_quota.unwrap_or(0),
        cpu_realtime_period: arguments.cpu_rt_period.unwrap_or(0),
        cpu_realtime_runtime: arguments.cpu_rt_runtime.unwrap_or(0),
        cpu_shares: arguments.cpu_shares.unwrap_or(0),
        nano_cpus: parse(&arguments.cpus, parse_cpus)?,
        cpuset_cpus: arguments.cpuset_cpus.clone().unwrap_or_default(),
        cpuset_mems: arguments.cpuset_mems.clone().unwrap_or_default(),
        memory: parse(&arguments.memory, parse_bytes)?,
        memory_reservation: parse(&arguments.memory_reservation, parse_bytes)?,
        memory_swap: parse(&arguments.memory_swap, parse_bytes_or_unlimited)?,
        pids_limit: arguments.pids_limit,
        ..Resources::default()
    };
    let restart_policy = arguments.restart.as_deref().map(super::settings::restart_policy).transpose()?;
    Ok(UpdateBody { resources, restart_policy, stop_timeout: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    type Line = crate::command::Line<Arguments>;

    #[test]
    fn only_what_is_given_is_sent() {
        let line = Line::parse_from(["update", "--memory", "64m", "--restart", "on-failure:2", "x"]);
        let body = body(&line.arguments).unwrap();
        assert_eq!(body.resources, Resources { memory: 64 << 20, ..Resources::default() });
        assert_eq!(
            body.restart_policy.map(|it| (it.name, it.maximum_retry_count)),
            Some(("on-failure".into(), 2))
        );
        assert!(super::body(&Line::parse_from(["update", "x"]).arguments).is_err());
    }
}
