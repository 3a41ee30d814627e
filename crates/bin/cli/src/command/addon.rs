//! `gantry addon …`: manages databases and message brokers by name (docs/guides/addons.md).

use super::service::exec;
use super::{inspect, prompt};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::{syntax, units};
use clap::{Args, Subcommand};
use gantry_compose::Variables;
use gantry_deploy::addon::restore::{self, describe_period};
use gantry_deploy::addon::{self, Update, template::TEMPLATES};
use gantry_deploy::{containers, project, removal};
use gantry_endpoints::addons::{ListAddons, RevealAddonUrl};
use gantry_endpoints::docker::InspectSecret;
use gantry_resources::addon::Addon as View;
use gantry_resources::removal::VolumePolicy;
use jiff::Timestamp;

/// Subcommands of `gantry addon`.
#[derive(Debug, Subcommand)]
pub enum Addon {
    /// Open the database's own shell on the primary
    Connect {
        /// Name of the add-on, followed by arguments for the shell
        #[arg(
            required = true,
            trailing_var_arg = true,
            allow_hyphen_values = true,
            value_name = "NAME [ARG...]"
        )]
        name_and_arguments: Vec<String>,
    },
    /// Create a database or message broker
    Create {
        #[command(flatten)]
        parameters: Parameters,
        /// Team that owns the add-on [default: the team of your grant]
        #[arg(long)]
        team: Option<String>,
        /// The type of add-on
        #[arg(value_name = "TYPE", value_parser = TEMPLATES.map(|(name, _)| name))]
        template: String,
        /// Name of the add-on, which is also the name of its application
        name: String,
    },
    /// Print one Compose file that deploys an add-on as an ordinary application
    Export {
        /// Name of the add-on
        name: String,
    },
    /// Copy a database from another server into an empty add-on
    Import {
        /// Name of the add-on
        name: String,
        /// URL of the database, or - to read it from standard input
        url: String,
    },
    /// Show the parameters, members, clients and backups of an add-on
    Inspect {
        /// Format output: 'json' or a Go template
        #[arg(short, long)]
        format: Option<String>,
        /// Name of the add-on
        name: String,
    },
    /// List add-ons
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        listing: ListOptions,
    },
    /// Restore an add-on's backups into a new add-on, or in place of its data
    Restore {
        /// Time to restore to, such as 2027-01-15T09:30:00Z or 10m [default: the latest state]
        #[arg(long, value_parser = units::parse_time)]
        time: Option<Timestamp>,
        /// Replace the data of TARGET, or else of SOURCE, and set the previous data aside
        #[arg(long, conflicts_with = "Parameters")]
        replace: bool,
        /// Do not prompt for confirmation
        #[arg(short, long, alias = "yes")]
        force: bool,
        #[command(flatten)]
        parameters: Parameters,
        /// Add-on whose backups to restore
        source: String,
        /// Name of the new add-on
        #[arg(required_unless_present = "replace")]
        target: Option<String>,
    },
    /// Remove an add-on
    #[command(visible_alias = "remove")]
    Rm {
        /// Also delete its data and passwords. Backups, and data that a restore has set aside, are kept
        #[arg(short, long)]
        volumes: bool,
        /// Do not prompt for confirmation
        #[arg(short, long, alias = "yes")]
        force: bool,
        /// Name of the add-on
        name: String,
    },
    /// Give an add-on a new password, and update the services that bind it
    RotatePassword {
        /// Name of the add-on
        name: String,
    },
    /// Change the parameters of an add-on, upgrade it, or install security updates
    Update {
        #[command(flatten)]
        parameters: Parameters,
        /// Build its images again, with the latest security updates
        #[arg(long)]
        rebuild: bool,
        /// Cancel a running update, and allow a return to the data from before an upgrade or the removal of
        /// members
        #[arg(short, long, alias = "yes")]
        force: bool,
        /// Name of the add-on
        name: String,
    },
    /// Print the URL of an add-on, with its password
    Url {
        /// Name of the add-on
        name: String,
    },
}

/// Flags that set the parameters of an add-on.
#[derive(Debug, Args)]
pub struct Parameters {
    /// Set a parameter. `gantry catalog show TYPE` lists them
    #[arg(short, long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Take backups (requires `gantry backup init`). Short for --set backup=true
    #[arg(long)]
    backup: bool,
    /// Run several members, to survive the loss of a node. Short for --set ha=true
    #[arg(long)]
    ha: bool,
    /// Give each member a btrfs volume of this size, such as 20g. Short for --set size=SIZE
    #[arg(long)]
    size: Option<String>,
}

impl Parameters {
    fn values(self) -> Result<Variables> {
        let mut values = syntax::strict_map("--set", &self.set)?;
        let switches = [("backup", self.backup), ("ha", self.ha)].into_iter().filter(|(_, is_on)| *is_on);
        values.extend(switches.map(|(name, _)| (name.to_owned(), "true".to_owned())));
        values.extend(self.size.map(|size| ("size".to_owned(), size)));
        Ok(values)
    }
}

impl Addon {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Connect { name_and_arguments: mut words } => {
                let name = std::mem::replace(&mut words[0], "connect".to_owned());
                words.extract_if(1..words.len().min(2), |word| word == "--").for_each(drop);
                run_in_primary(&name, words, Vec::new(), context).await
            }
            Self::Create { parameters, team, template, name } => {
                addon::create(&template, &name, &team.unwrap_or_default(), &parameters.values()?, context)
                    .await
            }
            Self::Export { name } => addon::export(&name, context).await.map(|file| table::out(&file)),
            Self::Import { name, url } => {
                let url = match url.as_str() {
                    "-" => std::io::read_to_string(std::io::stdin()).map_err(Error::io("read the URL"))?,
                    _ => url,
                };
                let env = vec![format!("SOURCE_URL={}", url.trim())];
                run_in_primary(&name, vec!["import".to_owned()], env, context).await?;
                table::line(&format!("Imported the database into add-on {name}"));
                Ok(())
            }
            Self::Inspect { format, name } => {
                let view = addon::inspect(&name, context).await?;
                if format.is_some() {
                    return inspect::print(&[serde_json::json!(view)], &[], format.as_deref());
                }
                table::out(&details(&view));
                Ok(())
            }
            Self::Ls { listing } => {
                let all = context.client.call(ListAddons {}).await;
                let all = project::if_in_cluster(all, context).await?.unwrap_or_default();
                list(&all).print(&listing)
            }
            Self::Restore { time, replace: false, parameters, source, target, .. } => {
                restore::copy(&source, &target.unwrap_or_default(), time, &parameters.values()?, context)
                    .await
            }
            Self::Restore { time, force, source, target, .. } => {
                let name = target.as_ref().unwrap_or(&source);
                let state =
                    time.map_or("the latest backup".to_owned(), |time| format!("the state at {time:.0}"));
                let question =
                    format!("This replaces the data of add-on {name} with {state} of {source}. Continue?");
                prompt::require(force, &question)?;
                restore::replace(&source, name, time, context).await
            }
            Self::Rm { volumes, force, name } => remove(&name, volumes, force, context).await,
            Self::RotatePassword { name } => addon::password::rotate(&name, context).await,
            Self::Update { parameters, rebuild, force, name } => {
                addon::update(
                    &name,
                    &Update { values: parameters.values()?, rebuild, confirmed: force },
                    context,
                )
                .await
            }
            Self::Url { name } => {
                context.client.call(RevealAddonUrl { name }).await.map(|url| table::line(&url))
            }
        }
    }
}

/// Runs a command of the template's program `member`.
async fn run_in_primary(
    name: &str,
    arguments: Vec<String>,
    env: Vec<String>,
    context: &Context,
) -> Result<()> {
    let service = addon::inspect(name, context).await?.service;
    let container = containers::preferred(&service, context).await?;
    let words = [service, "member".to_owned()].into_iter().chain(arguments).collect();
    exec::run_in(exec::Arguments::new(words, env), container).await
}

async fn remove(name: &str, has_volumes: bool, force: bool, context: &Context) -> Result<()> {
    match addon::inspect(name, context).await {
        Ok(view) if !view.clients.is_empty() => {
            let clients = clients(&view);
            return Err(Error::invalid(format!(
                "cannot remove add-on {name}, because these services bind it: {clients}"
            )));
        }
        // An add-on that was removed earlier has left its volumes and its URL.
        Err(error)
            if error.is_not_found() && has_volumes && project::services(name, context).await?.is_empty() =>
        {
            let url = gantry_resources::addon::secret_name(name, "url");
            context.client.call(InspectSecret { id: url }).await.map_err(|_| error)?;
        }
        found => drop(found?),
    }
    let kept = "backups and what a restore has set aside";
    prompt::require(
        force || !has_volumes,
        &format!("This deletes the data of add-on {name}, except for {kept}. Continue?"),
    )?;
    let volumes = if has_volumes { VolumePolicy::All } else { VolumePolicy::Keep };
    removal::run(name, removal::Options { volumes, ..Default::default() }, context).await
}

fn clients(addon: &View) -> String {
    let names = addon.clients.iter().map(|it| if it.service.is_empty() { "(hidden)" } else { &it.service });
    Vec::from_iter(names).join(", ")
}

fn backup_status(addon: &View) -> String {
    addon.backup.as_ref().map(|it| it.status.to_string()).unwrap_or_default()
}

fn list(addons: &[View]) -> List {
    let columns = [
        ("NAME", "Name"),
        ("TYPE", "Template"),
        ("VERSION", "Version"),
        ("READY", "Ready"),
        ("BACKUP", "Backup"),
        ("CLIENTS", "Clients"),
        ("PROBLEMS", "Problems"),
    ];
    let mut list = List::new(&columns, "Name");
    for addon in addons {
        let ready = addon.members.iter().filter(|it| it.ready).count();
        list.push([
            ("Name", addon.name.clone()),
            ("Template", addon.template.clone()),
            ("Version", addon.value(gantry_resources::addon::VERSION).to_owned()),
            ("Ready", format!("{ready}/{}", addon.members.len())),
            ("Backup", backup_status(addon)),
            ("Clients", clients(addon)),
            ("Problems", addon.problems.join("; ")),
        ]);
    }
    list
}

fn details(addon: &View) -> String {
    let last = addon.backup.as_ref().and_then(|it| it.backed_up_at);
    let last = last.map(|it| format!(", last {}", units::since(it).to_lowercase()));
    let parameters = addon.parameters.iter().filter(|(name, value)| !value.is_empty() && *name != "login");
    let earlier = format!(" (for times before a restore, see `gantry backup ls {}`)", addon.service);
    let facts = [
        ("Name", addon.name.clone()),
        ("Type", addon.template.clone()),
        ("Service", addon.service.clone()),
        ("Parameters", Vec::from_iter(parameters.map(|(name, value)| format!("{name}={value}"))).join(" ")),
        ("Clients", clients(addon)),
        ("Backup", backup_status(addon) + &last.unwrap_or_default()),
        ("Recoverable", addon.recoverable.map(|it| describe_period(it) + &earlier).unwrap_or_default()),
    ];
    let facts = facts.into_iter().chain(addon.problems.iter().map(|it| ("Problem", it.clone())));
    let facts =
        Vec::from_iter(facts.filter(|(_, it)| !it.is_empty()).map(|(key, it)| vec![format!("{key}:"), it]));
    let mut members = vec![["MEMBER", "NODE", "READY", "ROLE", "MESSAGE"].map(str::to_owned).to_vec()];
    members.extend(addon.members.iter().map(|it| {
        vec![
            it.name.clone(),
            it.node.clone(),
            it.ready.to_string(),
            it.role.clone(),
            it.message.replace('\n', " "),
        ]
    }));
    format!("{}\n{}", table::align(&facts), table::align(&members))
}
