//! Verifies the signatures of an image in its registry, during a pull or on request.

use gantry_model::digest::Digest;
use gantry_model::error::chain;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;

use super::{PullOptions, blocking, log_mirror_failure, next_may_do_better};
use crate::client::{Access, Client, FetchedManifest, Registries};
use crate::error::Result;
use crate::signature::{AcceptedSignature, Policy, Refusal, SignatureError};
use crate::store::Store;

/// An image that satisfies the signature policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedImage {
    /// Digest of the manifest or index that the reference resolved to.
    pub digest: Digest,
    /// Image pattern of the matching rule.
    pub rule: String,
    /// The signatures that satisfied the rule.
    pub signatures: Vec<AcceptedSignature>,
}

/// Enforces the signature policy for a pull. `top` is the manifest or index that the reference resolved to,
/// and `chosen` is the selected platform manifest.
pub(crate) async fn admit(
    client: &Client,
    reference: &Reference,
    (top, chosen): (&FetchedManifest, &FetchedManifest),
    registries: &Registries,
) -> Result<()> {
    let Err(error) = check(client, reference, (top, chosen), registries).await else { return Ok(()) };
    // A mirror's result is not final, because the registry is tried next.
    if let Some(refusals) = registries.refusals.as_ref().filter(|_| !client.is_of_mirror()) {
        // The caller receives the error even if there is no subscriber.
        let _ = refusals.send(Refusal { image: reference.familiar(), reason: chain(&error) }).await;
    }
    Err(error)
}

/// Checks an image against the signature policy and returns the accepted signatures. Returns `None` if the
/// policy requires no signature. The policy file is read on every call, so edits take effect without a
/// restart.
async fn check(
    client: &Client,
    reference: &Reference,
    (top, chosen): (&FetchedManifest, &FetchedManifest),
    registries: &Registries,
) -> Result<Option<VerifiedImage>> {
    let Some(path) = registries.signature_policy.clone() else { return Ok(None) };
    let read = move || Ok(Policy::read(&path).map_err(SignatureError::from)?);
    let Some(rule) = blocking("reading the signature policy", read).await?.into_rule(reference) else {
        return Ok(None);
    };
    let mut digests = vec![top.digest, chosen.digest];
    digests.dedup();
    let signatures = rule.check(client, reference, &digests).await?;
    Ok(Some(VerifiedImage { digest: top.digest, rule: rule.images, signatures }))
}

impl Store {
    /// Verifies an image's signatures without pulling it.
    ///
    /// # Errors
    ///
    /// Fails if the manifest cannot be fetched, the policy is missing or invalid, no rule requires a
    /// signature for this image, or the rule is not satisfied.
    pub async fn verify(&self, reference: &Reference, options: &PullOptions) -> Result<VerifiedImage> {
        let (reference, registries) = (reference.clone().with_default_tag(), &options.registries);
        if registries.signature_policy.is_none() {
            return Err(SignatureError::NoPolicy(reference.familiar()).into());
        }
        for mirror in registries.before(reference.domain()) {
            let host = mirror.host.clone();
            let result = match Client::at_mirror(mirror, &reference, registries).await {
                Ok(client) => self.verify_at(&client, &reference, options).await,
                Err(error) => Err(error.into()),
            };
            match result {
                Err(error) if next_may_do_better(&error) => log_mirror_failure(&host, &reference, &error),
                other => return other,
            }
        }
        let client = Client::open(&reference, Access::Pull, options.auth.clone(), registries).await?;
        self.verify_at(&client, &reference, options).await
    }

    async fn verify_at(
        &self,
        client: &Client,
        reference: &Reference,
        options: &PullOptions,
    ) -> Result<VerifiedImage> {
        let top = client.manifest(&reference.selector()).await?;
        let platform = options.platform.clone().unwrap_or_else(Platform::host);
        let (chosen, _) = super::choose_at(client, reference, &top, &platform).await?;
        let verified = check(client, reference, (&top, &chosen), &options.registries).await?;
        Ok(verified.ok_or_else(|| SignatureError::NoRule(reference.familiar()))?)
    }
}
