//! `gantry channel …`: manages the channels that receive notifications.

use super::resource;
use crate::client::Stored;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::{Args, Subcommand};
use gantry_deploy::project::ensure_cluster;
use gantry_endpoints::monitoring::TestChannel;
use gantry_endpoints::resources::InspectResource;
use gantry_model::history::Severity;
use gantry_model::team::{TEAM_LABEL, team_labels};
use gantry_resources::channel::{Channel, ChannelType, Deployments};
use gantry_resources::{RawResource, Resource, from_value};
use jiff::Timestamp;
use serde::de::DeserializeOwned;

/// Subcommands of `gantry channel`.
#[derive(Debug, Subcommand)]
pub enum Channels {
    /// Create a channel
    Create {
        /// The service that receives the messages
        #[arg(long = "type", value_name = "TYPE")]
        #[arg(value_parser = ["slack", "discord", "telegram", "ntfy", "email", "webhook", "heartbeat"])]
        r#type: String,
        /// The team that owns the channel [default: the cluster if you may change its settings, else your
        /// team]
        #[arg(long, value_name = "TEAM")]
        owner: Option<String>,
        /// The settings.
        #[command(flatten)]
        settings: Box<Settings>,
        /// Name of the channel
        name: String,
    },
    /// Show the settings and the status of one or more channels
    Inspect(super::inspect::Inspect),
    /// List the channels, with the result of their last delivery
    #[command(visible_alias = "list")]
    Ls(ListOptions),
    /// Remove one or more channels. Their secrets remain
    #[command(visible_alias = "remove")]
    Rm {
        /// Names of the channels
        #[arg(required = true, value_name = "CHANNEL")]
        names: Vec<String>,
    },
    /// Send a test message, and fail if it is not delivered
    Test {
        /// Name of the channel
        name: String,
    },
    /// Change settings of a channel. An empty value removes a text or a list
    Update {
        /// The settings to change.
        #[command(flatten)]
        settings: Box<Settings>,
        /// Name of the channel
        name: String,
    },
}

/// The options of `gantry channel create` and `gantry channel update`.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// Send only the events of these applications
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    application: Option<Vec<String>>,
    /// The deployments to report [default for a new channel: none]
    #[arg(long, value_parser = ["none", "failed", "all"])]
    deployments: Option<String>,
    /// The sender of emails
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Secret with the token or the password. Without --url, it holds the URL
    #[arg(long)]
    secret: Option<String>,
    /// The lowest severity of the alerts to send [default for a new channel: warning]
    #[arg(long, value_parser = ["warning", "critical"])]
    severity: Option<String>,
    /// Send only the events of these teams
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    team: Option<Vec<String>>,
    /// The recipients of emails, or the ID of a Telegram chat
    #[arg(long, value_name = "RECIPIENT,...", value_delimiter = ',', allow_negative_numbers = true)]
    to: Option<Vec<String>>,
    /// The address of the service, without credentials
    #[arg(long)]
    url: Option<String>,
    /// The user whose password is in the secret
    #[arg(long)]
    username: Option<String>,
}

impl Settings {
    /// Overwrites the settings that are given.
    fn apply(self, old: Channel) -> Result<Channel> {
        let list = |given: Option<Vec<String>>, old: Vec<String>| {
            given.map_or(old, |names| names.into_iter().filter(|it| !it.is_empty()).collect())
        };
        Ok(Channel {
            r#type: old.r#type,
            url: self.url.unwrap_or(old.url),
            secret: self.secret.unwrap_or(old.secret),
            username: self.username.unwrap_or(old.username),
            from: self.from.unwrap_or(old.from),
            to: list(self.to, old.to),
            severity: self.severity.map_or(Ok(old.severity), variant)?,
            teams: list(self.team, old.teams),
            applications: list(self.application, old.applications),
            deployments: self.deployments.map_or(Ok(old.deployments), variant)?,
        })
    }
}

/// Parses a word that clap has checked.
fn variant<T: DeserializeOwned>(word: String) -> Result<T> {
    from_value(&word.into()).map_err(|error| Error::invalid(error.reason))
}

impl Channels {
    /// Runs the command.
    pub async fn run(self, context: &Context) -> Result<()> {
        let kind = Channel::KIND.to_owned();
        match self {
            Self::Create { r#type, owner, settings, name } => {
                let spec = settings.apply(Channel { r#type: variant(r#type)?, ..Channel::default() })?;
                ensure_cluster(context).await?;
                if resource::get::<Channel>(&name, context).await?.is_some() {
                    return Err(Error::invalid(format!(
                        "channel {name} already exists. To change it, run `gantry channel update`"
                    )));
                }
                let mut body = RawResource::new(&kind, &name, &spec);
                body.metadata.labels = owner.as_deref().map(team_labels).unwrap_or_default();
                context.client.call(resource::put_request(body, false)).await?;
                table::line(&name);
                eprintln!("To check that it works, run `gantry channel test {name}`.");
                Ok(())
            }
            Self::Inspect(it) => it.run(|name| InspectResource { kind: kind.clone(), name }, context).await,
            Self::Ls(listing) => rows(context.resources(&[]).await?).print(&listing),
            Self::Rm { names } => resource::Resource::Rm { kind, names }.run(context).await,
            Self::Test { name } => {
                match context.client.call(TestChannel { name: name.clone() }).await?.error.as_str() {
                    "" => {
                        table::line(&format!("Channel {name} has delivered the test message"));
                        Ok(())
                    }
                    error => Err(Error::Stream(format!("the test of channel {name} has failed: {error}"))),
                }
            }
            Self::Update { settings, name } => {
                resource::update(&name, |old| settings.clone().apply(old), context).await?;
                table::line(&name);
                Ok(())
            }
        }
    }
}

fn rows(channels: Vec<Stored<Channel>>) -> List {
    let columns = [
        ("NAME", "Name"),
        ("TYPE", "Type"),
        ("RECEIVES", "Receives"),
        ("LAST DELIVERY", "LastDelivery"),
        ("RESULT", "Result"),
    ];
    let mut list = List::new(&columns, "Name");
    for Stored { metadata, spec: channel, status } in channels {
        let last = status.last_delivery;
        let result = last.as_ref().map(|it| if it.error.is_empty() { "delivered" } else { &it.error });
        list.push([
            ("Type", serde_json::json!(channel.r#type).as_str().unwrap_or_default().to_owned()),
            ("Receives", selection(&channel, metadata.labels.get(TEAM_LABEL))),
            ("Result", result.unwrap_or_default().to_owned()),
            ("LastDelivery", last.map(|it| units::ago(Timestamp::now(), Some(it.time))).unwrap_or_default()),
            ("Name", metadata.name),
        ]);
    }
    list
}

/// Describes what a channel receives, such as `critical alerts and failed deployments of shop`.
fn selection(channel: &Channel, owner: Option<&String>) -> String {
    if channel.r#type == ChannelType::Heartbeat {
        return "a request every minute".to_owned();
    }
    let mut text =
        if channel.severity == Some(Severity::Critical) { "critical alerts" } else { "alerts" }.to_owned();
    text += match channel.deployments {
        Deployments::None => "",
        Deployments::Failed => " and failed deployments",
        Deployments::All => " and deployments",
    };
    let teams = owner.cloned().unwrap_or_else(|| channel.teams.join(", "));
    for (words, names) in [("of", channel.applications.join(", ")), ("in team", teams)] {
        text.extend((!names.is_empty()).then(|| format!(" {words} {names}")));
    }
    text
}
