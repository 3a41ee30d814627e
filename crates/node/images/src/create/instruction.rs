//! The Dockerfile instructions that `docker import --change` and `docker commit --change` accept, with a
//! Dockerfile's rules.

use std::collections::BTreeSet;

use gantry_model::container::Empty;

use super::word::{expand, expand_and_split};
use crate::error::{Error, Result};
use crate::oci::{Healthcheck, RunConfig};

/// Applies instructions to a configuration: CMD, ENTRYPOINT, ENV, EXPOSE, HEALTHCHECK, LABEL, ONBUILD,
/// STOPSIGNAL, USER, VOLUME and WORKDIR. An instruction may continue over lines that end in a backslash.
/// Comments are skipped.
pub fn apply_changes(config: &mut RunConfig, changes: &[String]) -> Result<()> {
    let mut editor = Editor { config, command_given: false };
    for change in instructions(changes) {
        editor.apply(&change).map_err(|reason| Error::Change { change, reason })?;
    }
    Ok(())
}

/// Joins the lines of all changes into whole instructions.
fn instructions(changes: &[String]) -> Vec<String> {
    let mut found = Vec::new();
    let mut open = String::new();
    for line in changes.iter().flat_map(|change| change.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        match line.strip_suffix('\\') {
            Some(part) => open.push_str(part),
            None => found.push(std::mem::take(&mut open) + line),
        }
    }
    found.extend(Some(open).filter(|open| !open.trim().is_empty()));
    found
}

type Outcome<T> = std::result::Result<T, String>;

struct Editor<'a> {
    config: &'a mut RunConfig,
    /// A new entry point removes the old command, but not one that was given together with it.
    command_given: bool,
}

impl Editor<'_> {
    fn apply(&mut self, change: &str) -> Outcome<()> {
        let (word, rest) = change.split_once(char::is_whitespace).unwrap_or((change, ""));
        let name = word.to_ascii_uppercase();
        let rest = rest.trim();
        if !ALLOWED.contains(&name.as_str()) {
            return Err(format!("{word} is not a valid change command"));
        }
        if rest.is_empty() {
            return Err(format!("{name} requires an argument"));
        }
        match name.as_str() {
            "CMD" => {
                self.config.cmd = Some(self.command(rest));
                self.command_given = true;
            }
            "ENTRYPOINT" => {
                self.config.entrypoint = Some(self.command(rest));
                if !self.command_given {
                    self.config.cmd = None;
                }
            }
            "ENV" => self.set_environment(rest)?,
            "LABEL" => {
                let pairs = self.pairs(&name, rest)?;
                self.config.labels.get_or_insert_default().extend(pairs);
            }
            "EXPOSE" => {
                for word in words(rest) {
                    for port in expand_and_split(&word, &self.environment())? {
                        let ports = self.config.exposed_ports.get_or_insert_default();
                        ports.extend(exposed_ports(&port)?.into_iter().map(|port| (port, Empty {})));
                    }
                }
            }
            "VOLUME" => {
                for path in json_list(rest).unwrap_or_else(|| split(rest)) {
                    let path = self.expand(path.trim())?;
                    if path.is_empty() {
                        return Err("a volume can not be an empty string".to_owned());
                    }
                    self.config.volumes.get_or_insert_default().insert(path, Empty {});
                }
            }
            "USER" => self.config.user = self.expand(rest)?,
            "WORKDIR" => self.change_dir(rest)?,
            "STOPSIGNAL" => {
                let signal = self.expand(rest)?;
                if gantry_linux::signal::parse(&signal).is_none() {
                    return Err(format!("invalid signal: {signal}"));
                }
                self.config.stop_signal = Some(signal);
            }
            "ONBUILD" => self.config.on_build.get_or_insert_default().push(trigger(rest)?),
            _ => self.config.healthcheck = Some(self.healthcheck(rest)?),
        }
        Ok(())
    }

    /// The environment before this instruction.
    fn environment(&self) -> impl Fn(&str) -> Option<String> + use<> {
        let env = self.config.env.clone().unwrap_or_default();
        move |name| {
            let found = env.iter().filter_map(|entry| entry.split_once('=')).find(|(key, _)| *key == name);
            found.map(|(_, value)| value.to_owned())
        }
    }

    fn expand(&self, word: &str) -> Outcome<String> {
        expand(word, &self.environment())
    }

    /// Existing variables keep their places, and new ones come last.
    fn set_environment(&mut self, rest: &str) -> Outcome<()> {
        let pairs = self.pairs("ENV", rest)?;
        let env = self.config.env.get_or_insert_default();
        for (name, value) in pairs {
            let entry = format!("{name}={value}");
            match env.iter_mut().find(|known| known.split('=').next() == Some(name.as_str())) {
                Some(known) => *known = entry,
                None => env.push(entry),
            }
        }
        Ok(())
    }

    /// `name=value name="a value" …`, or the old form `name value`.
    fn pairs(&self, instruction: &str, text: &str) -> Outcome<Vec<(String, String)>> {
        let words = words(text);
        let mut raw: Vec<(&str, &str)> = Vec::new();
        if words.first().is_some_and(|word| !word.contains('=')) {
            let pair = text.split_once(char::is_whitespace);
            let (name, value) = pair.ok_or_else(|| format!("{instruction} must have two arguments"))?;
            raw.push((name, value.trim_start()));
        } else {
            for word in &words {
                let pair = word.split_once('=');
                raw.push(pair.ok_or_else(|| format!("can't find = in {word:?}: expected name=value"))?);
            }
        }
        let mut pairs = Vec::with_capacity(raw.len());
        for (name, value) in raw {
            let name = self.expand(name)?;
            if name.is_empty() {
                return Err(format!("{instruction} names can not be blank"));
            }
            pairs.push((name, self.expand(value)?));
        }
        Ok(pairs)
    }

    fn change_dir(&mut self, rest: &str) -> Outcome<()> {
        let path = self.expand(rest)?;
        if path.is_empty() {
            return Err("WORKDIR requires a path".to_owned());
        }
        if path.starts_with('/') {
            self.config.working_dir = path;
            return Ok(());
        }
        let mut parts: Vec<&str> = Vec::new();
        for part in self.config.working_dir.split('/').chain(path.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                name => parts.push(name),
            }
        }
        self.config.working_dir = format!("/{}", parts.join("/"));
        Ok(())
    }

    /// A JSON list, or a line for the shell.
    fn command(&self, text: &str) -> Vec<String> {
        json_list(text).unwrap_or_else(|| {
            let shell = self.config.shell.clone().filter(|shell| !shell.is_empty());
            let shell = shell.unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]);
            [shell, vec![text.to_owned()]].concat()
        })
    }

    /// `NONE`, or `[--interval=…] … CMD command`.
    fn healthcheck(&self, text: &str) -> Outcome<Healthcheck> {
        let mut check = Healthcheck::default();
        let mut rest = text;
        while let Some(option) = rest.strip_prefix("--") {
            let (option, behind) = option.split_once(char::is_whitespace).unwrap_or((option, ""));
            let (name, value) = option.split_once('=').ok_or_else(|| format!("--{option} needs a value"))?;
            match name {
                "interval" => check.interval = interval(name, value)?,
                "timeout" => check.timeout = interval(name, value)?,
                "start-period" => check.start_period = interval(name, value)?,
                "start-interval" => check.start_interval = interval(name, value)?,
                "retries" => {
                    let count: u32 =
                        value.parse().map_err(|_| format!("--retries is no number: {value:?}"))?;
                    check.retries = Some(i64::from(count)).filter(|count| *count > 0);
                }
                _ => return Err(format!("unknown flag: --{name}")),
            }
            rest = behind.trim_start();
        }
        let (kind, line) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        let line = line.trim();
        check.test = Some(match kind.to_ascii_uppercase().as_str() {
            "NONE" if line.is_empty() => vec!["NONE".to_owned()],
            "NONE" => return Err("HEALTHCHECK NONE takes no arguments".to_owned()),
            "CMD" => match json_list(line) {
                _ if line.is_empty() => return Err("missing command after HEALTHCHECK CMD".to_owned()),
                Some(list) if list.is_empty() => {
                    return Err("missing command after HEALTHCHECK CMD".to_owned());
                }
                Some(list) => [vec!["CMD".to_owned()], list].concat(),
                None => vec!["CMD-SHELL".to_owned(), line.to_owned()],
            },
            _ => return Err(format!("unknown type {kind:?} in HEALTHCHECK (try CMD)")),
        });
        Ok(check)
    }
}

/// The instructions that Docker accepts as changes. The others need a build.
const ALLOWED: [&str; 11] = [
    "CMD",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "HEALTHCHECK",
    "LABEL",
    "ONBUILD",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];

/// A duration of a health check; 0 means the default.
fn interval(name: &str, value: &str) -> Outcome<Option<i64>> {
    let time = gantry_model::duration::parse(value).map_err(|error| format!("--{name}: {error}"))?;
    match i64::try_from(time.as_nanos()) {
        Ok(0) => Ok(None),
        Ok(time) if time < 1_000_000 => Err(format!("--{name} cannot be less than 1ms")),
        Ok(time) => Ok(Some(time)),
        Err(_) => Err(format!("--{name} is too long")),
    }
}

fn trigger(text: &str) -> Outcome<String> {
    let word = text.split(char::is_whitespace).next().unwrap_or_default().to_ascii_uppercase();
    match word.as_str() {
        "ONBUILD" => Err("ONBUILD can't be chained".to_owned()),
        "MAINTAINER" | "FROM" => Err(format!("{word} isn't allowed as an ONBUILD trigger")),
        _ => Ok(text.to_owned()),
    }
}

/// The ports of `80`, `80/udp`, `8000-8010`, or of a published port (`8080:80`), where only the container's
/// part counts. Each has its protocol.
pub fn exposed_ports(text: &str) -> std::result::Result<BTreeSet<String>, String> {
    let bad = || format!("invalid containerPort: {text}");
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = if protocol.is_empty() { "tcp".to_owned() } else { protocol.to_ascii_lowercase() };
    if !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
        return Err(format!("invalid proto: {protocol}"));
    }
    let ports = ports.rsplit(':').next().unwrap_or(ports);
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let number = |text: &str| text.parse::<u16>().map_err(|_| bad());
    let (first, last) = (number(first)?, number(last)?);
    if first > last {
        return Err(bad());
    }
    Ok((first..=last).map(|port| format!("{port}/{protocol}")).collect())
}

fn json_list(text: &str) -> Option<Vec<String>> {
    serde_json::from_str(text).ok()
}

fn split(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// Words separated by white space outside quotes. Quotes and backslashes stay, because the expansion removes
/// them.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote: Option<char> = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, c) if c.is_whitespace() => {
                words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty()));
                continue;
            }
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (None | Some('"'), '\\') => {
                word.push(c);
                word.extend(chars.next());
                continue;
            }
            _ => {}
        }
        word.push(c);
    }
    words.extend(Some(word).filter(|word| !word.is_empty()));
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(mut config: RunConfig, changes: &[&str]) -> RunConfig {
        let changes: Vec<String> = changes.iter().map(|change| (*change).to_owned()).collect();
        apply_changes(&mut config, &changes).expect("instructions");
        config
    }

    #[test]
    fn instructions_change_the_configuration() {
        let config = changed(
            RunConfig::default(),
            &[
                "CMD [\"a\", \"b\"]",
                "entrypoint run it",
                "# a comment",
                "ENV A=1 B=\"x y\"",
                "ENV A 2  3",
                "EXPOSE 80 53/udp 9000-9001",
                "LABEL l='v w' \\\n  m=n",
                "WORKDIR /srv",
                "WORKDIR sub/./x/..",
                "VOLUME /data other",
                "HEALTHCHECK --interval=5s --retries=2 CMD curl -f x",
            ],
        );
        assert_eq!(config.cmd, Some(vec!["a".to_owned(), "b".to_owned()]));
        assert_eq!(config.entrypoint.as_ref().map(Vec::len), Some(3));
        assert_eq!(config.env, Some(vec!["A=2  3".to_owned(), "B=x y".to_owned()]));
        let ports = config.exposed_ports.expect("ports");
        assert_eq!(ports.keys().collect::<Vec<_>>(), ["53/udp", "80/tcp", "9000/tcp", "9001/tcp"]);
        let labels = config.labels.expect("labels");
        assert_eq!((labels["l"].as_str(), labels["m"].as_str()), ("v w", "n"));
        assert_eq!(config.working_dir, "/srv/sub");
        assert_eq!(config.volumes.expect("volumes").len(), 2);
        let check = config.healthcheck.expect("health check");
        assert_eq!(check.test.expect("test"), ["CMD-SHELL", "curl -f x"]);
        assert_eq!((check.interval, check.timeout, check.retries), (Some(5_000_000_000), None, Some(2)));
    }

    #[test]
    fn variables_are_those_from_before_the_instruction() {
        let base = RunConfig {
            env: Some(vec!["PATH=/usr/bin:/bin".to_owned(), "PORTS=80 81".to_owned()]),
            ..RunConfig::default()
        };
        let config = changed(
            base,
            &[
                "ENV PATH=/x:$PATH NEW=${PATH:-none} RAW='$PATH'",
                "ENV HOME ${HOME:-/home/$USER}",
                "LABEL $NEW=\"in $HOME\"",
                "USER ${WHO:-app}",
                "WORKDIR $HOME/work",
                "VOLUME [\"$HOME/data\"]",
                "EXPOSE $PORTS",
                "STOPSIGNAL SIG${SIG:-QUIT}",
                "CMD echo $PATH",
                "ONBUILD RUN echo $PATH",
            ],
        );
        let env = config.env.expect("environment");
        assert_eq!(
            env,
            ["PATH=/x:/usr/bin:/bin", "PORTS=80 81", "NEW=/usr/bin:/bin", "RAW=$PATH", "HOME=/home/"]
        );
        assert_eq!(config.labels.expect("labels")["/usr/bin:/bin"], "in /home/");
        assert_eq!((config.user.as_str(), config.working_dir.as_str()), ("app", "/home//work"));
        assert!(config.volumes.expect("volumes").contains_key("/home//data"));
        assert_eq!(config.exposed_ports.expect("ports").len(), 2);
        assert_eq!(config.stop_signal.as_deref(), Some("SIGQUIT"));
        assert_eq!(config.cmd.expect("command")[2], "echo $PATH", "the shell in the container expands it");
        assert_eq!(config.on_build.expect("triggers"), ["RUN echo $PATH"]);
    }

    #[test]
    fn a_new_entry_point_takes_the_old_command_away() {
        let base = RunConfig { cmd: Some(vec!["old".to_owned()]), ..RunConfig::default() };
        assert_eq!(changed(base.clone(), &["ENTRYPOINT [\"x\"]"]).cmd, None);
        let both = changed(base, &["CMD [\"new\"]", "ENTRYPOINT [\"x\"]"]);
        assert_eq!(both.cmd, Some(vec!["new".to_owned()]));
    }

    #[test]
    fn what_a_dockerfile_refuses_is_refused() {
        for (change, reason) in [
            ("HEALTHCHECK --interval=x CMD a", "--interval"),
            ("HEALTHCHECK --interval=1us CMD a", "less than 1ms"),
            ("HEALTHCHECK --retries=1", "HEALTHCHECK"),
            ("HEALTHCHECK RUN a", "unknown type \"RUN\""),
            ("HEALTHCHECK NONE x", "no arguments"),
            ("RUN x", "RUN is not a valid change command"),
            ("SHELL [\"x\"]", "SHELL is not a valid change command"),
            ("CMD", "requires an argument"),
            ("EXPOSE http", "invalid containerPort: http"),
            ("EXPOSE 80/x", "invalid proto: x"),
            ("ENV ='x'", "can not be blank"),
            ("ENV A=1 B", "can't find = in \"B\""),
            ("ENV A", "must have two arguments"),
            ("LABEL a=\"b", "double quote"),
            ("ENV A=\"${B:?is missing}\"", "B: is missing"),
            ("STOPSIGNAL SIGFOO", "invalid signal: SIGFOO"),
            ("ONBUILD FROM x", "FROM isn't allowed"),
        ] {
            let error = apply_changes(&mut RunConfig::default(), &[change.to_owned()]).expect_err(change);
            assert!(error.to_string().contains(reason), "{change}: {error}");
        }
    }
}
