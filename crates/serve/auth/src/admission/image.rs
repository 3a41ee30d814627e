//! Image admission. All teams on a node share one image namespace, so a team must not be able to take over
//! another team's tag.

use super::{Admission, LocalNode};
use crate::Authorizer;
use crate::Principal;
use gantry_http_server::ApiError;
use gantry_images::{Image, PullOptions};
use gantry_model::digest::ImageId;
use gantry_model::reference::Reference;
use gantry_rbac::{Kind, Labels, Operation, Verb};
use std::sync::Arc;

/// The length of the short image IDs that clients display.
const SHORT_ID_LEN: usize = 12;

/// Returns the labels of a local image, or `None` if it does not exist.
pub fn labels(authorizer: &Authorizer, principal: &Principal, name: &str) -> Option<Labels> {
    authorizer.node.images.get(name).ok().map(|image| principal.image_labels(&image))
}

/// Returns whether the principal has `verb` on an image under its ID or any of its names.
pub fn may(principal: &Principal, verb: Verb, id: &str, names: &[String], labels: &Labels) -> bool {
    names
        .iter()
        .map(String::as_str)
        .chain([id])
        .any(|name| principal.may(&Operation::new(verb, Kind::Image, name, labels)))
}

/// Returns the options for a pull by the principal. What a restricted principal pulls is private.
pub fn pull_options(authorizer: &Authorizer, principal: &Principal) -> PullOptions {
    let (registries, user) = (Arc::clone(&authorizer.node.registries), super::build::tenant(principal).id());
    PullOptions { registries, is_private: user.is_some(), user, ..PullOptions::default() }
}

/// Returns whether an image is another tenant's private image, which does not exist for the principal.
pub fn is_hidden(authorizer: &Authorizer, principal: &Principal, id: &ImageId) -> bool {
    !principal.is_unlimited() && authorizer.node.images.is_private(id, &pull_options(authorizer, principal))
}

/// Returns whether the principal may remove an image and all of its tags.
pub fn may_remove(principal: &Principal, image: &Image, labels: &Labels) -> bool {
    let may = |name: &String| principal.may(&Operation::new(Verb::Delete, Kind::Image, name, labels));
    if image.repo_tags.is_empty() { may(&image.id.to_string()) } else { image.repo_tags.iter().all(may) }
}

/// Checks that the principal may perform `verb` on an image. If the image does not exist, the check treats it
/// as having no labels.
///
/// Returns an unambiguous reference to the checked image. A later lookup with the original reference could
/// match the ID prefix of a different image.
///
/// # Errors
///
/// Returns 403 if the principal lacks the permission. Returns 404 if the image [is hidden](is_hidden), which
/// makes clients pull it with their own credentials.
pub fn require(
    authorizer: &Authorizer,
    principal: &Principal,
    verb: Verb,
    reference: &str,
) -> Result<String, ApiError> {
    let name = require_grant(authorizer, principal, verb, reference)?;
    match authorizer.node.images.resolve(&name) {
        Ok(id) if is_hidden(authorizer, principal, &id) => {
            Err(gantry_images::Error::NoSuchImage(reference.to_owned()).into())
        }
        _ => Ok(name),
    }
}

/// Returns the name by which grants select an image.
pub fn familiar(reference: &str) -> String {
    Reference::parse(reference)
        .map_or_else(|_| reference.to_owned(), |name| name.with_default_tag().familiar())
}

/// Admits an image for a container, and returns its reference as [`require`] does.
pub(super) fn run(authorizer: &Authorizer, host: Admission<'_>, reference: &str) -> Result<String, ApiError> {
    let name = require(authorizer, host.principal, Verb::Use, reference)?;
    check_team(host, &name).map(|()| name)
}

/// Checks that the team may use an image, if this node has it.
pub(super) fn check_team(host: Admission<'_>, reference: &str) -> Result<(), ApiError> {
    let (name, labels) = (
        familiar(reference),
        host.node.image(reference).map(|it| host.principal.image_labels(&it)).unwrap_or_default(),
    );
    host.defer(host.check_team(&Operation::new(Verb::Use, Kind::Image, &name, &labels)))
}

/// Like [`require`], but for a service, whose nodes decide on private images by the service's credentials.
pub(super) fn require_grant(
    node: &dyn LocalNode,
    principal: &Principal,
    verb: Verb,
    reference: &str,
) -> Result<String, ApiError> {
    if principal.is_unlimited() {
        return Ok(reference.to_owned());
    }
    let name = familiar(reference);
    let Some(image) = node.image(reference) else {
        // The handler reports the missing image.
        principal.require_some(verb, Kind::Image)?;
        return if verb == Verb::Use {
            principal.require(&Operation::named(verb, Kind::Image, &name))
        } else {
            Ok(())
        }
        .map(|()| name);
    };
    let (id, labels) = (image.id.to_string(), principal.image_labels(&image));
    if image.repo_tags.contains(&name) || reference.contains('@') {
        return principal.require(&Operation::new(verb, Kind::Image, &name, &labels)).map(|()| name);
    }
    let is_allowed = match verb {
        Verb::Delete => may_remove(principal, &image, &labels),
        _ => may(principal, verb, &id, &image.repo_tags, &labels),
    };
    if !is_allowed {
        return Err(principal.refuse(&Operation::new(verb, Kind::Image, reference, &labels)));
    }
    Ok(id)
}

/// Admits an image that the principal creates, and stores its team in `labels`.
///
/// # Errors
///
/// Returns 403 if the principal may not create the image or update the image that currently has `name`, or if
/// `name` looks like an image ID.
pub fn create(
    authorizer: &Authorizer,
    principal: &Principal,
    name: Option<&Reference>,
    labels: &mut Labels,
) -> Result<(), ApiError> {
    let name = name.map(Reference::familiar).unwrap_or_default();
    principal.own(Kind::Image, &name, labels, None)?;
    take_name(authorizer, principal, Verb::Update, &name)
}

/// Admits a new tag for an image. Returns the source reference as [`require`] does.
///
/// # Errors
///
/// Returns 403 if the principal may not use the source, create the tag, or take it from another image.
/// Returns 404 if a restricted principal's source does not exist.
pub fn tag(
    authorizer: &Authorizer,
    principal: &Principal,
    source: &str,
    target: &Reference,
) -> Result<String, ApiError> {
    let name = target.familiar();
    principal.audit_event.is_about(Verb::Create.as_str(), Kind::Image.as_str(), &name);
    let source = require(authorizer, principal, Verb::Use, source)?;
    if principal.is_unlimited() {
        return Ok(source);
    }
    let image = authorizer.node.images.get(&source)?;
    principal.require(&Operation::new(Verb::Create, Kind::Image, &name, &principal.image_labels(&image)))?;
    take_name(authorizer, principal, Verb::Update, &name).map(|()| image.id.to_string())
}

/// Admits `docker save`, expanding each repository to all of its tags. Returns the references as [`require`]
/// does.
///
/// # Errors
///
/// Returns 403 if the principal may not use one of the images.
pub fn save(
    authorizer: &Authorizer,
    principal: &Principal,
    names: Vec<String>,
) -> Result<Vec<String>, ApiError> {
    if principal.is_unlimited() {
        return Ok(names);
    }
    let each = names.into_iter().flat_map(|name| {
        let repository =
            Reference::parse(&name).ok().filter(|it| it.tag().is_none() && it.digest().is_none());
        let tags = repository
            .map(|repository| crate::lookup::image_tags(&authorizer.node.images, &repository))
            .unwrap_or_default();
        if tags.is_empty() { vec![name] } else { tags.iter().map(Reference::familiar).collect() }
    });
    each.map(|name| require(authorizer, principal, Verb::Use, &name)).collect()
}

/// Admits a pull. No ownership label is required, because the registry determines the image's contents.
///
/// # Errors
///
/// Returns 403 if the principal may not create the image or read a local image that it would replace, or if
/// the name looks like an image ID.
pub fn pull(authorizer: &Authorizer, principal: &Principal, reference: &Reference) -> Result<(), ApiError> {
    let name = reference.familiar();
    principal.audit_event.is_about(Verb::Create.as_str(), Kind::Image.as_str(), &name);
    super::confinement::check_registry(principal, &name)?;
    principal.claim(Verb::Create, Kind::Image, &name, &mut Labels::new())?;
    if reference.tag().is_some() || reference.digest().is_some() {
        return take_name(authorizer, principal, Verb::Read, &name);
    }
    crate::lookup::image_tags(&authorizer.node.images, reference)
        .iter()
        .try_for_each(|tag| take_name(authorizer, principal, Verb::Read, &tag.familiar()))
}

fn take_name(authorizer: &Authorizer, principal: &Principal, verb: Verb, name: &str) -> Result<(), ApiError> {
    let digits = name.strip_suffix(":latest").unwrap_or(name);
    if digits.len() >= SHORT_ID_LEN
        && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
        && !principal.is_unlimited()
    {
        return Err(ApiError::denied(format!(
            "the name {digits} looks like an image ID and would take precedence over any image with that ID"
        )));
    }
    // A kubelet would run this image instead of pulling the real one, perhaps in a privileged pod. An unused
    // name is therefore treated like that of a shared image.
    let is_for_pods = authorizer.node.serves_cri && verb == Verb::Update && !name.is_empty();
    if is_for_pods && !principal.is_unlimited() && !principal.may(&Operation::named(verb, Kind::Image, name))
    {
        return Err(ApiError::denied(format!(
            "cannot name an image {name}: Kubernetes pods on this node would run it. Ask for your own image \
             names, such as the grant all,kind=image,name=TEAM/*"
        )));
    }
    let holder = (!principal.is_unlimited() && !name.is_empty())
        .then(|| labels(authorizer, principal, name))
        .flatten();
    holder.map_or(Ok(()), |labels| principal.require(&Operation::new(verb, Kind::Image, name, &labels)))
}
