//! Add-ons and their clients (docs/guides/addons.md). A client is a service that mounts a generated secret of
//! another application.

use crate::index::holds_resources;
use crate::state::State;
use crate::{backup, member};
use gantry_model::id::ServiceId;
use gantry_model::service::{LABEL_STACK, Service};
use gantry_model::team::team_of;
use gantry_resources::addon::{
    Addon, AddonClient, LABEL_PARAMETERS, LABEL_TEMPLATE, PREVIOUS_VERSION, VERSION, secret_name,
};
use gantry_resources::application::is_part_of;
use std::collections::{BTreeMap, BTreeSet};

/// The clients of each application that has any, by its name.
pub type Clients<'s> = BTreeMap<&'s str, Vec<&'s Service>>;

/// Returns the name of the add-on whose main service this is.
pub fn name_of(service: &Service) -> Option<&String> {
    let labels = &service.spec.labels;
    let (name, template) = labels.get(LABEL_STACK).zip(labels.get(LABEL_TEMPLATE))?;
    (service.spec.name.strip_suffix(template.as_str())?.strip_suffix('_')? == name).then_some(name)
}

/// Returns the main service of an add-on.
pub fn find<'s>(state: &'s State, name: &str) -> Option<&'s Service> {
    state.services_of_stack(name).map(AsRef::as_ref).find(|service| name_of(service).is_some())
}

/// Returns the applications that a service is a client of.
fn bound<'s>(state: &'s State, service: &Service) -> BTreeSet<&'s str> {
    let references = service.spec.task_template.container_spec.iter().flat_map(|it| &it.secrets);
    let secrets = references.filter_map(|it| state.secret(&it.secret_id)).filter(|it| it.generated);
    let owners = secrets.filter_map(|secret| secret.application.as_deref());
    owners.filter(|owner| !is_part_of(&service.spec.labels, owner)).collect()
}

/// Finds the clients of all applications.
pub fn clients(state: &State) -> Clients<'_> {
    let mut clients = Clients::new();
    for service in state.persistent_services() {
        bound(state, service).into_iter().for_each(|name| clients.entry(name).or_default().push(service));
    }
    clients
}

/// Returns the services with an archive in the applications that `application` is a client of, each with its
/// major version.
pub(crate) fn archived(state: &State, application: &str) -> BTreeMap<ServiceId, String> {
    let names = state.services_of_stack(application).flat_map(|service| bound(state, service));
    let services = names.flat_map(|name| state.services_of_stack(name));
    let archived = services.filter(|service| backup::has_archive(state, service));
    archived.map(|it| (it.id.clone(), parameters(it).remove(VERSION).unwrap_or_default())).collect()
}

fn parameters(service: &Service) -> BTreeMap<String, String> {
    service.spec.labels.get(LABEL_PARAMETERS).and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
}

/// Returns the API representation of the add-on whose main service this is. It names only the clients that
/// `is_visible` accepts.
pub fn view(
    state: &State,
    service: &Service,
    clients: &Clients<'_>,
    is_visible: impl Fn(&Service) -> bool,
) -> Option<Addon> {
    let (name, labels) = (name_of(service)?, &service.spec.labels);
    let changed_at = state.secret_named(&secret_name(name, "url")).and_then(|it| it.updated_at);
    let client = |client: &&Service| AddonClient {
        service: if is_visible(client) { client.spec.name.clone() } else { String::new() },
        is_outdated: state
            .tasks_of_service(&client.id)
            .any(|it| holds_resources(it) && it.created_at < changed_at),
    };
    let mut clients = Vec::from_iter(clients.get(name.as_str()).into_iter().flatten().map(client));
    clients.sort_by(|a, b| a.service.cmp(&b.service));
    let reports = member::reports(state, service);
    let problems = reports.iter().flat_map(|(slot, report)| {
        report.problems.values().map(|text| format!("{}: {text}", member::name(service, *slot)))
    });
    let parameters = parameters(service);
    let unfinished = parameters.get(PREVIOUS_VERSION).map(|version| {
        format!("the change from version {version} is not finished. If no command runs, run `gantry addon update {name}`")
    });
    Some(Addon {
        name: name.clone(),
        template: labels.get(LABEL_TEMPLATE)?.clone(),
        team: team_of(labels).to_owned(),
        parameters,
        service: service.spec.name.clone(),
        image: service.spec.task_template.container_spec.as_ref()?.image.clone(),
        members: member::views(state, service),
        problems: problems.chain(unfinished).collect(),
        clients,
        backup: backup::coverage(state, service),
        recoverable: reports.values().find_map(|report| report.recoverable),
    })
}
