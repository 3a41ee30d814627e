//! Applies `docker commit --change` and `docker import --change` instructions.
//!
//! The instructions are evaluated as a single Dockerfile stage, with the existing configuration as the base
//! image config.

use crate::error::{Error, Problem, shown};
use crate::instruction::Command;
use crate::options::{Base, Options};
use crate::parse::parse;
use crate::plan::Plan;
use gantry_model::container::ProcessConfig;
use gantry_model::platform::Platform;

/// Error from applying a `--change` instruction.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The instruction is allowed in a Dockerfile but not in `--change`.
    #[error("{0} is not a valid change command")]
    Unsupported(String),
    /// The instruction is invalid under the normal Dockerfile rules.
    #[error("invalid change {change:?}")]
    Invalid {
        /// The instruction's first line, shortened.
        change: String,
        /// The parse or evaluation error.
        #[source]
        source: Problem,
    },
}

/// Applies the Dockerfile instructions in `changes` to `program` and returns the result.
///
/// The entries of `changes` are parsed as consecutive lines of one Dockerfile, so a trailing backslash joins
/// an entry with the next one. Docker allows `CMD`, `ENTRYPOINT`, `ENV`, `EXPOSE`, `HEALTHCHECK`, `LABEL`,
/// `ONBUILD`, `STOPSIGNAL`, `USER`, `VOLUME` and `WORKDIR`. Unlike a build, this adds no default `PATH`, and
/// keeps existing `ONBUILD` triggers instead of running them.
///
/// # Errors
///
/// Fails on any other instruction, on a syntax error, and if a variable cannot be expanded.
pub fn apply_changes(mut program: ProcessConfig, changes: &[String]) -> Result<ProcessConfig, ChangeError> {
    if changes.is_empty() {
        return Ok(program);
    }
    let text = format!("FROM base\n{}", changes.join("\n"));
    let invalid = |error: Error| {
        let line = error.lines.and_then(|lines| text.lines().nth(lines.first.saturating_sub(1) as usize));
        ChangeError::Invalid { change: shown(line.unwrap_or_default()), source: error.problem }
    };
    let file = parse(text.as_bytes()).map_err(invalid)?;
    let unsupported = file.stages[0].instructions.iter().find(|instruction| !is_change(&instruction.command));
    if let Some(written) = unsupported.map(|it| &it.written).or(file.stages.get(1).map(|it| &it.written)) {
        return Err(ChangeError::Unsupported(written.keyword.clone()));
    }

    let triggers = program.on_build.take();
    // In a container's environment, a name without `=` unsets the variable. A stage would set it to "".
    program.env.retain(|entry| entry.contains('='));
    // The platform only sets global arguments, and `ARG` is not a valid change.
    let mut plan = Plan::new(file, Options::new(Platform::new("linux", "amd64", None))).map_err(invalid)?;
    let stage = plan.target();
    plan.omit_default_path(stage);
    plan.provide(stage, Base { program, author: None, platform: None }).map_err(invalid)?;
    let mut program = plan.evaluate(stage).map_err(invalid)?.program.clone();
    if let Some(triggers) = triggers {
        program.on_build = Some([triggers, program.on_build.unwrap_or_default()].concat());
    }
    Ok(program)
}

fn is_change(command: &Command) -> bool {
    matches!(
        command,
        Command::Cmd(_)
            | Command::Entrypoint(_)
            | Command::Env(_)
            | Command::Expose(_)
            | Command::HealthCheck(_)
            | Command::Label(_)
            | Command::OnBuild(_)
            | Command::StopSignal(_)
            | Command::User(_)
            | Command::Volume(_)
            | Command::WorkDir(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::container::HealthTest;
    use std::error::Error as _;
    use std::time::Duration;

    fn strings(list: &[&str]) -> Vec<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    fn changed(program: ProcessConfig, changes: &[&str]) -> ProcessConfig {
        apply_changes(program, &strings(changes)).expect("valid changes")
    }

    #[test]
    fn instructions_change_the_configuration() {
        let program = changed(
            ProcessConfig::default(),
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
        assert_eq!(program.cmd, Some(strings(&["a", "b"])));
        assert_eq!(program.entrypoint, Some(strings(&["/bin/sh", "-c", "run it"])));
        assert_eq!(program.env, ["A=2  3", "B=x y"]);
        let mut ports: Vec<String> = program.exposed_ports.iter().map(ToString::to_string).collect();
        ports.sort();
        assert_eq!(ports, ["53/udp", "80/tcp", "9000/tcp", "9001/tcp"]);
        assert_eq!((program.labels["l"].as_str(), program.labels["m"].as_str()), ("v w", "n"));
        assert_eq!(program.working_dir, "/srv/sub");
        assert_eq!(program.volumes.len(), 2);
        let check = program.health.expect("a health check");
        assert_eq!(check.test, Some(HealthTest::Shell("curl -f x".to_owned())));
        assert_eq!(
            (check.interval, check.timeout, check.retries),
            (Some(Duration::from_secs(5)), None, Some(2))
        );
    }

    #[test]
    fn variables_are_those_from_before_the_instruction() {
        let base = ProcessConfig {
            env: strings(&["PATH=/usr/bin:/bin", "PORTS=80 81"]),
            ..ProcessConfig::default()
        };
        let program = changed(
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
        assert_eq!(
            program.env,
            ["PATH=/x:/usr/bin:/bin", "PORTS=80 81", "NEW=/usr/bin:/bin", "RAW=$PATH", "HOME=/home/"]
        );
        assert_eq!(program.labels["/usr/bin:/bin"], "in /home/");
        assert_eq!((program.user.as_str(), program.working_dir.as_str()), ("app", "/home//work"));
        assert!(program.volumes.contains("/home//data"));
        assert_eq!(program.exposed_ports.len(), 2);
        assert_eq!(program.stop_signal.as_deref(), Some("SIGQUIT"));
        assert_eq!(program.cmd.expect("a command")[2], "echo $PATH", "the container's shell expands it");
        assert_eq!(program.on_build.expect("triggers"), ["RUN echo $PATH"]);
    }

    #[test]
    fn a_new_entrypoint_removes_the_inherited_command() {
        let base = ProcessConfig { cmd: Some(strings(&["old"])), ..ProcessConfig::default() };
        assert_eq!(changed(base.clone(), &["ENTRYPOINT [\"x\"]"]).cmd, None);
        assert_eq!(changed(base, &["CMD [\"new\"]", "ENTRYPOINT [\"x\"]"]).cmd, Some(strings(&["new"])));
    }

    #[test]
    fn a_change_affects_nothing_else() {
        let base = ProcessConfig {
            env: strings(&["A=1", "UNSET"]),
            on_build: Some(strings(&["ENV B=2"])),
            ..ProcessConfig::default()
        };
        let expected = ProcessConfig {
            env: strings(&["A=1"]),
            on_build: Some(strings(&["ENV B=2", "USER x"])),
            ..ProcessConfig::default()
        };
        assert_eq!(changed(base, &["ONBUILD USER x"]), expected);
    }

    #[test]
    fn invalid_and_unsupported_instructions_are_rejected() {
        for (change, reason) in [
            ("HEALTHCHECK --interval=x CMD a", "--interval"),
            ("HEALTHCHECK --interval=1us CMD a", "1ms"),
            ("HEALTHCHECK --retries=1", "HEALTHCHECK requires"),
            ("HEALTHCHECK RUN a", "Unknown type \"RUN\""),
            ("HEALTHCHECK NONE x", "no arguments"),
            ("RUN x", "RUN is not a valid change command"),
            ("SHELL [\"x\"]", "SHELL is not a valid change command"),
            ("FROM x", "FROM is not a valid change command"),
            ("USER", "requires exactly one argument"),
            ("EXPOSE http", "invalid change \"EXPOSE http\": invalid port"),
            ("EXPOSE 80/x", "invalid port"),
            ("ENV ='x'", "can not be blank"),
            ("ENV A=1 B", "can't find = in \"B\""),
            ("ENV A", "must have two arguments"),
            ("LABEL a=\"b", "matching double-quote"),
            ("ENV A=\"${B:?is missing}\"", "B: is missing"),
            ("STOPSIGNAL SIGFOO", "invalid signal: SIGFOO"),
            ("ONBUILD FROM x", "FROM isn't allowed"),
        ] {
            let error =
                apply_changes(ProcessConfig::default(), &strings(&["USER a", change])).expect_err(change);
            let message = format!("{error}: {}", error.source().map(ToString::to_string).unwrap_or_default());
            assert!(message.contains(reason), "{change}: {message}");
        }
    }
}
