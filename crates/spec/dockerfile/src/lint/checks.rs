//! Checks say which rules count, and whether a warning is an error: `skip=A,B;error=true;experimental=C`.

use super::Rule;
use crate::error::{InvalidFile, shown};
use crate::parse::check_in;

/// Which rules count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checks {
    /// Rules that are off.
    pub skip: Rules,
    /// Experimental rules that are on.
    pub experimental: Rules,
    /// Each warning is an error.
    pub error: bool,
}

/// Some rules, or all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rules {
    /// Every rule.
    All,
    /// These, by name. Names that nobody knows do no harm.
    Only(Vec<String>),
}

impl Default for Rules {
    fn default() -> Self {
        Rules::Only(Vec::new())
    }
}

impl Rules {
    fn parse(text: &str) -> Rules {
        match text.trim() {
            "all" => Rules::All,
            names => Rules::Only(names.split(',').map(|name| name.trim().to_owned()).collect()),
        }
    }

    fn has(&self, rule: Rule) -> bool {
        match self {
            Rules::All => true,
            Rules::Only(names) => names.iter().any(|name| name == rule.name()),
        }
    }
}

impl Checks {
    /// Reads the value of `# check=`, or of the build argument `BUILDKIT_DOCKERFILE_CHECK`, which beats it.
    pub fn parse(text: &str) -> Result<Checks, InvalidFile> {
        let mut checks = Checks::default();
        for option in text.split(';').filter(|option| !option.trim().is_empty()) {
            let invalid = || InvalidFile::Check(shown(option));
            let (key, value) = option.split_once('=').ok_or_else(invalid)?;
            match (key.trim(), value.trim()) {
                ("skip", rules) => checks.skip = Rules::parse(rules),
                ("experimental", rules) => checks.experimental = Rules::parse(rules),
                ("error", "true" | "1") => checks.error = true,
                ("error", "false" | "0") => checks.error = false,
                _ => return Err(invalid()),
            }
        }
        Ok(checks)
    }

    /// Whether a rule counts for an instruction that has these comments above it.
    pub(super) fn allow(&self, rule: Rule, comments: &[String]) -> bool {
        let own = comments.iter().find_map(|comment| check_in(comment));
        let own = own.and_then(|text| Checks::parse(text).ok()).unwrap_or_default();
        match rule.is_experimental() {
            true => self.experimental.has(rule) || own.experimental.has(rule),
            false => !self.skip.has(rule) && !own.skip.has(rule),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_turned_off_for_the_file_or_for_one_instruction() {
        let allow = |checks: &str, comment: &str, rule| {
            Checks::parse(checks).unwrap().allow(rule, &["text".to_owned(), comment.to_owned()])
        };
        assert!(allow("error=true", "", Rule::UndefinedVar));
        assert!(!allow("skip=FromAsCasing, UndefinedVar;error=true", "", Rule::UndefinedVar));
        assert!(!allow("", "check=skip=all // for a reason", Rule::UndefinedVar));
        assert!(!allow("", "", Rule::InvalidDefinitionDescription));
        assert!(allow("skip=all;experimental=all", "", Rule::InvalidDefinitionDescription));
        for bad in ["skip", "error=maybe", "what=1"] {
            assert!(Checks::parse(bad).is_err(), "{bad}");
        }
    }
}
