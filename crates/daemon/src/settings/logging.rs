//! The default log driver of containers, and its options.

use super::{SettingsError, bad};
use std::collections::BTreeMap;

const OWN: [&str; 3] = ["json-file", "local", "none"];

/// Docker's other log drivers on Linux.
const DOCKERS: [&str; 7] = ["awslogs", "fluentd", "gcplogs", "gelf", "journald", "splunk", "syslog"];

/// Options that exist only for containers. The daemon accepts the listed value, because it requests the
/// normal behaviour.
const FOR_CONTAINERS: [(&str, &str); 7] = [
    ("env", ""),
    ("env-regex", ""),
    ("labels", ""),
    ("labels-regex", ""),
    ("max-buffer-size", ""),
    ("mode", "blocking"),
    ("tag", ""),
];

/// Keeps only the settings that have an effect. Returns warnings for the others.
///
/// Another log driver of Docker's causes only a warning. Otherwise no container could start, because each
/// would be refused with this driver. An unknown option is an error, because a mistyped `max-size` would fill
/// the disk.
pub(super) fn settle(
    driver: &mut Option<String>,
    options: &mut BTreeMap<String, String>,
) -> Result<Vec<String>, SettingsError> {
    let mut warnings = Vec::new();
    if let Some(name) = driver.take_if(|name| DOCKERS.contains(&name.as_str())) {
        warnings.push(format!("log-driver={name} has no effect: containers log to json-file"));
        options.retain(|key, _| acts(key));
    }
    if let Some(name) = driver.as_deref().filter(|name| !OWN.contains(name)) {
        return Err(bad("log-driver", name, "json-file, local or none"));
    }
    for (key, value) in options.iter().filter(|(key, _)| !acts(key)) {
        let Some((_, anyway)) = FOR_CONTAINERS.iter().find(|(known, _)| known == key) else {
            return Err(bad(
                "log-opt",
                &format!("{key}={value}"),
                "max-size=SIZE, max-file=NUMBER or compress=false",
            ));
        };
        if value != anyway {
            warnings.push(format!(
                "log-opts={key}={value} has no effect: the defaults are max-size, max-file and compress"
            ));
        }
    }
    options.retain(|key, _| acts(key));
    Ok(warnings)
}

fn acts(option: &str) -> bool {
    matches!(option, "max-size" | "max-file" | "compress")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settled(
        driver: &str,
        options: &[(&str, &str)],
    ) -> Result<(Option<String>, usize, usize), SettingsError> {
        let mut driver = Some(driver.to_owned());
        let mut options =
            options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let warnings = settle(&mut driver, &mut options)?;
        Ok((driver, options.len(), warnings.len()))
    }

    #[test]
    fn with_a_log_driver_of_dockers_containers_start_all_the_same() {
        let options = [("max-size", "1m"), ("syslog-address", "udp://x")];
        assert_eq!(settled("syslog", &options).unwrap(), (None, 1, 1));
    }

    #[test]
    fn a_mistyped_option_of_the_log_is_refused_and_one_without_effect_told() {
        let local = Some("local".to_owned());
        assert_eq!(
            settled("local", &[("compress", "true"), ("mode", "blocking"), ("tag", "x")]).unwrap(),
            (local, 1, 1)
        );
        assert!(settled("json-file", &[("max-sise", "1m")]).unwrap_err().to_string().contains("max-sise"));
        assert!(settled("jsonfile", &[]).is_err());
    }
}
