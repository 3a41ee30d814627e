//! The rehearsal of a deployment: the managers and nodes judge all its writes before the first one is made.

use super::change::{is_other_mode, is_same};
use super::deployment::Deployment;
use super::ports::Moves;
use super::resources;
use super::rollout::RolloutOptions;
use crate::client::Call;
use crate::command::service::update::read_spec;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_compose::application::Application;
use gantry_model::secret::DataSpec;
use serde_json::{Value, json};

/// So many bytes of secrets and configs are sent along. The daemon takes twice as much in one request.
const MAX_DATA_SIZE: usize = 4 << 20;

/// Tries the deployment of an application that has the services `known`, of which those in `removed` go first. Fails with the
/// first refusal, or gives the ports that have to move. If no service changes, nobody is asked.
pub async fn dry_run_deploy(
    application: &Application,
    deployment: &Deployment,
    known: &[Value],
    removed: &[String],
    course: &RolloutOptions,
    context: &Context,
) -> Result<Moves> {
    let moves = Moves::new(known, &application.services, removed)?;
    let mut removed = removed.to_vec();
    resources::check_networks(application, course, context).await?;
    let mut services = Vec::new();
    for spec in deployment.order().into_iter().filter_map(|key| application.services.get(key)) {
        let old = known.iter().find(|service| service.text("Spec.Name") == spec.name);
        match old.map(read_spec).transpose()? {
            Some(old) if is_same(&old, spec) => continue,
            Some(old) if is_other_mode(&old, spec) => removed.push(old.name),
            _ => {}
        }
        services.push(spec);
    }
    if services.is_empty() {
        return Ok(moves);
    }
    // One that is made anew is removed before all writes here.
    services.splice(..0, moves.writes().filter(|spec| !removed.contains(&spec.name)));
    let size: usize = application.secrets.iter().chain(&application.configs).map(|one| one.data.len()).sum();
    // The size of each one was checked with the files.
    let light = |all: &[DataSpec]| -> Vec<DataSpec> {
        let data =
            |one: &DataSpec| if size > MAX_DATA_SIZE { DataSpec::encoded(b"-") } else { one.data.clone() };
        all.iter().map(|one| DataSpec { data: data(one), ..one.clone() }).collect()
    };
    let writes = json!({
        "Networks": application.networks,
        "Secrets": light(&application.secrets),
        "Configs": light(&application.configs),
        "Remove": removed,
        "Services": services,
    });
    match context.client.send_unversioned(Call::post("/gantry/services/check").json(&writes)).await {
        Ok(_) => Ok(moves),
        Err(error) => locate(error, application, course).map_or(Ok(moves), Err),
    }
}

/// The refusal with the line of the file. There is none if the daemon knows no rehearsals, as dockerd does not.
fn locate(error: Error, application: &Application, course: &RolloutOptions) -> Option<Error> {
    let Error::Daemon { status, kind, message } = &error else { return Some(error) };
    let about = |noun: &str, name: &str| {
        let rest = message.strip_prefix(&format!("{noun} {name}: "))?;
        Some(Error::Daemon { status: *status, kind: *kind, message: rest.to_owned() })
    };
    let mut services = application.services.iter();
    let service = services.find_map(|(key, spec)| Some(course.locate(key, about("service", &spec.name)?)));
    let mut networks = course.networks.values();
    let network = || networks.find_map(|name| Some(course.locate_network(name, about("network", name)?)));
    let located = service.or_else(network);
    located.or((!error.is_unknown_endpoint()).then_some(error))
}
