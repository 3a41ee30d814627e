//! Reads the list of the API's fields with a verdict on each (`fields.txt`).

use serde_json::{Value, json};

/// A line of the list.
pub struct Row {
    /// `acts`, `warned` and so on.
    pub verdict: &'static str,
    /// The keys that lead from the body to the value.
    path: Vec<&'static str>,
    /// A value that differs from the default.
    value: Value,
    /// The original line.
    pub line: &'static str,
}

/// The lines about one request.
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
    /// A body that contains only this value.
    pub fn body(&self) -> Value {
        self.path.iter().rev().fold(self.value.clone(), |value, key| json!({ *key: value }))
    }

    /// The paths of all innermost keys.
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

/// Whether `whole` contains everything in `part`.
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
