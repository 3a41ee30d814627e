//! The `filters` parameter: `{"label":{"a=b":true}}`, or in the old form `{"label":["a=b"]}`.

use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The error returned for an invalid `filters` parameter.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    /// The parameter is not JSON of the expected shape.
    #[error("invalid filter: {0}")]
    Malformed(#[source] serde_json::Error),
    /// The endpoint does not support this filter.
    #[error("invalid filter '{0}'")]
    Unknown(String),
    /// The value is invalid for the filter.
    #[error("invalid filter '{name}={value}'")]
    BadValue {
        /// Filter name.
        name: String,
        /// The rejected value.
        value: String,
    },
}

/// A set of named filters. An object must match every filter in the set.
///
/// If a filter has several values, the object must match at least one value. The `label` filter is an
/// exception, because the object must match all of its values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, BTreeSet<String>>);

impl Filters {
    /// Parses the `filters` parameter. An empty string means no filters.
    ///
    /// # Errors
    ///
    /// Returns [`FilterError::Malformed`] if `text` is not JSON in either supported form.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Values {
            Set(BTreeMap<String, bool>),
            List(Vec<String>),
            None(()),
        }
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let raw: Option<BTreeMap<String, Values>> =
            serde_json::from_str(text).map_err(FilterError::Malformed)?;
        let values = |values| match values {
            Values::Set(set) => set.into_iter().filter(|(_, on)| *on).map(|(value, _)| value).collect(),
            Values::List(list) => list.into_iter().collect(),
            Values::None(()) => BTreeSet::new(),
        };
        Ok(Self(raw.unwrap_or_default().into_iter().map(|(name, set)| (name, values(set))).collect()))
    }

    /// Adds `value` to the filter `name`.
    pub fn add(&mut self, name: &str, value: &str) {
        self.0.entry(name.to_owned()).or_default().insert(value.to_owned());
    }

    /// Serializes the filters as the value of the `filters` parameter.
    pub fn to_json(&self) -> String {
        let sets: BTreeMap<&String, BTreeMap<&String, bool>> = self
            .0
            .iter()
            .map(|(name, set)| (name, set.iter().map(|value| (value, true)).collect()))
            .collect();
        serde_json::to_string(&sets).unwrap_or_default()
    }

    /// Checks that only supported filters are used.
    ///
    /// # Errors
    ///
    /// Returns [`FilterError::Unknown`] for the first name that is not in `known`.
    pub fn only(self, known: &[&str]) -> Result<Self, FilterError> {
        match self.0.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => Err(FilterError::Unknown(name.clone())),
            None => Ok(self),
        }
    }

    /// Returns whether no filters are set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the filter `name` has any values.
    pub fn has(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|set| !set.is_empty())
    }

    /// Iterates over the values of the filter `name`.
    pub fn values<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.0.get(name).into_iter().flatten().map(String::as_str)
    }

    /// Returns the first value of the filter `name`, in sorted order.
    pub fn one(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.first().map(String::as_str)
    }

    /// Iterates over all filter names and their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = &str>)> {
        self.0.iter().map(|(name, set)| (name.as_str(), set.iter().map(String::as_str)))
    }

    /// Returns a map from filter name to values, for use by crates that do not depend on `gantry_api`.
    pub fn to_lists(&self) -> BTreeMap<String, Vec<String>> {
        self.0.iter().map(|(name, set)| (name.clone(), set.iter().cloned().collect())).collect()
    }

    /// Returns the value of a boolean filter, or `None` if it is not set.
    ///
    /// # Errors
    ///
    /// Returns [`FilterError::BadValue`] if the filter has no boolean value, or has both true and false.
    pub fn flag(&self, name: &str) -> Result<Option<bool>, FilterError> {
        if !self.0.contains_key(name) {
            return Ok(None);
        }
        let has = |words: [&str; 2]| self.values(name).any(|value| words.contains(&value));
        match (has(["1", "true"]), has(["0", "false"])) {
            (true, false) => Ok(Some(true)),
            (false, true) => Ok(Some(false)),
            // Neither true nor false was given, or both were.
            _ => {
                let value = self.values(name).collect::<Vec<_>>().join(" ");
                Err(FilterError::BadValue { name: name.to_owned(), value })
            }
        }
    }

    /// Returns whether `text` equals a value of the filter `name`. If that filter is not set, returns `true`.
    pub fn exact(&self, name: &str, text: &str) -> bool {
        !self.has(name) || self.values(name).any(|value| value == text)
    }

    /// Returns whether `text` contains a value of the filter `name`. If that filter is not set, returns
    /// `true`.
    pub fn part(&self, name: &str, text: &str) -> bool {
        !self.has(name) || self.values(name).any(|value| text.contains(value))
    }

    /// Returns whether `text` starts with a value of the filter `name`. If that filter is not set, returns
    /// `true`.
    pub fn prefix(&self, name: &str, text: &str) -> bool {
        !self.has(name) || self.values(name).any(|value| text.starts_with(value))
    }

    /// Returns whether `labels` match every `label` filter (`key` or `key=value`) and no `label!` filter.
    pub fn labels(&self, labels: &BTreeMap<String, String>) -> bool {
        let fits = |wanted: &str| match wanted.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|have| have == value),
            None => labels.contains_key(wanted),
        };
        self.values("label").all(fits) && !self.values("label!").any(fits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_read() {
        let new = Filters::parse(r#"{"label":{"a=b":true,"c":true,"d":false},"name":{"x":true}}"#).unwrap();
        let old = Filters::parse(r#"{"label":["a=b","c"],"name":["x"]}"#).unwrap();
        assert_eq!(new, old);
        assert_eq!(Filters::parse(&new.to_json()).unwrap(), new);
        assert!(Filters::parse("{").is_err());
        assert!(Filters::parse(r#"{"a":7}"#).is_err());
        assert!(Filters::parse("null").unwrap().is_empty());
    }

    #[test]
    fn labels_must_all_fit() {
        let filters = Filters::parse(r#"{"label":["a=b","c"]}"#).unwrap();
        let labels =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        assert!(filters.labels(&labels(&[("a", "b"), ("c", "")])));
        assert!(!filters.labels(&labels(&[("a", "x"), ("c", "")])));
        assert!(!filters.labels(&labels(&[("a", "b")])));
        assert!(!Filters::parse(r#"{"label!":["a"]}"#).unwrap().labels(&labels(&[("a", "b")])));
    }

    #[test]
    fn switches_are_clear_or_refused() {
        let read = |text: &str| Filters::parse(text).unwrap().flag("dangling").ok();
        assert_eq!(read(r#"{"dangling":["true"]}"#), Some(Some(true)));
        assert_eq!(read(r#"{"dangling":{"0":true}}"#), Some(Some(false)));
        assert_eq!(read("{}"), Some(None));
        for unclear in [r#"["yes"]"#, "[]", r#"["1","0"]"#] {
            assert_eq!(read(&format!(r#"{{"dangling":{unclear}}}"#)), None, "{unclear}");
        }
    }

    #[test]
    fn unknown_filters_are_refused() {
        let error = Filters::parse(r#"{"colour":["red"]}"#).unwrap().only(&["name"]).unwrap_err();
        assert_eq!(error.to_string(), "invalid filter 'colour'");
    }
}
