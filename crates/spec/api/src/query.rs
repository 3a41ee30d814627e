//! Query string parsing, compatible with Go's `net/url` and Docker's handlers.

use crate::filters::{FilterError, Filters};
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The error returned for a missing or invalid query parameter.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// A number was expected.
    #[error("invalid value {value:?} for parameter {name}: expected an integer")]
    NotNumber {
        /// Parameter name.
        name: String,
        /// The rejected value.
        value: String,
    },
    /// A boolean was expected.
    #[error("invalid value {value:?} for parameter {name}: expected true or false")]
    NotSwitch {
        /// Parameter name.
        name: String,
        /// The rejected value.
        value: String,
    },
    /// JSON was expected.
    #[error("invalid value for parameter {name}: {source}")]
    NotJson {
        /// Parameter name.
        name: String,
        /// The underlying parse error.
        source: serde_json::Error,
    },
    /// A required parameter is missing.
    #[error("parameter {0} is missing")]
    Missing(String),
    /// The filters are malformed.
    #[error(transparent)]
    Filters(#[from] FilterError),
}

/// A request's query parameters, in their original order. A name may occur more than once.
///
/// The query tracks which parameters have been read (see [`Self::unread`]). Clones share this state.
#[derive(Debug, Clone, Default)]
pub struct Query(Arc<[Parameter]>);

#[derive(Debug)]
struct Parameter {
    name: String,
    value: String,
    is_read: AtomicBool,
}

impl Parameter {
    fn read(&self) -> &str {
        self.is_read.store(true, Ordering::Relaxed);
        &self.value
    }
}

impl Query {
    /// Parses a query string without its leading `?`. Malformed escapes are left unchanged.
    pub fn parse(text: &str) -> Self {
        let decode = |part: &str| {
            let spaced = part.replace('+', " ");
            percent_decode_str(&spaced).decode_utf8_lossy().into_owned()
        };
        let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Parameter { name: decode(name), value: decode(value), is_read: AtomicBool::new(false) }
        });
        Self(pairs.collect())
    }

    /// Returns the parameter's first value, if present.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|parameter| parameter.name == name).map(Parameter::read)
    }

    /// Returns the parameter's first value, unless it is empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Returns the value of a required parameter.
    ///
    /// # Errors
    ///
    /// Returns [`QueryError::Missing`] if the parameter is absent or empty.
    pub fn required(&self, name: &str) -> Result<&str, QueryError> {
        self.text(name).ok_or_else(|| QueryError::Missing(name.to_owned()))
    }

    /// Iterates over all values of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |parameter| parameter.name == name).map(Parameter::read)
    }

    /// Returns the names of nonempty parameters that have not been read.
    pub fn unread(&self) -> impl Iterator<Item = &str> {
        let is_unread = |parameter: &&Parameter| {
            !parameter.value.is_empty() && !parameter.is_read.load(Ordering::Relaxed)
        };
        self.0.iter().filter(is_unread).map(|parameter| parameter.name.as_str())
    }

    /// Parses a boolean leniently, like most Docker handlers. Absent, empty, `0`, `no`, `false` and `none`
    /// are false; anything else is true.
    pub fn flag(&self, name: &str) -> bool {
        let value = self.get(name).unwrap_or("").trim().to_ascii_lowercase();
        !matches!(value.as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// Like [`Self::flag`], but returns `default` if the parameter is absent. An empty value is still false.
    pub fn flag_or(&self, name: &str, default: bool) -> bool {
        self.get(name).map_or(default, |_| self.flag(name))
    }

    /// Parses a boolean strictly, like Docker's swarm endpoints. Absent and empty values are false.
    ///
    /// # Errors
    ///
    /// Returns [`QueryError::NotSwitch`] for any other value that Go's `strconv.ParseBool` rejects.
    pub fn strict_flag(&self, name: &str) -> Result<bool, QueryError> {
        match self.get(name).unwrap_or("") {
            "" => Ok(false),
            value => gantry_model::boolean::parse(value)
                .ok_or_else(|| QueryError::NotSwitch { name: name.to_owned(), value: value.to_owned() }),
        }
    }

    /// Parses an integer parameter. Returns `None` if it is absent or empty.
    ///
    /// # Errors
    ///
    /// Returns [`QueryError::NotNumber`] if the value does not parse as a `T`.
    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, QueryError> {
        match self.text(name) {
            None => Ok(None),
            Some(value) => match value.parse() {
                Ok(number) => Ok(Some(number)),
                Err(_) => Err(QueryError::NotNumber { name: name.to_owned(), value: value.to_owned() }),
            },
        }
    }

    /// Parses a parameter whose value is JSON. Returns `None` if the parameter is absent, empty or `null`. Go
    /// clients send `null` for a list that is not set.
    ///
    /// # Errors
    ///
    /// Returns [`QueryError::NotJson`] if the value does not deserialize as a `T`.
    pub fn json<T: serde::de::DeserializeOwned>(&self, name: &str) -> Result<Option<T>, QueryError> {
        match self.text(name) {
            None => Ok(None),
            Some(value) => serde_json::from_str(value)
                .map_err(|source| QueryError::NotJson { name: name.to_owned(), source }),
        }
    }

    /// Parses the `filters` parameter.
    ///
    /// # Errors
    ///
    /// Returns [`QueryError::Filters`] if the value is malformed.
    pub fn filters(&self) -> Result<Filters, QueryError> {
        Ok(Filters::parse(self.get("filters").unwrap_or(""))?)
    }
}

/// Collects names and values that are already decoded.
impl<'a> FromIterator<(&'a str, &'a str)> for Query {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Self {
        let parameter = |(name, value): (&str, &str)| Parameter {
            name: name.to_owned(),
            value: value.to_owned(),
            is_read: AtomicBool::new(false),
        };
        Self(pairs.into_iter().map(parameter).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_and_may_repeat() {
        let query = Query::parse("names=a%2Fb%3A1&names=c+d&all&size=0&t=5&x=");
        assert_eq!(query.all("names").collect::<Vec<_>>(), ["a/b:1", "c d"]);
        assert_eq!(query.get("all"), Some(""));
        assert!(!query.flag("all"));
        assert!(!query.flag("size"));
        assert_eq!(query.number::<i64>("t").unwrap(), Some(5));
        assert_eq!(query.number::<i64>("x").unwrap(), None);
        assert!(query.required("nope").is_err());
    }

    #[test]
    fn switches_follow_dockers_rule() {
        for (text, expect) in [("1", true), ("true", true), ("False", false), ("none", false), ("yes", true)]
        {
            assert_eq!(Query::parse(&format!("f={text}")).flag("f"), expect, "{text}");
        }
        assert!(Query::parse("").flag_or("f", true));
        assert!(!Query::parse("f=").flag_or("f", true) && !Query::parse("f=NO").flag_or("f", true));
        for (text, expect) in [("t", Some(true)), ("False", Some(false)), ("", Some(false)), ("yes", None)] {
            assert_eq!(Query::parse(&format!("f={text}")).strict_flag("f").ok(), expect, "{text}");
        }
    }

    #[test]
    fn a_bad_number_is_named() {
        let error = Query::parse("h=tall").number::<u16>("h").unwrap_err().to_string();
        assert_eq!(error, "invalid value \"tall\" for parameter h: expected an integer");
    }
}
