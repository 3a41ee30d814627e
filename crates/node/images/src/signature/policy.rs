//! The signature policy file, which maps image names to required signers. The first matching rule applies.

use std::path::Path;

use gantry_model::reference::{DEFAULT_DOMAIN, Reference};
use serde::Deserialize;

use super::signer::{RawSigner, Signer};
use crate::error::{InvalidPolicy, PolicyError, RuleError};

/// Alternative hostnames of Docker Hub.
const HUB: [&str; 3] = ["index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"];

/// An ordered list of rules that specify the signatures required for each image name.
#[derive(Debug)]
pub struct Policy(Vec<Rule>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    rules: Vec<RawRule>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRule {
    images: String,
    #[serde(default)]
    needs: Threshold,
    #[serde(default)]
    signers: Vec<RawSigner>,
}

/// How many of a rule's signers must have signed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Threshold {
    /// At least one signer must have signed. If the rule lists no signers, every image is rejected.
    #[default]
    Any,
    All,
    Nothing,
}

/// The signature requirement for images that match a pattern.
#[derive(Debug)]
pub(crate) struct Rule {
    /// The pattern as written in the policy file.
    pub images: String,
    names: Names,
    needs: Threshold,
    pub(super) signers: Vec<Signer>,
}

/// An exact name or a name prefix, in [`canonical`] form.
#[derive(Debug)]
enum Names {
    One(String),
    Beginning(String),
}

impl Names {
    /// Returns whether this pattern matches every name that `others` matches.
    fn cover(&self, others: &Names) -> bool {
        match (self, others) {
            (Names::One(one), Names::One(other)) => one == other,
            (Names::One(_), Names::Beginning(_)) => false,
            (Names::Beginning(beginning), Names::One(other) | Names::Beginning(other)) => {
                other.starts_with(beginning)
            }
        }
    }
}

impl Policy {
    /// Loads a policy and the keys and certificates it references. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or malformed, or a rule is invalid or shadowed by an earlier one.
    pub fn read(path: &Path) -> Result<Policy, PolicyError> {
        let read = || -> Result<Policy, InvalidPolicy> {
            let file: File = serde_json::from_slice(&std::fs::read(path)?)?;
            let dir = path.parent().unwrap_or(Path::new("/"));
            let rule = |written: RawRule| {
                let images = written.images.clone();
                Rule::new(written, dir).map_err(|source| InvalidPolicy::Rule { images, source })
            };
            let rules: Vec<Rule> = file.rules.into_iter().map(rule).collect::<Result<_, _>>()?;
            for (place, rule) in rules.iter().enumerate() {
                if let Some(earlier) = rules[..place].iter().find(|earlier| earlier.names.cover(&rule.names))
                {
                    let (images, earlier) = (rule.images.clone(), earlier.images.clone());
                    return Err(InvalidPolicy::Shadowed { images, earlier });
                }
            }
            Ok(Policy(rules))
        };
        read().map_err(|source| PolicyError { path: path.to_owned(), source: Box::new(source) })
    }

    /// Returns the rule for an image, or `None` if it requires no signature.
    pub(crate) fn into_rule(self, reference: &Reference) -> Option<Rule> {
        let name = Names::One(canonical(reference));
        self.0
            .into_iter()
            .find(|rule| rule.names.cover(&name))
            .filter(|rule| rule.needs != Threshold::Nothing)
    }
}

impl Rule {
    fn new(written: RawRule, dir: &Path) -> Result<Rule, RuleError> {
        let RawRule { images, needs, signers } = written;
        match (needs, signers.is_empty()) {
            (Threshold::All, true) => return Err(RuleError::NoSigners),
            (Threshold::Nothing, false) => return Err(RuleError::UnusedSigners),
            _ => {}
        }
        let names = names(&images).ok_or(RuleError::Pattern)?;
        let signers = signers.into_iter().map(|signer| Signer::read(signer, dir));
        Ok(Rule { images, names, needs, signers: signers.collect::<Result<_, _>>()? })
    }

    pub(super) fn is_met(&self, signed: usize) -> bool {
        signed >= if self.needs == Threshold::All { self.signers.len() } else { 1 }
    }

    /// Describes the unmet requirement for an error message, such as `needs a signature by alice or bob`.
    pub(super) fn wanted(&self, missing: &[&str]) -> String {
        match missing {
            [] => "rejects all images".to_owned(),
            _ => format!(
                "needs a signature by {}",
                missing.join(if self.needs == Threshold::All { " and " } else { " or " })
            ),
        }
    }
}

fn names(pattern: &str) -> Option<Names> {
    // Use two components so that Docker Hub names are not normalized to `library/`.
    const ANY: &str = "x/x";
    let whole = |text: &str| {
        let plain =
            Reference::parse(text).ok().filter(|name| name.tag().is_none() && name.digest().is_none());
        plain.as_ref().map(canonical)
    };
    match pattern.strip_suffix('*') {
        Some("") => Some(Names::Beginning(String::new())),
        Some(dir) if dir.ends_with('/') => {
            Some(Names::Beginning(whole(&format!("{dir}{ANY}"))?.strip_suffix(ANY)?.to_owned()))
        }
        Some(_) => None,
        // A bare "registry.example" would parse as an official Docker Hub image and never match.
        None if !pattern.contains('/') && pattern.contains('.') => None,
        None => whole(pattern).map(Names::One),
    }
}

/// Normalizes a repository name so that equivalent spellings of its registry compare equal.
fn canonical(reference: &Reference) -> String {
    let domain = reference.domain().to_ascii_lowercase();
    let with_port = domain.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let domain = match with_port {
        Some((host, 80 | 443)) => host.to_owned(),
        Some((host, port)) => format!("{host}:{port}"),
        None => domain,
    };
    format!("{}/{}", if HUB.contains(&domain.as_str()) { DEFAULT_DOMAIN } else { &domain }, reference.path())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::error::chain;

    fn policy(rules: &str) -> Result<Policy, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!(r#"{{"rules": [{rules}]}}"#)).unwrap();
        Policy::read(file.path()).map_err(|error| chain(&error))
    }

    #[test]
    fn the_first_rule_that_fits_counts_however_the_registry_is_spelled() {
        let rules = r#"{"images": "reg.example/team/free", "needs": "nothing"}, {"images": "reg.example/team/*"},
            {"images": "alpine"}, {"images": "docker.io/*"}, {"images": "reg.example:5000/*"}"#;
        for (image, wanted) in [
            ("reg.example/team/free:1", None),
            ("reg.example/team/free/deeper", Some("reg.example/team/*")),
            ("REG.example:0443/team/app", Some("reg.example/team/*")),
            ("reg.example/teams/app", None),
            ("reg.example.evil/team/app", None),
            ("reg.example:05000/app", Some("reg.example:5000/*")),
            ("registry-1.docker.io/library/alpine:3", Some("alpine")),
            ("someone/alpine", Some("docker.io/*")),
        ] {
            let rule = policy(rules).unwrap().into_rule(&Reference::parse(image).unwrap());
            assert_eq!(rule.map(|rule| rule.images).as_deref(), wanted, "{image}");
        }
    }

    #[test]
    fn a_rule_that_would_not_do_what_it_seems_to_is_refused() {
        for (rule, told) in [
            (r#"{"images": "reg.example"}"#, "expected *"),
            (r#"{"images": "reg.example/app:1"}"#, "without a tag"),
            (r#"{"images": "reg.example/app*"}"#, "expected *"),
            (r#"{"images": "*", "signer": []}"#, "unknown field `signer`"),
            (
                r#"{"images": "reg.example/*", "needs": "nothing"}, {"images": "REG.example/team/*"}"#,
                "is shadowed by",
            ),
            (r#"{"images": "*", "signers": [{"key": "/dev/null"}]}"#, "no PUBLIC KEY"),
            (r#"{"images": "*", "needs": "all"}"#, "list of signers is empty"),
            (r#"{"images": "*", "signers": [{"key": "none.pub"}]}"#, "none.pub"),
            (
                r#"{"images": "*", "signers": [{"key": "a", "identity": "me"}]}"#,
                "either `key` or `authority`",
            ),
        ] {
            let error = policy(rule).unwrap_err();
            assert!(error.contains(told), "{rule}: {error}");
        }
    }
}
