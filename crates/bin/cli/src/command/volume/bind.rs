//! `gantry volume bind`

use crate::command::{inspect, prompt, resource};
use crate::context::Context;
use crate::error::Result;
use crate::table;
use clap::Args;
use gantry_endpoints::docker::InspectVolume;
use gantry_resources::volume::Volume;
use gantry_resources::{RawResource, Resource};

/// Arguments of `gantry volume bind`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Volume name, as shown by `gantry volume ls --cluster`
    volume: String,
    /// Node to bind the volume to
    node: String,
}

/// Binds a volume to a node. No data is copied or removed.
pub async fn run(Arguments { force, volume, node }: Arguments, context: &Context) -> Result<()> {
    let (id, name) = (inspect::node(&node, context).await?.id, Volume::name_of(&volume));
    let spec = Volume { node_id: id.clone(), ..Volume::default() };
    let request = |dry_run| resource::put_request(RawResource::new(Volume::KIND, &volume, &spec), dry_run);
    context.client.call(request(true)).await?;
    let content = match Volume::host_path(&volume) {
        Some(host) => {
            format!(
                "use {} on node {node}. If that path does not exist on the node, the services will start \
                 with an EMPTY directory",
                host.path
            )
        }
        None => match context.on_node(id.as_str()).client.call(InspectVolume { name: name.into() }).await {
            Ok(_) => format!("use the existing volume {name} on node {node}"),
            Err(error) if error.is_not_found() => format!("start with an EMPTY volume {name} on node {node}"),
            Err(error) => return Err(error),
        },
    };
    prompt::require(force, &format!("Services will {content}. No data is copied. Continue?"))?;
    context.client.call(request(false)).await?;
    table::line(&volume);
    Ok(())
}
