//! Parses the arguments of each instruction type.

use super::{files, flags, flags::Flags, json, run, words};
use crate::error::{InvalidFlag, InvalidInstruction, shown};
use crate::instruction::{Command, CommandLine, From, Heredoc, SourceText};
use gantry_model::container::{HealthCheck, HealthTest};
use gantry_model::duration;
use gantry_model::suggest;
use std::time::Duration;

const KEYWORDS: &[&str] = &[
    "ADD",
    "ARG",
    "CMD",
    "COPY",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "FROM",
    "HEALTHCHECK",
    "LABEL",
    "MAINTAINER",
    "ONBUILD",
    "RUN",
    "SHELL",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];

/// A parsed statement.
pub(super) enum Parsed {
    /// A `FROM` instruction, which starts a stage.
    From(From),
    /// Any other instruction.
    Command(Command),
}

/// Parses a statement's flags and arguments.
pub(super) fn read(
    written: &SourceText,
    heredocs: Vec<Heredoc>,
    escape: char,
) -> Result<Parsed, InvalidInstruction> {
    let rest = written.text[written.keyword.len()..].trim();
    let (flags, text) = flags::split(rest, escape);
    let command = match written.keyword.to_ascii_uppercase().as_str() {
        "FROM" => return from(flags, text).map(Parsed::From),
        "ADD" => Command::Add(files::add(flags, text, heredocs)?),
        "COPY" => Command::Copy(files::copy(flags, text, heredocs)?),
        "RUN" => Command::Run(run::run(flags, text, heredocs)?),
        "ONBUILD" => Command::OnBuild(on_build(written, text, heredocs, escape)?),
        "HEALTHCHECK" => Command::HealthCheck(health_check(flags, text)?),
        // Docker has always ignored flags on these two instructions.
        "ARG" => Command::Arg(words::arguments(text, escape)?),
        "STOPSIGNAL" => Command::StopSignal(one("STOPSIGNAL", text)?),
        keyword => {
            let command = simple(keyword, written, text, escape)?;
            flags.finish()?;
            command
        }
    };
    Ok(Parsed::Command(command))
}

/// Parses an instruction that takes no flags.
fn simple(
    keyword: &str,
    written: &SourceText,
    text: &str,
    escape: char,
) -> Result<Command, InvalidInstruction> {
    Ok(match keyword {
        "CMD" => Command::Cmd(command_line(text)?),
        "ENTRYPOINT" => Command::Entrypoint(command_line(text)?),
        "ENV" => Command::Env(words::pairs("ENV", text, escape)?),
        "LABEL" => Command::Label(words::pairs("LABEL", text, escape)?),
        "MAINTAINER" => Command::Maintainer(one("MAINTAINER", text)?),
        "USER" => Command::User(one("USER", text)?),
        "WORKDIR" => Command::WorkDir(one("WORKDIR", text)?),
        "SHELL" => match json::list(text)? {
            Some(shell) if !shell.is_empty() => Command::Shell(shell),
            None if !text.is_empty() => return Err(InvalidInstruction::ShellNotJson),
            _ => return Err(InvalidInstruction::NoArgument("SHELL")),
        },
        "EXPOSE" => {
            let mut ports = some("EXPOSE", words::plain(text))?;
            ports.sort();
            Command::Expose(ports)
        }
        "VOLUME" => {
            let paths = some("VOLUME", json::list(text)?.unwrap_or_else(|| words::plain(text)))?;
            let paths: Vec<String> = paths.iter().map(|path| path.trim().to_owned()).collect();
            if paths.iter().any(String::is_empty) {
                return Err(InvalidInstruction::EmptyVolume);
            }
            Command::Volume(paths)
        }
        _ => {
            let hint = suggest::like_buildkit_ignoring_case(&written.keyword, KEYWORDS.iter().copied());
            return Err(InvalidInstruction::Unknown { word: shown(&written.keyword), hint });
        }
    })
}

fn one(keyword: &'static str, text: &str) -> Result<String, InvalidInstruction> {
    if text.is_empty() { Err(InvalidInstruction::NotOneArgument(keyword)) } else { Ok(text.to_owned()) }
}

fn some(keyword: &'static str, words: Vec<String>) -> Result<Vec<String>, InvalidInstruction> {
    if words.is_empty() { Err(InvalidInstruction::NoArgument(keyword)) } else { Ok(words) }
}

/// Parses a command in exec or shell form.
pub(super) fn command_line(text: &str) -> Result<CommandLine, InvalidInstruction> {
    Ok(json::list(text)?.map_or_else(|| CommandLine::Shell(text.to_owned()), CommandLine::Exec))
}

fn from(mut flags: Flags, text: &str) -> Result<From, InvalidInstruction> {
    let mut words = words::plain(text).into_iter();
    let (base, rest) = (words.next(), words.collect::<Vec<_>>());
    let base = base.ok_or(InvalidInstruction::FromArguments)?;
    let name = match <[String; 2]>::try_from(rest) {
        Ok([keyword, name]) if keyword.eq_ignore_ascii_case("as") => {
            if !is_stage_name(&name) {
                return Err(InvalidInstruction::StageName(shown(&name)));
            }
            Some((keyword, name))
        }
        Err(rest) if rest.is_empty() => None,
        _ => return Err(InvalidInstruction::FromArguments),
    };
    let platform = flags.text("platform")?.filter(|platform| !platform.is_empty());
    flags.finish()?;
    Ok(From { base, platform, name })
}

fn is_stage_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
}

/// Validates an `ONBUILD` trigger and returns its source text, which is stored in the image config.
fn on_build(
    written: &SourceText,
    text: &str,
    heredocs: Vec<Heredoc>,
    escape: char,
) -> Result<String, InvalidInstruction> {
    let keyword = text.split_whitespace().next().ok_or(InvalidInstruction::NoArgument("ONBUILD"))?;
    match keyword.to_ascii_uppercase().as_str() {
        "ONBUILD" => return Err(InvalidInstruction::OnBuildChain),
        word @ ("FROM" | "MAINTAINER") => return Err(InvalidInstruction::OnBuildTrigger(word.to_owned())),
        _ => {}
    }
    let mut trigger = text.to_owned();
    for heredoc in &heredocs {
        trigger.extend(["\n", &heredoc.content, &heredoc.name]);
    }
    // Report syntax errors now rather than in downstream builds.
    let inner = SourceText { keyword: keyword.to_owned(), text: text.to_owned(), ..written.clone() };
    read(&inner, heredocs, escape)?;
    Ok(trigger)
}

fn health_check(mut flags: Flags, text: &str) -> Result<HealthCheck, InvalidInstruction> {
    let (kind, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let rest = rest.trim_start();
    let test = match kind.to_ascii_uppercase().as_str() {
        "" => return Err(InvalidInstruction::NoArgument("HEALTHCHECK")),
        "NONE" if rest.is_empty() => {
            return Ok(HealthCheck { test: Some(HealthTest::Off), ..HealthCheck::default() });
        }
        "NONE" => return Err(InvalidInstruction::HealthNoneArguments),
        "CMD" => match command_line(rest)? {
            CommandLine::Shell(line) if !line.is_empty() => HealthTest::Shell(line),
            CommandLine::Exec(arguments) if !arguments.is_empty() => HealthTest::Exec(arguments),
            _ => return Err(InvalidInstruction::HealthNoCommand),
        },
        other => return Err(InvalidInstruction::HealthType(shown(other))),
    };
    let health = HealthCheck {
        test: Some(test),
        interval: time(&mut flags, "interval")?,
        timeout: time(&mut flags, "timeout")?,
        start_period: time(&mut flags, "start-period")?,
        start_interval: time(&mut flags, "start-interval")?,
        retries: retries(&mut flags)?,
    };
    flags.finish()?;
    Ok(health)
}

/// Parses a duration flag. Zero is treated as unset.
fn time(flags: &mut Flags, name: &'static str) -> Result<Option<Duration>, InvalidFlag> {
    let Some(value) = flags.text(name)?.filter(|value| !value.is_empty()) else { return Ok(None) };
    match duration::parse(&value) {
        Ok(Duration::ZERO) => Ok(None),
        Ok(time) if time >= Duration::from_millis(1) => Ok(Some(time)),
        _ => Err(InvalidFlag::Value {
            name,
            value: shown(&value),
            expected: "a duration of at least 1ms, such as 30s",
        }),
    }
}

fn retries(flags: &mut Flags) -> Result<Option<u32>, InvalidFlag> {
    let Some(value) = flags.text("retries")?.filter(|value| !value.is_empty()) else { return Ok(None) };
    match value.parse::<i32>().ok().and_then(|number| u32::try_from(number).ok()) {
        Some(number) => Ok(Some(number).filter(|number| *number != 0)),
        None => Err(InvalidFlag::Value { name: "retries", value: shown(&value), expected: "a number" }),
    }
}
