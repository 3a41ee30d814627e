//! `gantry plugin install` and `upgrade`

use super::{enable, path, set, signed_in, transfer};
use crate::client::{Call, Query};
use crate::command::prompt::confirmed;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use clap::Args;
use gantry_model::reference::Reference;
use serde_json::Value;

/// Arguments of `install`.
#[derive(Debug, Args)]
pub struct Install {
    /// Local name for the plugin
    #[arg(long)]
    alias: Option<String>,
    /// Do not enable the plugin
    #[arg(long)]
    disable: bool,
    /// Grant all permissions that the plugin asks for
    #[arg(long)]
    grant_all_permissions: bool,
    /// Plugin
    plugin: String,
    /// Settings
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
pub struct Upgrade {
    /// Grant all permissions that the plugin asks for
    #[arg(long)]
    grant_all_permissions: bool,
    /// Do not ask if the remote plugin has another name than before
    #[arg(long)]
    skip_remote_check: bool,
    /// Plugin
    plugin: String,
    /// Where the new version is [default: where the plugin came from]
    remote: Option<String>,
}

fn parse(name: &str) -> Result<Reference> {
    Reference::parse(name).map_err(|error| Error::invalid(error.to_string()))
}

/// Installs a plug-in. If it can't be set up or enabled, it is removed again.
pub async fn install(arguments: Install, context: &Context) -> Result<()> {
    let remote = parse(&arguments.plugin)?;
    let own = || format!("{}:{}", remote.familiar_name(), remote.tag().unwrap_or("latest"));
    let name = arguments.alias.unwrap_or_else(own);
    let query = Query::new().set("name", &name);
    download("/plugins/pull", query, &arguments.plugin, arguments.grant_all_permissions, context).await?;
    let set_up = async {
        set(&name, &arguments.settings, context).await?;
        if arguments.disable { Ok(()) } else { enable(&name, 0, context).await }
    };
    if let Err(error) = set_up.await {
        // The first error says what is wrong.
        let _ = context.client.execute(Call::delete(path(&name, ""))).await;
        return Err(error);
    }
    table::line(&format!("Installed plugin {}", arguments.plugin));
    Ok(())
}

/// Upgrades a plug-in.
pub async fn upgrade(arguments: Upgrade, context: &Context) -> Result<()> {
    let plugin: Value = context.client.get(path(&arguments.plugin, "/json")).await?;
    let name = plugin.text("Name");
    let origin = parse(Some(plugin.text("PluginReference")).filter(|it| !it.is_empty()).unwrap_or(name))?;
    let remote = arguments.remote.as_deref().map_or(Ok(origin.clone()), parse)?.with_default_tag();
    table::line(&format!("Upgrading plugin {name} from {} to {}", origin.familiar(), remote.familiar()));
    if remote.name() != origin.name()
        && !arguments.skip_remote_check
        && !confirmed("Plugin images do not match, are you sure?")?
    {
        return Err(Error::invalid("the upgrade was cancelled"));
    }
    let remote = remote.familiar();
    download(&path(name, "/upgrade"), Query::new(), &remote, arguments.grant_all_permissions, context)
        .await?;
    table::line(&format!("Upgraded plugin {name} to {remote}"));
    Ok(())
}

/// Lets the user grant what a plug-in asks for, and lets the daemon fetch it.
async fn download(path: &str, query: Query, remote: &str, grant_all: bool, context: &Context) -> Result<()> {
    let ask = Call::get("/plugins/privileges").query(Query::new().set("remote", remote));
    let privileges: Vec<Value> = context.client.json(signed_in(ask, remote, context)?).await?;
    if !grant_all && !privileges.is_empty() {
        table::line(&format!("Plugin {remote:?} is requesting the following privileges:"));
        for privilege in &privileges {
            // A plug-in must not hide a line with control characters.
            let values = privilege.list("Value").iter().filter_map(Value::as_str);
            let values: Vec<String> = values.map(|value| value.escape_debug().to_string()).collect();
            table::line(&format!(" - {}: [{}]", privilege.text("Name"), values.join(" ")));
        }
        if !confirmed("Do you grant the above permissions?")? {
            return Err(Error::invalid(format!("the permissions of plugin {remote} were not granted")));
        }
    }
    let call = Call::post(path).query(query.set("remote", remote)).json(&privileges);
    transfer(signed_in(call, remote, context)?, context).await
}
