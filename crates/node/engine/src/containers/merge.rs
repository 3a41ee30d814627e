//! Merges the user's configuration with the image's, following Docker's rules.

use crate::error::{Result, parameter};
use crate::request::is_own_label;
use gantry_model::container::{HealthCheck, ProcessConfig, clean_path};
use gantry_model::service::{LABEL_PROJECT, LABEL_STACK};
use gantry_model::team::TEAM_LABEL;

/// Fills unset fields of `user` from `image` and validates the result.
pub(crate) fn merge(mut user: ProcessConfig, image: &ProcessConfig) -> Result<ProcessConfig> {
    user.env = merge_env(&user.env, &image.env);
    take_if_empty(&mut user.user, &image.user);
    take_if_empty(&mut user.working_dir, &image.working_dir);
    user.exposed_ports.extend(&image.exposed_ports);
    user.volumes.extend(image.volumes.iter().cloned());
    // A container does not belong to the owner of its image.
    let is_inherited =
        |key: &str| !is_own_label(key) && ![TEAM_LABEL, LABEL_STACK, LABEL_PROJECT].contains(&key);
    for (key, value) in image.labels.iter().filter(|(key, _)| is_inherited(key)) {
        user.labels.entry(key.clone()).or_insert_with(|| value.clone());
    }
    if user.stop_signal.as_deref().unwrap_or_default().is_empty() {
        user.stop_signal.clone_from(&image.stop_signal);
    }
    user.stop_timeout = user.stop_timeout.or(image.stop_timeout);
    if user.shell.is_none() {
        user.shell.clone_from(&image.shell);
    }
    user.health = merge_health(user.health, image.health.as_ref());
    merge_command(&mut user, image);
    check(&user)?;
    if !user.working_dir.is_empty() {
        user.working_dir = clean_path(&user.working_dir).to_string_lossy().into_owned();
    }
    Ok(user)
}

/// Merges the user's entrypoint and command with those of the image. If the user sets an entrypoint, the
/// image's command is not used. If the user sets the entrypoint to `[""]`, the container has no entrypoint.
fn merge_command(user: &mut ProcessConfig, image: &ProcessConfig) {
    let no_words = |words: &Option<Vec<String>>| words.as_ref().is_none_or(Vec::is_empty);
    if no_words(&user.entrypoint) {
        if no_words(&user.cmd) {
            user.cmd.clone_from(&image.cmd);
        }
        if user.entrypoint.is_none() {
            user.entrypoint.clone_from(&image.entrypoint);
        }
    }
    if user.entrypoint.as_deref().is_some_and(|words| matches!(words, [word] if word.is_empty())) {
        user.entrypoint = None;
    }
}

fn check(config: &ProcessConfig) -> Result<()> {
    let count = |words: &Option<Vec<String>>| words.as_ref().map_or(0, Vec::len);
    if count(&config.entrypoint) == 0 && count(&config.cmd) == 0 {
        return Err(parameter("no command specified"));
    }
    if !config.working_dir.is_empty() && !config.working_dir.starts_with('/') {
        return Err(parameter(format!(
            "the working directory '{}' is invalid, it needs to be an absolute path",
            config.working_dir
        )));
    }
    if let Some(signal) = config.stop_signal.as_deref().filter(|s| !s.is_empty()) {
        crate::signal::parse_stop(signal)?;
    }
    for variable in &config.env {
        if variable.is_empty() || variable.starts_with('=') {
            return Err(parameter(format!("invalid environment variable: {variable}")));
        }
        if variable.contains('\0') {
            return Err(parameter("invalid environment variable: it contains a NUL byte"));
        }
    }
    Ok(())
}

fn take_if_empty(mine: &mut String, other: &str) {
    if mine.is_empty() {
        other.clone_into(mine);
    }
}

fn key(variable: &str) -> &str {
    variable.split_once('=').map_or(variable, |(key, _)| key)
}

/// Merges environment variables. The user's variables come first. Each image variable follows unless the user
/// overrides or unsets that variable.
///
/// A user unsets a variable by giving `KEY` without `=`. Such an entry stays in the list so that `inspect`
/// shows it, but the entry is not passed to the process.
fn merge_env(user: &[String], image: &[String]) -> Vec<String> {
    let mut merged = user.to_vec();
    // Ignore image environment entries without `=`, which have no meaning.
    let given = image.iter().filter(|v| v.find('=').is_some_and(|at| at > 0));
    let kept = given.filter(|v| !user.iter().any(|mine| key(mine) == key(v)));
    merged.extend(kept.cloned());
    merged
}

fn merge_health(user: Option<HealthCheck>, image: Option<&HealthCheck>) -> Option<HealthCheck> {
    let (Some(mine), Some(image)) = (&user, image) else { return user.or_else(|| image.cloned()) };
    Some(HealthCheck {
        test: mine.test.clone().or_else(|| image.test.clone()),
        interval: mine.interval.or(image.interval),
        timeout: mine.timeout.or(image.timeout),
        start_period: mine.start_period.or(image.start_period),
        start_interval: mine.start_interval.or(image.start_interval),
        retries: mine.retries.or(image.retries),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::container::HealthTest;
    use std::time::Duration;

    fn words(list: &[&str]) -> Option<Vec<String>> {
        Some(list.iter().map(|w| (*w).to_owned()).collect())
    }

    fn line(user: ProcessConfig, image: &ProcessConfig) -> Vec<String> {
        merge(user, image).unwrap().command_line()
    }

    #[test]
    fn commands_follow_dockers_rules() {
        let image = ProcessConfig {
            entrypoint: words(&["/entry"]),
            cmd: words(&["serve"]),
            ..ProcessConfig::default()
        };
        let user = |entrypoint, cmd| ProcessConfig { entrypoint, cmd, ..ProcessConfig::default() };
        assert_eq!(line(user(None, None), &image), ["/entry", "serve"]);
        assert_eq!(line(user(None, words(&["x"])), &image), ["/entry", "x"]);
        assert_eq!(line(user(words(&["sh"]), None), &image), ["sh"]);
        assert_eq!(line(user(words(&["sh"]), words(&["-c"])), &image), ["sh", "-c"]);
        assert_eq!(line(user(words(&[""]), words(&["ls"])), &image), ["ls"]);
        let nothing = merge(ProcessConfig::default(), &ProcessConfig::default()).unwrap_err();
        assert_eq!(nothing.to_string(), "no command specified");
    }

    #[test]
    fn environment_of_the_user_wins_and_can_remove() {
        let merged =
            merge_env(&["A=1".into(), "GONE".into()], &["A=0", "B=2", "GONE=3", "N", ""].map(str::to_owned));
        assert_eq!(merged, ["A=1", "GONE", "B=2"]);
    }

    #[test]
    fn health_fields_are_inherited_one_by_one() {
        let seconds = |n| Some(Duration::from_secs(n));
        let test = HealthTest::Exec(vec!["true".into()]);
        let image = HealthCheck { test: Some(test.clone()), interval: seconds(5), ..HealthCheck::default() };
        let mine = HealthCheck { timeout: seconds(7), ..HealthCheck::default() };
        let merged = merge_health(Some(mine), Some(&image)).unwrap();
        assert_eq!((merged.test, merged.interval, merged.timeout), (Some(test), seconds(5), seconds(7)));
        let off = HealthCheck { test: Some(HealthTest::Off), ..HealthCheck::default() };
        assert_eq!(merge_health(Some(off), Some(&image)).unwrap().test, Some(HealthTest::Off));
    }

    #[test]
    fn nonsense_is_refused() {
        let with = |change: fn(&mut ProcessConfig)| {
            let mut config = ProcessConfig { cmd: words(&["x"]), ..ProcessConfig::default() };
            change(&mut config);
            merge(config, &ProcessConfig::default())
        };
        assert!(with(|_| ()).is_ok());
        assert!(with(|c| c.working_dir = "rel".into()).is_err());
        assert!(with(|c| c.stop_signal = Some("SIGFOO".into())).is_err());
        assert!(with(|c| c.env = vec!["=x".into()]).is_err());
    }
}
