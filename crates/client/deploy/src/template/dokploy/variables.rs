//! Turns the variables and helpers of a Dokploy template into parameters.

use crate::error::{Error, Result};
use crate::template::{Kind, MAX_PARAMETERS, Parameter, is_printable};
use jiff::Timestamp;
use std::collections::BTreeMap;

/// How many bytes of text the substitutions in one template may produce.
const MAX_BYTES: usize = 8 << 20;
/// How deeply variables may refer to others.
const MAX_DEPTH: usize = 16;
/// The helper for a hostname, and the variable that stands in for it.
const DOMAIN: &str = "domain";
/// The parameter that replaces `http` in the application's own URLs.
const SCHEME: &str = "url_scheme";

/// Returns a valid parameter name that resembles `text`.
pub(super) fn identifier(text: &str) -> String {
    let start = text.trim_start_matches(|it: char| !it.is_ascii_alphabetic());
    if start.is_empty() {
        "value".to_owned()
    } else {
        start.replace(|it: char| !it.is_ascii_alphanumeric(), "_")
    }
}

/// Marks a reference to a parameter. A file may have others with the same name, for a shell.
pub(super) const PARAMETER: char = '=';

fn reference(parameter: &str) -> String {
    format!("${{{PARAMETER}{parameter}}}")
}

/// Returns the parameter if `text` is exactly a reference to one.
fn parameter_in(text: &str) -> Option<&str> {
    referenced(text)?.strip_prefix(PARAMETER)
}

/// Returns `NAME` if `text` is exactly `${NAME}`.
fn referenced(text: &str) -> Option<&str> {
    text.strip_prefix("${")?.strip_suffix('}').filter(|it| !it.contains('}'))
}

/// The number of bytes that substitutions have produced.
#[derive(Default)]
pub(super) struct Budget(usize);

impl Budget {
    fn spend(&mut self, bytes: usize) -> Result<()> {
        self.0 += bytes;
        match self.0 {
            ..=MAX_BYTES => Ok(()),
            _ => Err(Error::invalid(format!("the variables expand to more than {MAX_BYTES} bytes"))),
        }
    }

    /// Replaces each `${NAME}` for which `lookup` has a value.
    pub fn substitute(
        &mut self,
        text: &str,
        mut lookup: impl FnMut(&mut Self, &str) -> Result<Option<String>>,
    ) -> Result<String> {
        let mut pieces = text.split("${");
        let mut result = pieces.next().unwrap_or_default().to_owned();
        self.spend(text.len())?;
        for piece in pieces {
            let (name, rest) = piece.split_once('}').unwrap_or_default();
            match if name.is_empty() { None } else { lookup(self, name)? } {
                Some(value) => {
                    self.spend(value.len())?;
                    result.extend([&value, rest]);
                }
                None => result.extend(["${", piece]),
            }
        }
        Ok(result)
    }
}

/// Collects the parameters that a template's texts need.
#[derive(Default)]
pub(super) struct Resolver {
    definitions: BTreeMap<String, String>,
    /// The resolved text of each variable that was used.
    resolved: BTreeMap<String, String>,
    /// Hostnames that the template has made up, such as `api.${main}`, and the parameters that replace them.
    replaced: Vec<(String, String)>,
    /// The variables that are being resolved.
    stack: Vec<String>,
    parameters: Vec<Parameter>,
    budget: Budget,
}

impl Resolver {
    pub fn new(mut definitions: BTreeMap<String, String>) -> Self {
        definitions.entry(DOMAIN.to_owned()).or_insert_with(|| format!("${{{DOMAIN}}}"));
        Self { definitions, ..Self::default() }
    }

    /// Returns the parameters, with the required ones first.
    pub fn into_parameters(mut self) -> Vec<Parameter> {
        self.parameters.sort_by_key(|it| (it.kind == Kind::Password, !it.default.is_null()));
        self.parameters
    }

    /// Adds a parameter with an unused name like `name`, and returns that name.
    fn add(&mut self, name: &str, parameter: Parameter) -> Result<String> {
        if self.parameters.len() >= MAX_PARAMETERS {
            return Err(Error::invalid(format!("a template can have at most {MAX_PARAMETERS} variables")));
        }
        let base = identifier(&name.replace("COMPOSE_", ""));
        let is_free = |name: &String| self.parameters.iter().all(|it| !it.name.eq_ignore_ascii_case(name));
        let name = std::iter::once(base.clone()).chain((2..).map(|it| format!("{base}_{it}"))).find(is_free);
        let name = name.unwrap_or(base);
        self.parameters.push(Parameter { name: name.clone(), ..parameter });
        Ok(name)
    }

    fn kind(&self, text: &str) -> Option<Kind> {
        self.parameters.iter().find(|it| Some(&*it.name) == parameter_in(text)).map(|it| it.kind)
    }

    /// Returns the parameter for the `host` of a domain. The user chooses all of it, because a part from the
    /// template could make it another application's. Call this before [`Self::resolve`].
    pub fn hostname(&mut self, host: &str, service: &str, is_taken: impl Fn(&str) -> bool) -> Result<String> {
        let variable = |text: &str| Some(self.definitions.get_key_value(referenced(text)?)?.0.clone());
        let is_alias = |name: &String| variable(&self.definitions[name]).filter(|it| it != DOMAIN);
        let variable = std::iter::successors(variable(host), is_alias).take(MAX_DEPTH).last();
        let known = match &variable {
            Some(name) => self.resolved.get(name),
            None => self.replaced.iter().find(|(text, _)| text == host).map(|(_, it)| it),
        };
        let known = known.and_then(|it| parameter_in(it)).map(str::to_owned);
        if let Some(name) = known.clone().filter(|it| !is_taken(it)) {
            return Ok(name);
        }
        let description = format!("The hostname of the service {}", service.escape_debug());
        let parameter = Parameter { kind: Kind::Hostname, description, ..Parameter::default() };
        let variable = variable.filter(|_| known.is_none());
        let name = self.add(&variable.clone().unwrap_or_else(|| format!("{service}_domain")), parameter)?;
        match variable {
            Some(variable) => drop(self.resolved.insert(variable, reference(&name))),
            None if known.is_none() && host.contains(['.', '$']) => {
                self.replaced.push((host.to_owned(), reference(&name)));
            }
            None => {}
        }
        Ok(name)
    }

    /// Returns `text` with references to parameters in place of variables and helpers. A new parameter for a
    /// helper is named after `owner`.
    pub fn resolve(&mut self, text: &str, owner: &str) -> Result<String> {
        let mut text = text.to_owned();
        for (host, parameter) in &self.replaced {
            self.budget.spend(text.matches(host).count() * parameter.len())?;
            text = replace_word(&text, host, parameter);
        }
        let mut budget = std::mem::take(&mut self.budget);
        let resolved = budget.substitute(&text, |budget, name| {
            // Variables that are resolved on the way use the same budget.
            std::mem::swap(budget, &mut self.budget);
            let value = self.lookup(name, owner);
            std::mem::swap(budget, &mut self.budget);
            value
        });
        self.budget = budget;
        self.with_scheme(resolved?)
    }

    /// Dokploy starts with plain HTTP, but Gantry redirects to HTTPS as soon as it has a certificate.
    fn with_scheme(&mut self, text: String) -> Result<String> {
        let mut pieces = text.split("http://");
        let mut result = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (host, rest) = piece.split_at(piece.find('}').map_or(0, |at| at + 1));
            if self.kind(host) != Some(Kind::Hostname) || rest.starts_with(':') {
                result.extend(["http://", piece]);
                continue;
            }
            if self.kind(&reference(SCHEME)).is_none() {
                let parameter = Parameter {
                    kind: Kind::Choice,
                    description: "The scheme of the application's URLs".to_owned(),
                    default: "https".into(),
                    options: vec!["https".to_owned(), "http".to_owned()],
                    ..Parameter::default()
                };
                self.add(SCHEME, parameter)?;
            }
            result.extend([&reference(SCHEME), "://", piece]);
        }
        Ok(result)
    }

    /// Like [`Self::resolve`], but makes a constant or a hostname the parameter `name`.
    pub fn define(&mut self, name: &str, text: &str) -> Result<String> {
        let is_hostname = referenced(text) == Some(DOMAIN) && self.stack.last().is_some_and(|it| it == name);
        let is_replaced = self.replaced.iter().any(|(host, _)| text.contains(host));
        let parameter = if is_hostname {
            Parameter { kind: Kind::Hostname, ..Parameter::default() }
        } else if !text.contains("${") && is_printable(text) && !is_replaced {
            Parameter { default: text.into(), ..Parameter::default() }
        } else {
            return self.resolve(text, name);
        };
        self.add(name, parameter).map(|name| reference(&name))
    }

    fn lookup(&mut self, name: &str, owner: &str) -> Result<Option<String>> {
        if let Some(resolved) = self.resolved.get(name) {
            return Ok(Some(resolved.clone()));
        }
        // In `password = "${password}"`, the reference is to the helper.
        let definition = self.definitions.get(name).filter(|_| self.stack.iter().all(|it| it != name));
        let Some(definition) = definition.cloned() else { return self.helper(name, owner) };
        if self.stack.len() >= MAX_DEPTH {
            return Err(Error::invalid(format!(
                "the variables are nested more than {MAX_DEPTH} levels deep"
            )));
        }
        self.stack.push(name.to_owned());
        let resolved = self.define(name, &definition)?;
        self.stack.pop();
        self.resolved.insert(name.to_owned(), resolved.clone());
        Ok(Some(resolved))
    }

    fn helper(&mut self, call: &str, owner: &str) -> Result<Option<String>> {
        let (helper, argument) = call.split_once(':').unwrap_or((call, ""));
        // `${password:-default}` is meant for a shell.
        if argument.starts_with(['-', '?']) {
            return Ok(None);
        }
        let length = argument.parse::<u16>().ok().filter(|it| *it > 0).map(usize::from);
        let password =
            |format| Parameter { kind: Kind::Password, show: true, format, ..Parameter::default() };
        let with_default = |default: &str| Parameter { default: default.into(), ..Parameter::default() };
        let time = |time: Timestamp| match helper {
            "timestamps" => time.as_second().to_string(),
            _ => time.as_millisecond().to_string(),
        };
        let parameter = match helper {
            "password" => password(format!("alphanumeric:{}", length.unwrap_or(16))),
            "base64" => password(format!("base64:{}", length.unwrap_or(32))),
            "hash" => password(format!("hex:{}", length.unwrap_or(8))),
            "uuid" => password("uuid".to_owned()),
            // A token with an unknown key is only a random string.
            "jwt" if argument.is_empty() || length.is_some() => {
                password(format!("hex:{}", 2 * length.unwrap_or(32)))
            }
            "jwt" => password(self.token(argument)?),
            // A made-up address could be a stranger's, who would get the mail that resets the password.
            "email" => with_default("admin@example.com"),
            "username" => with_default("gantry"),
            "randomPort" => Parameter { kind: Kind::Port, ..Parameter::default() },
            "timestamp" | "timestamps" | "timestampms" if argument.is_empty() => {
                with_default(&time(Timestamp::now()))
            }
            "timestamps" | "timestampms" => {
                let parsed = argument.parse().or_else(|_| format!("{argument}T00:00Z").parse());
                return parsed
                    .map(|it| Some(time(it)))
                    .map_err(|_| Error::invalid(format!("invalid time in {call:?}")));
            }
            _ => return Ok(None),
        };
        self.add(owner, parameter).map(|name| Some(reference(&name)))
    }

    /// Returns the format for `${jwt:KEY[:CLAIMS]}`, whose arguments are variables.
    fn token(&mut self, arguments: &str) -> Result<String> {
        let invalid =
            |reason| Error::invalid(format!("cannot generate {:?}: {reason}", format!("jwt:{arguments}")));
        let (key, claims) = arguments.split_once(':').unwrap_or((arguments, ""));
        let variable =
            self.definitions.contains_key(key).then(|| self.lookup(key, key)).transpose()?.flatten();
        let key = variable.filter(|it| self.kind(it) == Some(Kind::Password));
        let key = key.ok_or_else(|| invalid("the key must be a generated variable"))?;
        if self.stack.len() >= MAX_DEPTH {
            return Err(invalid("its variables are nested too deeply"));
        }
        let text = self.definitions.get(claims).map_or("{}", String::as_str).to_owned();
        self.stack.push(claims.to_owned());
        let text = self.resolve(&text, claims)?;
        self.stack.pop();
        let claims = serde_json::from_str::<serde_json::Value>(&text).ok().filter(|_| !text.contains("${"));
        let claims = claims.ok_or_else(|| invalid("the claims must be constant JSON"))?;
        Ok(format!("jwt:{}:{claims}", parameter_in(&key).unwrap_or_default()))
    }
}

/// Replaces `host` where it is not the end of a longer hostname.
fn replace_word(text: &str, host: &str, replacement: &str) -> String {
    let mut pieces = text.split(host);
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let is_part = result.ends_with(|it: char| it.is_ascii_alphanumeric() || it == '-' || it == '.');
        result.extend([if is_part { host } else { replacement }, piece]);
    }
    result
}
