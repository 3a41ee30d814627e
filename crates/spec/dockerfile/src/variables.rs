//! Insertion-ordered variable map.

use std::collections::HashMap;

/// Estimated memory overhead per variable, in bytes.
const OVERHEAD: usize = 64;

/// An insertion-ordered set of variables with constant-time lookup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variables {
    list: Vec<(String, String)>,
    indices: HashMap<String, usize>,
    bytes: usize,
}

impl Variables {
    /// Parses `KEY=value` entries. The last entry for a key wins.
    pub fn from_lines(lines: &[String]) -> Variables {
        let mut variables = Variables::default();
        for line in lines {
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            variables.set(name, value);
        }
        variables
    }

    /// Formats the variables as `KEY=value` entries.
    pub fn to_lines(&self) -> Vec<String> {
        self.list.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Returns the value of a variable, if it is set.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.indices.get(name).map(|place| self.list[*place].1.as_str())
    }

    /// Sets a variable. An existing variable keeps its position.
    pub fn set(&mut self, name: &str, value: &str) {
        match self.indices.get(name) {
            Some(place) => {
                let old = &mut self.list[*place].1;
                self.bytes = self.bytes - old.len() + value.len();
                value.clone_into(old);
            }
            None => {
                self.indices.insert(name.to_owned(), self.list.len());
                self.list.push((name.to_owned(), value.to_owned()));
                self.bytes += name.len() + value.len() + OVERHEAD;
            }
        }
    }

    /// Returns the names in insertion order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.list.iter().map(|(name, _)| name.as_str())
    }

    /// Returns the approximate memory size in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_that_is_set_again_keeps_its_place() {
        let mut variables = Variables::from_lines(&["A=1".into(), "B=x=y".into(), "A=22".into(), "C".into()]);
        variables.set("B", "");
        assert_eq!(variables.to_lines(), ["A=22", "B=", "C="]);
        assert_eq!(variables.get("A"), Some("22"));
        assert_eq!(variables.get("D"), None);
        assert_eq!(variables.bytes(), "A22BC".len() + 3 * OVERHEAD);
    }
}
