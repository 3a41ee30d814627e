//! `gantry plugin install` and `upgrade`

use super::transfer;
use crate::command::prompt::confirmed;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use clap::Args;
use gantry_api::plugin::Privilege;
use gantry_endpoints::docker::{
    EnablePlugin, InspectPlugin, PluginPrivileges, PullPlugin, RemovePlugin, SetPlugin, UpgradePlugin,
};
use gantry_model::reference::Reference;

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
    let body = grant(&arguments.plugin, arguments.grant_all_permissions, context).await?;
    transfer(
        PullPlugin { remote: arguments.plugin.clone(), name: name.clone(), body },
        &arguments.plugin,
        context,
    )
    .await?;
    let set_up = async {
        context.client.call(SetPlugin { name: name.clone(), body: arguments.settings }).await?;
        if arguments.disable {
            Ok(())
        } else {
            context.client.call(EnablePlugin { name: name.clone(), timeout: Some(0) }).await
        }
    };
    if let Err(error) = set_up.await {
        // Report the original error rather than a cleanup failure.
        let _ = context.client.call(RemovePlugin { name, force: false }).await;
        return Err(error);
    }
    table::line(&format!("Installed plugin {}", arguments.plugin));
    Ok(())
}

/// Upgrades a plugin.
pub async fn upgrade(arguments: Upgrade, context: &Context) -> Result<()> {
    let plugin = context.client.call(InspectPlugin { name: arguments.plugin }).await?;
    let name = &plugin.name;
    let origin = parse(Some(&plugin.plugin_reference).filter(|it| !it.is_empty()).unwrap_or(name))?;
    let remote = arguments.remote.as_deref().map_or(Ok(origin.clone()), parse)?.with_default_tag();
    table::line(&format!("Upgrading plugin {name} from {} to {}", origin.familiar(), remote.familiar()));
    if remote.name() != origin.name()
        && !arguments.skip_remote_check
        && !confirmed("Plugin images do not match, are you sure?")?
    {
        return Err(Error::invalid("the upgrade was canceled"));
    }
    let remote = remote.familiar();
    let body = grant(&remote, arguments.grant_all_permissions, context).await?;
    transfer(UpgradePlugin { name: name.clone(), remote: remote.clone(), body }, &remote, context).await?;
    table::line(&format!("Upgraded plugin {name} to {remote}"));
    Ok(())
}

/// Returns the privileges that a plugin asks for, once the user has granted them.
async fn grant(remote: &str, grant_all: bool, context: &Context) -> Result<Vec<Privilege>> {
    let (request, auth) = (PluginPrivileges { remote: remote.into() }, context.config()?.header_for(remote)?);
    let privileges = context.client.call_with_auth(request, auth).await?.unwrap_or_default();
    if !grant_all && !privileges.is_empty() {
        table::line(&format!("Plugin {remote:?} is requesting the following privileges:"));
        for privilege in &privileges {
            // Escape control characters so that a plugin cannot hide a privilege from the prompt.
            let values = Vec::from_iter(privilege.value.iter().map(|value| value.escape_debug().to_string()));
            table::line(&format!(" - {}: [{}]", privilege.name, values.join(" ")));
        }
        if !confirmed("Do you grant the above permissions?")? {
            return Err(Error::invalid(format!(
                "the permissions requested by plugin {remote} were not granted"
            )));
        }
    }
    Ok(privileges)
}
