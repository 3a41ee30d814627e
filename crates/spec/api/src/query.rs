//! Query strings as Go's `net/url` and Docker's handlers read them.

use crate::filters::{FilterError, Filters};
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Why a parameter is refused.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// A number was expected.
    #[error("invalid value {value:?} of parameter {name}: expected a whole number")]
    NotNumber {
        /// Parameter.
        name: String,
        /// What came.
        value: String,
    },
    /// Yes or no was expected.
    #[error("invalid value {value:?} of parameter {name}: expected true or false")]
    NotSwitch {
        /// Parameter.
        name: String,
        /// What came.
        value: String,
    },
    /// JSON was expected.
    #[error("invalid value of parameter {name}: {source}")]
    NotJson {
        /// Parameter.
        name: String,
        /// What the parser says.
        source: serde_json::Error,
    },
    /// A needed parameter is absent.
    #[error("parameter {0} is missing")]
    Missing(String),
    /// The filters are malformed.
    #[error(transparent)]
    Filters(#[from] FilterError),
}

/// The parameters of a request, in their order; a name may occur several times. Clones share what was asked for.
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
    /// Parses the part behind `?`. Malformed escapes stay as they are.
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

    /// The first value, if the parameter is there.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|parameter| parameter.name == name).map(Parameter::read)
    }

    /// The first value that is not empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// The value of a parameter that the request needs.
    pub fn required(&self, name: &str) -> Result<&str, QueryError> {
        self.text(name).ok_or_else(|| QueryError::Missing(name.to_owned()))
    }

    /// All values.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |parameter| parameter.name == name).map(Parameter::read)
    }

    /// The names of the values that nobody has asked for. Empty values say nothing, and are left out.
    pub fn unread(&self) -> impl Iterator<Item = &str> {
        let is_unread = |parameter: &&Parameter| {
            !parameter.value.is_empty() && !parameter.is_read.load(Ordering::Relaxed)
        };
        self.0.iter().filter(is_unread).map(|parameter| parameter.name.as_str())
    }

    /// A switch as Docker reads most of them: absent, empty, `0`, `no`, `false` and `none` are off,
    /// everything else is on.
    pub fn flag(&self, name: &str) -> bool {
        let value = self.get(name).unwrap_or("").trim().to_ascii_lowercase();
        !matches!(value.as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// A switch with another default when it is absent. Empty is off.
    pub fn flag_or(&self, name: &str, default: bool) -> bool {
        self.get(name).map_or(default, |_| self.flag(name))
    }

    /// A switch in the cluster's requests, which accept only Go's words for true and false. Absent and empty
    /// are off.
    pub fn strict_flag(&self, name: &str) -> Result<bool, QueryError> {
        match self.get(name).unwrap_or("") {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            value => Err(QueryError::NotSwitch { name: name.to_owned(), value: value.to_owned() }),
        }
    }

    /// A whole number.
    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, QueryError> {
        match self.text(name) {
            None => Ok(None),
            Some(value) => match value.parse() {
                Ok(number) => Ok(Some(number)),
                Err(_) => Err(QueryError::NotNumber { name: name.to_owned(), value: value.to_owned() }),
            },
        }
    }

    /// A JSON value. Go's clients write `null` for a list that they have not set.
    pub fn json<T: serde::de::DeserializeOwned>(&self, name: &str) -> Result<Option<T>, QueryError> {
        match self.text(name) {
            None => Ok(None),
            Some(value) => serde_json::from_str(value)
                .map_err(|source| QueryError::NotJson { name: name.to_owned(), source }),
        }
    }

    /// The `filters` parameter.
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
        assert_eq!(error, "invalid value \"tall\" of parameter h: expected a whole number");
    }
}
