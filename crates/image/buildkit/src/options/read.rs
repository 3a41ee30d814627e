//! Parses the attributes of BuildKit's Dockerfile frontend.

use super::{Cache, CacheUse, Context, Network, Options, Subrequest};
use gantry_model::platform::Platform;
use serde::Deserialize;
use std::collections::BTreeMap;

/// A frontend attribute with an invalid value.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
#[error("build option {name}: {value:?} is not {wanted}")]
pub struct InvalidOption {
    name: String,
    value: String,
    wanted: Expected,
}

/// The kind of value that an option takes.
#[derive(Debug, Clone, Copy, thiserror::Error, PartialEq, Eq)]
enum Expected {
    #[error("a number of bytes")]
    Bytes,
    #[error("an integer")]
    Integer,
    #[error("a list of platforms such as linux/amd64,linux/arm64")]
    Platforms,
    #[error("a list of caches in JSON")]
    Caches,
    #[error("a list of hosts such as db=10.0.0.1,web=::1")]
    Hosts,
    #[error("host, none or default")]
    Network,
    #[error("a list of limits such as nofile=1024:2048")]
    Ulimits,
    #[error("a supported subrequest (lint, outline or targets)")]
    Subrequest,
}

/// An element of the JSON array in `cache-imports`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CacheImport {
    r#type: String,
    #[serde(default, deserialize_with = "gantry_model::nullable")]
    attrs: BTreeMap<String, String>,
}

impl Options {
    /// Parses frontend attributes. Unknown names are ignored, because clients also send attributes meant for
    /// other frontends.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidOption`] if a known attribute has a malformed value.
    pub fn read(attributes: &BTreeMap<String, String>) -> Result<Options, InvalidOption> {
        let mut options = Options::default();
        for (name, value) in attributes {
            let taken = match name.split_once(':') {
                Some((family, member)) => options.read_member(family, member, value),
                None => options.read_one(name, value),
            };
            taken.map_err(|wanted| InvalidOption {
                name: name.chars().take(100).collect(),
                value: value.chars().take(100).collect(),
                wanted,
            })?;
        }
        Ok(options)
    }

    fn read_member(&mut self, family: &str, member: &str, value: &str) -> Result<(), Expected> {
        let (member, value) = (member.to_owned(), value.to_owned());
        match family {
            "build-arg" => drop(self.build_args.insert(member, value)),
            "label" => drop(self.labels.insert(member, value)),
            "attest" => drop(self.attestations.insert(member, value)),
            "context" => drop(self.contexts.insert(member, Context::read(&value))),
            "local-sessionid" => drop(self.sessions.insert(member, value)),
            _ => {}
        }
        Ok(())
    }

    fn read_one(&mut self, name: &str, value: &str) -> Result<(), Expected> {
        let text = || Some(value.to_owned()).filter(|text| !text.is_empty());
        match name {
            "context" => self.context = Context::read(value),
            "contextkey" => self.context = Context::Directory(value.to_owned()),
            "contextsubdir" => self.context_dir = text(),
            "dockerfilekey" => {
                (self.dockerfile_directory, self.has_own_dockerfile) = (value.to_owned(), true)
            }
            "filename" if !value.is_empty() => value.clone_into(&mut self.dockerfile),
            "target" => self.target = text(),
            "platform" => self.platforms = list(value).map(platform).collect::<Result<_, _>>()?,
            "multi-platform" => self.always_index = value == "true" || value == "1",
            "rewrite-timestamp" => self.rewrites_times = value == "true",
            "image-resolve-mode" => self.pull = value == "pull",
            "no-cache" => self.cache = cache_use(value),
            "cache-imports" => self.cache_from = caches(value)?,
            "add-hosts" => self.hosts = list(value).map(host).collect::<Result<_, _>>()?,
            "force-network-mode" => self.network = network(value)?,
            "hostname" => self.hostname = text(),
            "shm-size" => self.shm_size = Some(value.parse().map_err(|_| Expected::Bytes)?),
            "ulimit" => self.ulimits = list(value).map(ulimit).collect::<Result<_, _>>()?,
            "cgroup-parent" => self.cgroup_parent = text(),
            "memory" => self.limits.memory = number(value)?,
            "memswap" => self.limits.memory_swap = number(value)?,
            "cpushares" => self.limits.cpu_shares = number(value)?,
            "cpuperiod" => self.limits.cpu_period = number(value)?,
            "cpuquota" => self.limits.cpu_quota = number(value)?,
            "cpusetcpus" => value.clone_into(&mut self.limits.cpuset_cpus),
            "cpusetmems" => value.clone_into(&mut self.limits.cpuset_mems),
            "requestid" => self.question = Some(question(value)?),
            _ => {}
        }
        Ok(())
    }
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(|part| part.trim_matches('"')).filter(|part| !part.is_empty())
}

fn number(text: &str) -> Result<i64, Expected> {
    text.parse().map_err(|_| Expected::Integer)
}

fn platform(text: &str) -> Result<Platform, Expected> {
    Platform::parse(text).map_err(|_| Expected::Platforms)
}

fn cache_use(stages: &str) -> CacheUse {
    match stages {
        "" => CacheUse::None,
        stages => CacheUse::Except(list(stages).map(str::to_owned).collect()),
    }
}

fn caches(text: &str) -> Result<Vec<Cache>, Expected> {
    let imports: Vec<CacheImport> = serde_json::from_str(text).map_err(|_| Expected::Caches)?;
    Ok(imports.into_iter().map(|import| Cache { kind: import.r#type, attributes: import.attrs }).collect())
}

fn host(text: &str) -> Result<(String, std::net::IpAddr), Expected> {
    let (name, address) = text.split_once('=').ok_or(Expected::Hosts)?;
    let address =
        address.trim_start_matches('[').trim_end_matches(']').parse().map_err(|_| Expected::Hosts)?;
    Ok((name.to_owned(), address))
}

fn network(text: &str) -> Result<Network, Expected> {
    match text {
        "" | "sandbox" | "default" => Ok(Network::Default),
        "host" => Ok(Network::Host),
        "none" => Ok(Network::None),
        _ => Err(Expected::Network),
    }
}

fn ulimit(text: &str) -> Result<(String, i64, i64), Expected> {
    let (name, limits) = text.split_once('=').ok_or(Expected::Ulimits)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    Ok((
        name.to_owned(),
        soft.parse().map_err(|_| Expected::Ulimits)?,
        hard.parse().map_err(|_| Expected::Ulimits)?,
    ))
}

fn question(text: &str) -> Result<Subrequest, Expected> {
    match text {
        "frontend.lint" => Ok(Subrequest::Lint),
        "frontend.outline" => Ok(Subrequest::Outline),
        "frontend.targets" => Ok(Subrequest::Targets),
        "frontend.subrequests.describe" => Ok(Subrequest::Describe),
        _ => Err(Expected::Subrequest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(attributes: &[(&str, &str)]) -> Result<Options, InvalidOption> {
        Options::read(
            &attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        )
    }

    #[test]
    fn options_of_docker_build_are_read() {
        let options = read(&[
            ("add-hosts", "db=10.0.0.1,web=::1"),
            ("build-arg:A", "1:2"),
            ("cache-imports", r#"[{"Type":"registry","Attrs":{"ref":"a"}},{"Type":"local","Attrs":null}]"#),
            ("context", "http://buildkit-session/abc"),
            ("context:base::linux/amd64", "input:0-base::linux/amd64"),
            ("filename", "sub/Dockerfile"),
            ("image-resolve-mode", "pull"),
            ("input-metadata:0-base", "{}"),
            ("no-cache", "one,two"),
            ("platform", "linux/amd64,linux/arm64"),
            ("ulimit", "nofile=100:200,core=0"),
        ])
        .unwrap();
        assert_eq!(options.hosts.len(), 2);
        assert_eq!(options.build_args["A"], "1:2");
        assert_eq!(options.cache_from[0].attributes["ref"], "a");
        assert_eq!(options.context, Context::Upload("abc".to_owned()));
        assert_eq!(options.contexts["base::linux/amd64"], Context::Input("0-base::linux/amd64".to_owned()));
        assert_eq!(options.dockerfile, "sub/Dockerfile");
        assert!(options.pull);
        assert_eq!(options.cache, CacheUse::Except(vec!["one".to_owned(), "two".to_owned()]));
        assert_eq!(options.platforms.len(), 2);
        assert_eq!(options.ulimits, [("nofile".to_owned(), 100, 200), ("core".to_owned(), 0, 0)]);
    }

    #[test]
    fn a_wrong_value_is_refused_by_the_option_s_name() {
        let refused = read(&[("shm-size", "64m")]).unwrap_err();
        assert_eq!(refused.to_string(), r#"build option shm-size: "64m" is not a number of bytes"#);
    }
}
