//! The admission of images. All teams of a node share their names, so a team must not put its image under another's name.

use crate::Authorizer;
use crate::Principal;
use gantry_http_server::ApiError;
use gantry_images::Image;
use gantry_model::reference::Reference;
use gantry_rbac::{Kind, Labels, Operation, Verb};

/// Clients show this many digits of an id.
const SHORT_ID_LEN: usize = 12;

/// The labels of the image that a name leads to.
pub fn labels(authorizer: &Authorizer, name: &str) -> Option<Labels> {
    authorizer.node.images.get(name).ok().map(|image| crate::lookup::image_labels(&image.config))
}

/// Whether an actor may do something with an image, by any of its names.
pub fn may(principal: &Principal, verb: Verb, id: &str, names: &[String], labels: &Labels) -> bool {
    names
        .iter()
        .map(String::as_str)
        .chain([id])
        .any(|name| principal.may(&Operation::new(verb, Kind::Image, name, labels)))
}

/// Whether an actor may remove an image with all of its names.
pub fn may_remove(principal: &Principal, image: &Image, labels: &Labels) -> bool {
    let may = |name: &String| principal.may(&Operation::new(Verb::Delete, Kind::Image, name, labels));
    if image.repo_tags.is_empty() { may(&image.id.to_string()) } else { image.repo_tags.iter().all(may) }
}

/// Demands a verb for an image. One that is not here counts as one without labels. Returns a reference that can't come to
/// mean another image by the beginning of its id.
pub fn require(
    authorizer: &Authorizer,
    principal: &Principal,
    verb: Verb,
    reference: &str,
) -> Result<String, ApiError> {
    if principal.is_unlimited() {
        return Ok(reference.to_owned());
    }
    let name = Reference::parse(reference)
        .map_or_else(|_| reference.to_owned(), |name| name.with_default_tag().familiar());
    let Ok(image) = authorizer.node.images.get(reference) else {
        // The handler says that it is missing.
        principal.require_some(verb, Kind::Image)?;
        return if verb == Verb::Use {
            principal.require(&Operation::named(verb, Kind::Image, &name))
        } else {
            Ok(())
        }
        .map(|()| name);
    };
    let (id, labels) = (image.id.to_string(), crate::lookup::image_labels(&image.config));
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

/// Admits a new image of the actor's own making, and adds the labels that make it the actor's. `name` may lead to an image
/// already, which it is taken from.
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

/// Admits one more name for an image. Returns the image as [`require`] does.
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
    principal.require(&Operation::new(
        Verb::Create,
        Kind::Image,
        &name,
        &crate::lookup::image_labels(&image.config),
    ))?;
    take_name(authorizer, principal, Verb::Update, &name).map(|()| image.id.to_string())
}

/// Admits `docker save`, for which a repository stands for all of its tags. Returns the images as [`require`] does.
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

/// Admits a pull. The registry decides what the name means, so no label is needed.
pub fn pull(authorizer: &Authorizer, principal: &Principal, reference: &Reference) -> Result<(), ApiError> {
    let name = reference.familiar();
    principal.audit_event.is_about(Verb::Create.as_str(), Kind::Image.as_str(), &name);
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
            "the name {digits} looks like the id of an image, and would be found before it"
        )));
    }
    let holder = (!principal.is_unlimited() && !name.is_empty()).then(|| labels(authorizer, name)).flatten();
    holder.map_or(Ok(()), |labels| principal.require(&Operation::new(verb, Kind::Image, name, &labels)))
}
