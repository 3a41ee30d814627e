//! Lint configuration in the form `skip=A,B;error=true;experimental=C`.

use super::Rule;
use crate::error::{InvalidFile, shown};
use crate::parse::check_in;

/// Lint configuration of a Dockerfile or instruction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checks {
    /// Rules to disable.
    pub skip: Rules,
    /// Experimental rules to enable.
    pub experimental: Rules,
    /// Whether warnings fail the build.
    pub error: bool,
}

/// A selection of lint rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rules {
    /// Every rule.
    All,
    /// The named rules. Unknown names are ignored.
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
    /// Parses the value of a `# check=` directive or of the `BUILDKIT_DOCKERFILE_CHECK` build argument. If
    /// both are present, the build argument overrides the directive.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidFile::Check`] if an option is unknown or lacks `=`, or if `error` is not a boolean.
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

    /// Returns whether a rule is enabled for an instruction, given the comments above it.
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
