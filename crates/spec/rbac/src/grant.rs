//! A grant: one line that gives rights, such as `deployer,label=team=a` or `use,kind=host-mount,name=/srv/shop`.

use crate::Labels;
use crate::name::{InvalidName, NameSyntax};
use crate::terms::{Kind, UnknownTerm, Verb};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The word for all verbs.
pub(crate) const ALL: &str = "all";
/// The longest grant, in bytes.
const MAX_GRANT_LEN: usize = 2048;

/// Gives verbs and roles. They hold for a thing that has one of the kinds, one of the names, and all of the labels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct Grant {
    /// Names of roles.
    pub roles: BTreeSet<String>,
    /// Verbs.
    pub verbs: BTreeSet<Verb>,
    /// Without any, the verbs are about what teams have, and the roles about all that they name.
    pub kinds: BTreeSet<Kind>,
    /// Whole names, or beginnings with a `*` after them. Without any, all names.
    pub names: BTreeSet<String>,
    /// Labels.
    pub labels: Labels,
}

/// A text that is no grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid grant {text:?}: {reason}")]
pub struct InvalidGrant {
    text: String,
    reason: Problem,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error("it has more than {MAX_GRANT_LEN} bytes")]
    TooLong,
    #[error("it has a control character")]
    ControlCharacter,
    #[error(transparent)]
    Role(#[from] InvalidName),
    #[error(transparent)]
    Kind(#[from] UnknownTerm),
    #[error("{0:?} needs a whole name, or a beginning with one * after it")]
    NamePattern(String),
    #[error("{0:?} needs the form label=KEY=VALUE")]
    Label(String),
    #[error("nothing has two values for the label {0}: give two grants")]
    ConflictingLabel(String),
    #[error("{0}= is unknown: expected kind=, label= or name=")]
    UnknownKey(String),
    #[error("it gives nothing: begin with a verb such as read, or a role such as viewer")]
    Empty,
    #[error("the verbs for {kind} are {}", verbs_of(*kind))]
    NoVerbFor { kind: Kind },
    #[error(
        "a path must begin with /, and must be whole, because a link in a folder below it could lead anywhere"
    )]
    HostPath,
}

fn verbs_of(kind: Kind) -> String {
    kind.verbs().iter().map(|verb| verb.as_str()).collect::<Vec<_>>().join(", ")
}

impl FromStr for Grant {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Self, InvalidGrant> {
        let mut grant = Self::default();
        let read = match text.len() {
            ..=MAX_GRANT_LEN => text.split(',').try_for_each(|word| grant.add(word.trim())),
            _ => Err(Problem::TooLong),
        };
        let text = || text.chars().take(200).collect();
        read.and_then(|()| grant.check())
            .map(|()| grant.in_usual_spelling())
            .map_err(|reason| InvalidGrant { text: text(), reason })
    }
}

impl Grant {
    fn add(&mut self, word: &str) -> Result<(), Problem> {
        if word.contains(char::is_control) {
            return Err(Problem::ControlCharacter);
        }
        match word.split_once('=') {
            None if word == ALL => self.verbs.extend(Verb::ALL),
            None => match Verb::ALL.iter().find(|verb| verb.as_str() == word) {
                Some(verb) => drop(self.verbs.insert(*verb)),
                None => {
                    NameSyntax::DEFAULT.check("role", word)?;
                    self.roles.insert(word.to_owned());
                }
            },
            Some(("kind", kind)) => {
                self.kinds.insert(kind.parse()?);
            }
            Some(("name", name)) => {
                if name.is_empty() || name.strip_suffix('*').unwrap_or(name).contains('*') {
                    return Err(Problem::NamePattern(word.to_owned()));
                }
                self.names.insert(name.to_owned());
            }
            Some(("label", label)) => {
                let pair = label.split_once('=').filter(|(key, _)| !key.is_empty());
                let (key, value) = pair.ok_or_else(|| Problem::Label(word.to_owned()))?;
                if self.labels.insert(key.to_owned(), value.to_owned()).is_some_and(|old| old != value) {
                    return Err(Problem::ConflictingLabel(key.to_owned()));
                }
            }
            Some((other, _)) => return Err(Problem::UnknownKey(other.to_owned())),
        }
        Ok(())
    }

    /// Names are compared as they are written.
    fn in_usual_spelling(self) -> Self {
        let usual = |name: &String| match Vec::from_iter(&self.kinds)[..] {
            [Kind::Capability] => name.to_ascii_uppercase().trim_start_matches("CAP_").to_owned(),
            [Kind::HostMount] => format!("/{}", name.trim_matches('/')),
            _ => name.clone(),
        };
        Self { names: self.names.iter().map(usual).collect(), ..self }
    }

    fn check(&self) -> Result<(), Problem> {
        if self.verbs.is_empty() && self.roles.is_empty() {
            return Err(Problem::Empty);
        }
        let is_idle = |kind: &&Kind| !kind.verbs().iter().any(|verb| self.verbs.contains(verb));
        if let Some(kind) = self.kinds.iter().find(is_idle).filter(|_| self.roles.is_empty()) {
            return Err(Problem::NoVerbFor { kind: *kind });
        }
        if self.kinds.contains(&Kind::HostMount)
            && self.names.iter().any(|name| name.ends_with('*') || !name.starts_with('/'))
        {
            return Err(Problem::HostPath);
        }
        Ok(())
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words: Vec<String> = self.roles.iter().cloned().collect();
        match self.verbs.len() == Verb::ALL.len() {
            true => words.push(ALL.to_owned()),
            false => words.extend(self.verbs.iter().map(ToString::to_string)),
        }
        words.extend(self.kinds.iter().map(|kind| format!("kind={kind}")));
        words.extend(self.labels.iter().map(|(key, value)| format!("label={key}={value}")));
        words.extend(self.names.iter().map(|name| format!("name={name}")));
        f.pad(&words.join(","))
    }
}

impl TryFrom<String> for Grant {
    type Error = InvalidGrant;

    fn try_from(text: String) -> Result<Self, InvalidGrant> {
        text.parse()
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> Self {
        grant.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_written_as_it_is_read() {
        let grant: Grant = "label=team=a=b, logs,viewer,read,kind=containers,name=shop-*".parse().unwrap();
        assert_eq!(grant.to_string(), "viewer,read,logs,kind=container,label=team=a=b,name=shop-*");
        assert_eq!(grant.to_string().parse(), Ok(grant));
        for (text, usual) in
            [("capability,name=cap_net_admin", "NET_ADMIN"), ("host-mount,name=/srv/", "/srv")]
        {
            assert_eq!(format!("use,kind={text}").parse::<Grant>().unwrap().names, [usual.to_owned()].into());
        }
        assert_eq!("all".parse::<Grant>().unwrap().to_string(), "all");
    }

    #[test]
    fn a_grant_that_would_not_do_what_it_says_is_refused() {
        for (text, reason) in [
            ("", "invalid name"),
            ("label=team=a", "gives nothing"),
            ("read,label=team", "KEY=VALUE"),
            ("read,label=team=a,label=team=b", "two grants"),
            ("read,team=a", "team= is unknown"),
            ("read,kind=pod", "is no kind"),
            ("read,name=*-db", "one * after it"),
            ("read,kind=privileged", "the verbs for privileged are use"),
            ("use,kind=host-mount,name=/srv/*", "must be whole"),
        ] {
            let error = text.parse::<Grant>().unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
