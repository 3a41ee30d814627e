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
    /// Do not enable the plugin on install
    #[arg(long)]
    disable: bool,
    /// Grant all permissions necessary to run the plugin
    #[arg(long)]
    grant_all_permissions: bool,
    /// Plugin to install
    plugin: String,
    /// Initial plugin settings
    #[arg(value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
pub struct Upgrade {
    /// Grant all permissions necessary to run the plugin
    #[arg(long)]
    grant_all_permissions: bool,
    /// Do not check if specified remote plugin matches existing plugin image
    #[arg(long)]
    skip_remote_check: bool,
    /// Plugin to upgrade
    plugin: String,
    /// Reference of the new version [default: the reference the plugin was installed from]
    remote: Option<String>,
}

fn parse(name: &str) -> Result<Reference> {
    Reference::parse(name).map_err(|error| Error::invalid(error.to_string()))
}

/// Installs a plugin. If the plugin cannot be configured or enabled, the installation is rolled back.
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
        // Report the original error rather than a cleanup failure.
        let _ = context.client.execute(Call::delete(path(&name, ""))).await;
        return Err(error);
    }
    table::line(&format!("Installed plugin {}", arguments.plugin));
    Ok(())
}

/// Upgrades a plugin.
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
        return Err(Error::invalid("the upgrade was canceled"));
    }
    let remote = remote.familiar();
    download(&path(name, "/upgrade"), Query::new(), &remote, arguments.grant_all_permissions, context)
        .await?;
    table::line(&format!("Upgraded plugin {name} to {remote}"));
    Ok(())
}

/// Prompts the user to grant the plugin's privileges, then asks the daemon to pull the plugin.
async fn download(path: &str, query: Query, remote: &str, grant_all: bool, context: &Context) -> Result<()> {
    let ask = Call::get("/plugins/privileges").query(Query::new().set("remote", remote));
    let privileges: Vec<Value> = context.client.json(signed_in(ask, remote, context)?).await?;
    if !grant_all && !privileges.is_empty() {
        table::line(&format!("Plugin {remote:?} is requesting the following privileges:"));
        for privilege in &privileges {
            // Escape control characters so that a plugin cannot hide a privilege from the prompt.
            let values = privilege.list("Value").iter().filter_map(Value::as_str);
            let values: Vec<String> = values.map(|value| value.escape_debug().to_string()).collect();
            table::line(&format!(" - {}: [{}]", privilege.text("Name"), values.join(" ")));
        }
        if !confirmed("Do you grant the above permissions?")? {
            return Err(Error::invalid(format!(
                "the permissions requested by plugin {remote} were not granted"
            )));
        }
    }
    let call = Call::post(path).query(query.set("remote", remote)).json(&privileges);
    transfer(signed_in(call, remote, context)?, context).await
}
