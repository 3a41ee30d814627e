//! Affinity and anti-affinity rules, parsed from a service's labels. The scheduler enforces them.

use crate::plan_spec::InvalidLabel;
use gantry_model::http_ingress::all_labels;
use gantry_model::service::ServiceSpec;

const AFFINITY_LABEL: &str = "gantry.affinity";
const ANTI_AFFINITY_LABEL: &str = "gantry.anti-affinity";

/// A requirement to run near another service, or away from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The name of the other service, which may be the service itself.
    pub service: String,
    /// The node label whose value defines "near", such as `zone`. Empty means the same node.
    pub topology_key: String,
    /// Whether this is an anti-affinity rule.
    pub is_anti: bool,
}

/// Parses the rules, each written as `SERVICE[:NODE_LABEL]`. Returns `None` if there are none.
///
/// # Errors
///
/// Fails if a rule has an empty part.
pub fn rules(spec: &ServiceSpec) -> Result<Option<Vec<Rule>>, InvalidLabel> {
    let mut rules = Vec::new();
    for (key, value) in
        all_labels(spec).filter(|(key, _)| *key == AFFINITY_LABEL || *key == ANTI_AFFINITY_LABEL)
    {
        for entry in value.split(',').map(str::trim) {
            let (service, label) = entry.split_once(':').unwrap_or((entry, ""));
            if service.is_empty() || entry.ends_with(':') {
                return Err(InvalidLabel::new(
                    key,
                    "expected SERVICE or SERVICE:NODE_LABEL, such as db:zone",
                ));
            }
            rules.push(Rule {
                service: service.to_owned(),
                topology_key: label.strip_prefix("node.labels.").unwrap_or(label).to_owned(),
                is_anti: key == ANTI_AFFINITY_LABEL,
            });
        }
    }
    Ok((!rules.is_empty()).then_some(rules))
}
