//! `gantry service scale`

use crate::command::service::converge;
use crate::command::service::update::send;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;

use gantry_model::service::ServiceMode;

/// Arguments of `gantry service scale`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long)]
    pub detach: bool,
    /// Services and their desired replica counts
    #[arg(required = true, value_name = "SERVICE=REPLICAS")]
    pub scales: Vec<String>,
}

fn parse(text: &str) -> Result<(&str, u64)> {
    let bad =
        || Error::invalid(format!("invalid scale specifier '{text}'. Use the format '<SERVICE>=<REPLICAS>'"));
    let (name, count) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or_else(bad)?;
    Ok((name, count.parse().map_err(|_| bad())?))
}

/// Sets the replica count of each service.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let wanted = arguments.scales.iter().map(|text| parse(text)).collect::<Result<Vec<_>>>()?;
    let mut failed = 0;
    let mut scaled = Vec::new();
    for (name, count) in wanted {
        match scale(name, count, context).await {
            Ok(id) => {
                table::line(&format!("{name} scaled to {count}"));
                scaled.push(id);
            }
            Err(error) => {
                failed += 1;
                eprintln!("{name}: {}", error.sentence());
            }
        }
    }
    if !arguments.detach {
        for id in scaled {
            converge::wait(&id, false, context).await?;
        }
    }
    if failed == 0 { Ok(()) } else { Err(Error::Several(failed)) }
}

async fn scale(name: &str, count: u64, context: &Context) -> Result<String> {
    let (service, mut update) = context.client.service_update(name).await?;
    match &mut update.request.body.mode {
        ServiceMode::Replicated { replicas } => *replicas = count,
        ServiceMode::ReplicatedJob { total_completions, .. } => *total_completions = count,
        ServiceMode::Global | ServiceMode::GlobalJob => {
            return Err(Error::invalid("scale can only be used with replicated or replicated-job mode"));
        }
    }

    send(update, None, context).await.map(|()| service.id.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_is_a_name_and_a_number() {
        assert_eq!(parse("web=3").unwrap(), ("web", 3));
        assert!(
            parse("web").is_err()
                && parse("web=x").is_err()
                && parse("=1").is_err()
                && parse("web=-1").is_err()
        );
    }
}
