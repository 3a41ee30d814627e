//! Admission of a deployment's networks, secrets and configs.

use super::dry_run::{DryRun, random};
use crate::daemon::Daemon;
use crate::routes::jobs::refused;
use crate::routes::networks::add_default_options;
use crate::routes::secrets::check_certificate;
use gantry_api::error::ObjectKind;
use gantry_auth::resource::Resource;
use gantry_auth::{Principal, admission};
use gantry_http_server::ApiError;
use gantry_model::id::{ConfigId, NetworkId, SecretId};
use gantry_model::network::{Network, NetworkSpec};
use gantry_model::secret::{Config, DataSpec, Secret};
use gantry_model::team::{TEAM_LABEL, team_of};
use gantry_planner::application::objects::{Claim, Claimant, Conflict};
use gantry_planner::{ClusterNetwork, Object, validate};
use gantry_rbac::{Kind, Labels, Verb};
use gantry_resources::application::api::{DeployRequest, DeployResponse, GeneratedSecret, ObjectName};
use std::collections::BTreeMap;

/// The maximum size of a generated secret's template, in bytes.
const MAX_TEMPLATE_LEN: usize = 4096;

/// Admits the objects of one deployment.
pub struct Objects<'a> {
    pub daemon: &'a Daemon,
    pub principal: &'a Principal,
    pub claimant: Claimant<'a>,
    pub is_dry_run: bool,
}

impl Objects<'_> {
    /// Adds the new objects to `copy` and `response`, and returns a claim for every object.
    pub fn admit(
        &self,
        request: &DeployRequest,
        copy: &mut DryRun<'_>,
        response: &mut DeployResponse,
    ) -> Result<Vec<Claim>, ApiError> {
        let mut claims = Vec::new();
        let mut add = |name: ObjectName, claim: Result<Claim, ApiError>| {
            let kind = match name {
                ObjectName::Network(_) => ObjectKind::Network,
                ObjectName::Config(_) => ObjectKind::Config,
                _ => ObjectKind::Secret,
            };
            let applied = claim.and_then(|claim| {
                let (application, now) = (self.claimant.application, self.daemon.cluster.now());
                let change = claim.change(&copy.state, application, &Default::default(), now);
                change.map_err(refused)?.map_or(Ok(()), |change| copy.apply(change)).map(|()| claim)
            });
            let claim = applied.map_err(|error| error.about(kind, name.parts().1.to_owned()))?;
            response.created.extend(matches!(claim, Claim::Create(_)).then_some(name));
            claims.push(claim);
            Ok::<_, ApiError>(())
        };
        for spec in &request.networks {
            let is_explicit = request.explicit_networks.contains(&spec.name);
            add(ObjectName::Network(spec.name.clone()), self.network(spec.clone(), is_explicit))?;
        }
        for spec in &request.secrets {
            add(ObjectName::Secret(spec.name.clone()), self.secret(spec.clone(), false))?;
        }
        for spec in &request.configs {
            add(ObjectName::Config(spec.name.clone()), self.config(spec.clone()))?;
        }
        let mut contents = BTreeMap::new();
        for secret in &request.generated_secrets {
            add(ObjectName::Secret(secret.spec.name.clone()), self.generated(secret, &mut contents))?;
        }
        for claim in &claims {
            let Claim::Create(Object::Network(new)) = claim else { continue };
            response.warnings.extend(validate::network_warnings(self.claimant.state, &new.network.spec));
        }
        let shown = request.generated_secrets.iter().filter(|secret| secret.show && !self.is_dry_run);
        let new = shown.map(|it| &it.spec.name).filter(|name| self.existing_secret(name).is_none());
        response.passwords.extend(new.filter_map(|name| contents.remove_entry(name)));
        Ok(claims)
    }

    /// Returns `labels` with the application's team, even if that is the default one, so that no other grant
    /// of the principal applies.
    fn in_team(&self, mut labels: Labels) -> Labels {
        labels.insert(TEAM_LABEL.to_owned(), self.claimant.team.to_owned());
        labels
    }

    fn network(&self, mut spec: NetworkSpec, is_explicit: bool) -> Result<Claim, ApiError> {
        if let Some(existing) = self.claimant.state.network_named(&spec.name) {
            let claim = self.claimant.network(existing, &spec, is_explicit);
            return self.existing(claim, &Resource::network(&existing.network));
        }
        spec.labels = self.in_team(spec.labels);
        admission::network::create(&self.daemon.authorizer, self.principal, &mut spec)?;
        add_default_options(&mut spec, &self.daemon.settings.network_options);
        self.check_local_networks(&spec)?;
        let network = Network { id: NetworkId::from_random(random()?), created: String::new(), spec };
        Ok(Claim::Create(Object::Network(Box::new(ClusterNetwork { network, ..Default::default() }))))
    }

    /// Rejects a network that has the name or the addresses of one of this node's local networks.
    fn check_local_networks(&self, spec: &NetworkSpec) -> Result<(), ApiError> {
        for local in self.daemon.networks.list().iter().filter(|it| it.spec.scope != "swarm") {
            if local.spec.name == spec.name {
                return Err(ApiError::conflict(
                    "it already exists with local scope. If docker compose created it, run `docker compose \
                     down` first. To use the existing network, add `external: true`",
                ));
            }
            for (own, _) in spec.subnets() {
                if let Some((other, _)) = local.spec.subnets().find(|(other, _)| other.overlaps(own)) {
                    return Err(ApiError::bad_request(format!(
                        "subnet {own} overlaps with {other}, which is a subnet of network {}",
                        local.spec.name
                    )));
                }
            }
        }
        Ok(())
    }

    fn existing_secret(&self, name: &str) -> Option<&Secret> {
        self.claimant.state.secret_named(name).map(AsRef::as_ref)
    }

    fn secret(&self, mut spec: DataSpec, generated: bool) -> Result<Claim, ApiError> {
        if let Some(existing) = self.existing_secret(&spec.name) {
            // Otherwise the answer would confirm a guess of the content.
            let resource = Resource::data(Kind::Secret, "", &existing.spec);
            if !spec.data.is_empty() && !self.principal.may(&resource.operation(Verb::Use)) {
                return self.existing(Err(Conflict::Foreign), &resource);
            }
            return self.existing(self.claimant.secret(existing, &spec, generated), &resource);
        }
        spec.labels = self.in_team(spec.labels);
        admission::data(self.principal, Kind::Secret, &mut spec, None)?;
        if !self.fill_in(&mut spec) {
            check_certificate(&spec)?;
        }
        let secret = Secret { id: SecretId::from_random(random()?), spec, generated, ..Secret::default() };
        Ok(Claim::Create(Object::Secret(Box::new(secret))))
    }

    fn config(&self, mut spec: DataSpec) -> Result<Claim, ApiError> {
        if let Some(existing) = self.claimant.state.config_named(&spec.name) {
            let claim = self.claimant.config(existing, &spec);
            return self.existing(claim, &Resource::data(Kind::Config, "", &existing.spec));
        }
        spec.labels = self.in_team(spec.labels);
        admission::data(self.principal, Kind::Config, &mut spec, None)?;
        self.fill_in(&mut spec);
        let config = Config { id: ConfigId::from_random(random()?), spec, ..Config::default() };
        Ok(Claim::Create(Object::Config(Box::new(config))))
    }

    /// Lets a dry run validate an object whose content was omitted. Returns whether it was.
    fn fill_in(&self, spec: &mut DataSpec) -> bool {
        let is_omitted = self.is_dry_run && spec.data.is_empty();
        if is_omitted {
            spec.data = DataSpec::encoded(b"-");
        }
        is_omitted
    }

    /// Admits a generated secret, and adds its content to `contents`, which templates refer to.
    fn generated(
        &self,
        GeneratedSecret { spec, template, regenerate, format, .. }: &GeneratedSecret,
        contents: &mut BTreeMap<String, String>,
    ) -> Result<Claim, ApiError> {
        let (mut spec, existing) = (spec.clone(), self.existing_secret(&spec.name));
        if !template.is_empty() {
            let mut text = template.clone();
            for (name, content) in &*contents {
                if text.len() > MAX_TEMPLATE_LEN || content.len() > MAX_TEMPLATE_LEN {
                    return Err(ApiError::bad_request(format!(
                        "its content exceeds {MAX_TEMPLATE_LEN} bytes"
                    )));
                }
                text = text.replace(&format!("{{{name}}}"), content);
            }
            spec.data = DataSpec::encoded(text.as_bytes());
        } else if spec.data.is_empty() && (existing.is_none() || *regenerate) {
            spec.data = DataSpec::encoded(super::passwords::generate(format, contents)?.as_bytes());
        }
        let content = existing
            .filter(|_| spec.data.is_empty())
            .map_or(&spec, |it| &it.spec)
            .content()
            .unwrap_or_default();
        contents.insert(spec.name.clone(), String::from_utf8_lossy(&content).into_owned());
        let claim = self.secret(spec, true)?;
        // A template would copy the content into a new secret.
        if let Some(existing) = existing {
            self.principal.require(&Resource::data(Kind::Secret, "", &existing.spec).operation(Verb::Use))?;
        }
        Ok(claim)
    }

    /// Converts the decision about an existing object. An adopted object is later removed with the
    /// application, so adopting it needs that permission.
    fn existing(&self, claim: Result<Claim, Conflict>, resource: &Resource) -> Result<Claim, ApiError> {
        if team_of(&resource.labels) != self.claimant.team {
            return Err(ApiError::conflict(format!(
                "it already exists, and belongs to {}. Choose another name. If that team shares it, declare it with \
                 `external: true`",
                self.principal.describe_team(&resource.labels)
            )));
        }
        match claim.map_err(|conflict| ApiError::conflict(conflict.to_string()))? {
            Claim::Adopt(object) if !self.principal.may(&resource.operation(Verb::Delete)) => {
                Ok(Claim::Use(object))
            }
            claim @ Claim::Update(..) => {
                self.principal.require(&resource.operation(Verb::Update))?;
                self.check_shares(resource).map(|()| claim)
            }
            claim => Ok(claim),
        }
    }

    /// Refuses new content for a secret while a team whose share has ended would receive it.
    fn check_shares(&self, secret: &Resource) -> Result<(), ApiError> {
        let operation = secret.operation(Verb::Use);
        let former = self.claimant.state.services().iter().find(|service| {
            let (team, container) =
                (team_of(&service.spec.labels), &service.spec.task_template.container_spec);
            container.iter().flat_map(|it| &it.secrets).any(|it| it.secret_name == secret.name)
                && team != self.claimant.team
                && !self.principal.policy.team_may(team, &operation)
        });
        let Some(service) = former else { return Ok(()) };
        let team = self.principal.describe_team(&service.spec.labels);
        Err(ApiError::conflict(format!(
            "a service of {team} would receive its new content, although it is no longer shared with that team. That \
             service must be removed first"
        )))
    }
}
