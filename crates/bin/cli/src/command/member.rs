//! `gantry member …`

use super::{plan, prompt};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use clap::Subcommand;
use gantry_endpoints::plans::{ListMembers, ReplaceMember};
use gantry_model::member::MemberView;
use std::net::IpAddr;

/// The number of seeds that `gantry member seeds` prints.
const MAX_SEEDS: usize = 3;

/// Subcommands of `gantry member`.
#[derive(Debug, Subcommand)]
pub enum Member {
    /// List the members of a stateful service
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        listing: ListOptions,
        /// Service name or ID
        service: String,
    },
    /// Replace a member with one that has the same name, a new address and empty volumes
    Replace {
        /// Exit immediately instead of waiting for the new member
        #[arg(short, long)]
        detach: bool,
        /// Do not prompt for confirmation
        #[arg(short, long)]
        force: bool,
        /// Node for the new member [default: its current node if that is available, otherwise any node]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// Service name or ID
        service: String,
        /// Member name or number
        member: String,
    },
    /// Print the node addresses of ready members, for use as seeds in another cluster
    Seeds {
        /// Service name or ID
        service: String,
    },
}

impl Member {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let members = |service: &String| context.client.call(ListMembers { id: service.clone() });
        match self {
            Self::Ls { listing, service } => list(members(&service).await?).print(&listing),
            Self::Seeds { service } => {
                let ready = members(&service).await?.into_iter().filter(|member| member.ready);
                let seeds: Vec<String> =
                    ready.take(MAX_SEEDS).map(|member| text(member.node_address)).collect();
                if seeds.is_empty() {
                    return Err(Error::invalid(format!("service {service} has no ready member")));
                }
                table::line(&seeds.join(","));
                Ok(())
            }
            Self::Replace { detach, force, to, service, member } => {
                if !force {
                    confirm_replacement(&members(&service).await?, &member)?;
                }
                context.client.call(ReplaceMember { id: service.clone(), member, node: to }).await?;
                plan::follow(&service, "replace", detach, context).await
            }
        }
    }
}

fn confirm_replacement(members: &[MemberView], member: &str) -> Result<()> {
    let is_other = |it: &&MemberView| it.name != member && it.slot.to_string() != member;
    let source = match members.iter().filter(is_other).any(|other| other.ready) {
        true => "It must get its data from the other members.",
        false => "WARNING: no other member is ready, so it has nowhere to get its data from.",
    };
    let effect = format!("will start with empty volumes. {source} The old data stays on its node.");
    if !prompt::is_interactive() {
        return Err(Error::invalid(format!("member {member} {effect} To replace it, use --force")));
    }
    match prompt::confirmed(&format!("Member {member} {effect}\nReplace it?"))? {
        true => Ok(()),
        false => Err(Error::invalid(format!("member {member} was not replaced"))),
    }
}

fn text(address: Option<IpAddr>) -> String {
    address.map(|address| address.to_string()).unwrap_or_default()
}

fn list(members: Vec<MemberView>) -> List {
    let columns = [
        ("NAME", "Name"),
        ("NODE", "Node"),
        ("ADDRESS", "Address"),
        ("READY", "Ready"),
        ("ROLE", "Role"),
        ("LAG", "Lag"),
        ("MESSAGE", "Message"),
    ];
    let mut list = List::new(&columns, "Name");
    for member in members {
        list.push([
            ("Name", member.name),
            ("Node", member.node),
            ("Address", text(member.address)),
            ("Ready", member.ready.to_string()),
            ("Role", member.role),
            ("Lag", member.lag),
            ("Message", member.message),
        ]);
    }
    list
}
