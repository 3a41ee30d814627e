//! Parses `fields.txt`, which lists every API field with a verdict on how it is handled.

use serde_json::{Value, json};

/// A row of `fields.txt`.
pub struct Row {
    /// How the field is handled, such as `acts` or `warned`.
    pub verdict: &'static str,
    /// The path of the field within the request body.
    path: Vec<&'static str>,
    /// A value that differs from the default.
    value: Value,
    /// The original line.
    pub line: &'static str,
}

/// Returns the rows for one request.
pub fn about(request: &str) -> Vec<Row> {
    let all = include_str!("fields.txt");
    let part = all.split("\n== ").find_map(|part| part.strip_prefix(request)?.strip_prefix('\n'));
    part.unwrap_or_else(|| panic!("nothing about {request}"))
        .lines()
        .filter(|line| !line.is_empty())
        .map(row)
        .collect()
}

fn row(line: &'static str) -> Row {
    let (verdict, rest) = line.split_once(' ').expect(line);
    let (path, value) = if rest.starts_with('{') { ("", rest) } else { rest.split_once(' ').expect(line) };
    let path = path.split('.').filter(|key| !key.is_empty()).collect();
    Row { verdict, path, value: serde_json::from_str(value).expect(line), line }
}

impl Row {
    /// Builds a request body that contains only this row's value.
    pub fn body(&self) -> Value {
        self.path.iter().rev().fold(self.value.clone(), |value, key| json!({ *key: value }))
    }

    /// Returns the paths of all leaf keys.
    pub fn keys(&self) -> Vec<Vec<String>> {
        let mut found = Vec::new();
        leaves(&self.body(), &mut Vec::new(), &mut found);
        found
    }
}

fn leaves(value: &Value, path: &mut Vec<String>, found: &mut Vec<Vec<String>>) {
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                path.push(key.clone());
                leaves(value, path, found);
                path.pop();
            }
        }
        Value::Array(list) if list.iter().any(Value::is_object) => {
            list.iter().for_each(|value| leaves(value, path, found));
        }
        _ => found.push(path.clone()),
    }
}

/// Returns whether `whole` contains everything in `part`.
pub fn has(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => {
            part.iter().all(|(key, value)| whole.get(key).is_some_and(|found| has(found, value)))
        }
        (Value::Array(whole), Value::Array(part)) => {
            whole.len() == part.len() && whole.iter().zip(part).all(|(whole, part)| has(whole, part))
        }
        _ => whole == part,
    }
}
