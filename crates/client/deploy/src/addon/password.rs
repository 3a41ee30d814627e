//! Rotates the password of an add-on.
//!
//! The database accepts two logins. The unused one gets a new password, the clients move to it, and then the
//! old one gets a password that nobody is given. Every client has a valid login after each step, so a
//! rotation that was interrupted can simply be run again.

use super::template::LOGIN;
use super::{Deployment, await_plan, check_unchanged, deploy, inspect, project, start_plan, with_values};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::report;
use gantry_compose::Variables;
use gantry_endpoints::addons::InspectAddon;

use gantry_model::operation_status::{OperationState, OperationType};

use gantry_resources::addon::{Addon, secret_name};
use std::time::Duration;

const PLAN: &str = "set-logins";
/// How long the old containers of the clients may take to stop after their updates.
const STOP_TIMEOUT: Duration = Duration::from_mins(5);

/// Gives an add-on a new password, and updates the services that bind it.
pub async fn rotate(name: &str, context: &Context) -> Result<()> {
    let mut addon = with_values(&inspect(name, context).await?, &Variables::new())?;
    let refuse = |reason: String| {
        Err(Error::invalid(format!("cannot rotate the password of add-on {name}: {reason}")))
    };
    if !project(&addon, &Variables::new())?.secrets.contains_key("login1") {
        return refuse("it has none".to_owned());
    } else if let Some(member) = addon.members.iter().find(|it| !it.ready) {
        return refuse(format!("member {} is not ready: {}", member.name, member.message));
    } else if addon.clients.iter().any(|it| it.service.is_empty()) {
        return refuse("you may not update all services that bind it. Ask an administrator".to_owned());
    }
    let (old, new) = if addon.value(LOGIN) == "2" { ("2", "1") } else { ("1", "2") };
    let steps = async {
        // After a rollback, the URL may have the other login. After an interrupted rotation, some clients
        // have.
        deploy(&addon, Deployment::default(), &context.quiet(true)).await?;
        update_clients(name, context).await?;
        replace_password(&addon, new, context).await?;
        check_unchanged(&addon, context).await?;
        addon.parameters.insert(LOGIN.to_owned(), new.to_owned());
        deploy(&addon, Deployment::default(), &context.quiet(true)).await?;
        update_clients(name, context).await?;
        replace_password(&addon, old, context).await
    };
    steps.await.inspect_err(|_| {
        context.notice("The previous password is still valid. Fix the cause, and run this command again.");
    })?;
    context.output(format!("Add-on {name} has a new password, and the previous one is no longer valid"));
    Ok(())
}

async fn replace_password(addon: &Addon, login: &str, context: &Context) -> Result<()> {
    check_unchanged(addon, context).await?;
    let regenerate = vec![secret_name(&addon.name, &format!("{LOGIN}{login}"))];
    deploy(addon, Deployment { regenerate, ..Deployment::default() }, &context.quiet(true)).await?;
    start_plan(&addon.service, PLAN, context).await?;
    let ended = await_plan(&addon.service, PLAN, context).await?;
    match ended.state {
        OperationState::Succeeded => Ok(()),
        _ => Err(Error::Stream(format!("failed to set the password: {}", ended.message))),
    }
}

/// Replaces the containers of the clients that have an earlier URL, with their own update strategies.
async fn update_clients(name: &str, context: &Context) -> Result<()> {
    let outdated = |addon: Addon| {
        Vec::from_iter(addon.clients.into_iter().filter(|it| it.is_outdated).map(|it| it.service))
    };
    for client in outdated(inspect(name, context).await?) {
        let (service, mut update) = context.client.service_update(&client).await?;
        // An update would run a job again.
        if service.spec.mode.is_job() {
            continue;
        }
        update.request.body.task_template.force_update += 1;
        context.client.update(update, None).await?;
        let is_last = |state| state != OperationState::Running;
        let ended = report::follow(OperationType::ServiceUpdate, &client, is_last, context).await?;
        if ended.state != OperationState::Succeeded {
            return Err(Error::Stream(format!(
                "the update of service {client} is {}: {}",
                ended.state, ended.message
            )));
        }
    }
    let (mut watch, mut left) = (context.client.watch(InspectAddon { name: name.to_owned() }), Vec::new());
    let stopped = watch.find(|addon| {
        left = outdated(addon);
        left.is_empty().then_some(())
    });
    let stopped = tokio::time::timeout(STOP_TIMEOUT, stopped).await;
    stopped.map_err(|_| {
        Error::Stream(format!("containers of {} still have the previous password", left.join(", ")))
    })?
}
