//! Global build arguments: the predefined platform arguments and `ARG`s before the first `FROM`.

use crate::budget::Budget;
use crate::error::{Error, InvalidPlan, shown};
use crate::expand::{Style, expand};
use crate::instruction::{Command, Dockerfile};
use crate::options::Options;
use crate::variables::Variables;
use gantry_model::platform::Platform;
use jiff::Timestamp;
use std::collections::BTreeMap;

const PROXIES: &[&str] = &["HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"];

/// Evaluates the global build arguments. If `build_args` is empty, the result holds each argument's default
/// value. The linter uses these default values.
pub(super) fn arguments(
    file: &Dockerfile,
    options: &Options,
    build_args: &BTreeMap<String, String>,
    budget: &mut Budget,
) -> Result<Variables, Error> {
    let mut known = platforms(file, options);
    for instruction in &file.globals {
        let Command::Arg(arguments) = &instruction.command else { continue };
        for (name, default) in arguments {
            if let Some(given) = build_args.get(name) {
                known.set(name, given);
            } else if let Some(default) = default {
                let expanded = expand(default, file.escape, Style::Word, &|name| known.get(name))
                    .map_err(|problem| Error::at(instruction.written.lines, problem))?;
                budget.spend(expanded.cost)?;
                known.set(name, &expanded.text);
            }
        }
    }
    Ok(known)
}

/// Returns predefined arguments such as `BUILDPLATFORM` and `TARGETARCH`. Build arguments can override them.
fn platforms(file: &Dockerfile, options: &Options) -> Variables {
    let last = file.stages.last().and_then(|stage| stage.name());
    let stage = options.target.clone().filter(|target| !target.is_empty()).or(last);
    let mut known = Variables::default();
    let mut set = |name: String, value: &str| {
        let value = options.build_args.get(&name).map_or(value, String::as_str);
        known.set(&name, value);
    };
    for (kind, platform) in [("BUILD", &options.build_platform), ("TARGET", &options.target_platform)] {
        let Platform { os, architecture, variant } = platform;
        set(format!("{kind}PLATFORM"), &platform.to_string());
        set(format!("{kind}OS"), os);
        set(format!("{kind}OSVERSION"), "");
        set(format!("{kind}ARCH"), architecture);
        set(format!("{kind}VARIANT"), variant.as_deref().unwrap_or_default());
    }
    set("TARGETSTAGE".to_owned(), stage.as_deref().unwrap_or("default"));
    known
}

/// Converts the proxy build arguments to `NAME=value` environment entries. Each argument produces two
/// entries, one with an uppercase name and one with a lowercase name.
pub(super) fn proxies(build_args: &BTreeMap<String, String>) -> Vec<String> {
    let mut found = Vec::new();
    for name in PROXIES {
        let given = build_args.iter().rfind(|(key, _)| key.eq_ignore_ascii_case(name));
        if let Some((_, value)) = given.filter(|(_, value)| !value.is_empty()) {
            found.extend([format!("{name}={value}"), format!("{}={value}", name.to_ascii_lowercase())]);
        }
    }
    found
}

/// Parses `SOURCE_DATE_EPOCH` as a Unix timestamp in seconds.
pub(super) fn epoch(options: &Options, globals: &Variables) -> Result<Option<Timestamp>, Error> {
    let name = "SOURCE_DATE_EPOCH";
    let given = options.build_args.get(name).map(String::as_str).or(globals.get(name));
    let Some(text) = given.filter(|text| !text.is_empty()) else { return Ok(None) };
    let time = text.parse().ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.map(Some).ok_or_else(|| Error::new(InvalidPlan::Epoch(shown(text))))
}
