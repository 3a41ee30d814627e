//! Schema validation. If there are several errors, the earliest in source order is reported.

use super::resources::FILE;
use super::shape::{BOOL, INTEGER, Keys, Kinds, NULL, NUMBER, STRING, Shape};
use crate::error::{Cause, Fault, Within};
use crate::tree::{Map, Node, Value};
use gantry_model::suggest::nearest;
use std::collections::HashSet;

/// Maximum list length for which duplicates are found by pairwise comparison. Hashing is faster for longer
/// lists.
const MAX_LINEAR_SCAN: usize = 16;

/// Validates a Compose document, either one file or the merged result, against the schema.
pub fn check(model: &Node) -> Result<(), Fault> {
    shape(model, &FILE)
}

/// Accumulator that keeps the error with the earliest source position.
#[derive(Default)]
struct FirstError(Option<Fault>);

impl FirstError {
    fn add(&mut self, result: Result<(), Fault>) {
        if let Err(fault) = result
            && self.0.as_ref().is_none_or(|first| fault.at < first.at)
        {
            self.0 = Some(fault);
        }
    }

    fn result(self) -> Result<(), Fault> {
        self.0.map_or(Ok(()), Err)
    }
}

fn shape(node: &Node, allowed: &Shape) -> Result<(), Fault> {
    match (allowed, &node.value) {
        (Shape::Either(shapes), _) => {
            let found = shapes.iter().find(|shape| fits(node, shape));
            found.map_or_else(|| Err(wrong(node, allowed)), |found| shape(node, found))
        }
        _ if !fits(node, allowed) => Err(wrong(node, allowed)),
        (Shape::Word(words), Value::Text(text)) if !words.contains(&text.as_ref()) => {
            let hint = nearest(text, words.iter().copied());
            let words = words.iter().map(|word| (*word).to_owned()).collect();
            Err(node.fault(Cause::Word { found: text.to_string(), words, hint }))
        }
        (Shape::Like(is_like, expected), Value::Text(text)) if !is_like(text) => {
            Err(node.fault(Cause::form(expected, text)))
        }
        (Shape::Range(least, most), Value::Int(value)) if !(least..=most).contains(&value) => {
            Err(node.fault(Cause::Range { value: *value, least: *least, most: *most }))
        }
        (Shape::Keys(keys), Value::Map(map)) => known(node, map, keys),
        (Shape::Map(inner), Value::Map(map)) => each(map, inner),
        (Shape::Names(inner), Value::Map(map)) => names(map).and_then(|()| each(map, inner)),
        (Shape::List(inner), Value::List(list)) => items(list, inner),
        (Shape::Distinct(inner), Value::List(list)) => items(list, inner).and_then(|()| distinct(list)),
        _ => Ok(()),
    }
}

fn fits(node: &Node, shape: &Shape) -> bool {
    match (shape, &node.value) {
        (Shape::Scalar(Kinds(kinds)), value) => kinds & kind(value) != 0,
        (Shape::Either(shapes), _) => shapes.iter().any(|shape| fits(node, shape)),
        (Shape::Word(_) | Shape::Like(..), Value::Text(_))
        | (Shape::Range(..), Value::Text(_) | Value::Int(_))
        | (Shape::List(_) | Shape::Distinct(_), Value::List(_))
        | (Shape::Keys(_) | Shape::Map(_) | Shape::Names(_), Value::Map(_)) => true,
        (Shape::Range(..), Value::Float(value)) => value.fract() == 0.0,
        _ => false,
    }
}

fn kind(value: &Value) -> u8 {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOL,
        Value::Int(_) | Value::Large(_) => INTEGER,
        Value::Float(value) if value.fract() == 0.0 => INTEGER | NUMBER,
        Value::Float(_) => NUMBER,
        Value::Text(_) => STRING,
        Value::Time(_) | Value::List(_) | Value::Map(_) => 0,
    }
}

fn wrong(node: &Node, allowed: &Shape) -> Fault {
    let mut expected = Vec::new();
    describe(allowed, &mut expected);
    expected.dedup();
    let found = match &node.value {
        Value::Time(text) => format!("the date {text}; enclose it in quotes"),
        value => value.kind().to_owned(),
    };
    let expected = match expected.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} or {last}", rest.join(", ")),
        _ => expected.concat(),
    };
    node.fault(Cause::Type { expected, found })
}

fn describe(shape: &Shape, words: &mut Vec<&'static str>) {
    match shape {
        Shape::Scalar(Kinds(kinds)) => {
            let whole = if kinds & NUMBER == 0 { "an integer" } else { "" };
            for (kind, word) in [
                (STRING, "a string"),
                (INTEGER, whole),
                (NUMBER, "a number"),
                (BOOL, "a boolean"),
                (NULL, "null"),
            ] {
                words.extend((kinds & kind != 0 && !word.is_empty()).then_some(word));
            }
        }
        Shape::Word(_) | Shape::Like(..) => words.push("a string"),
        Shape::Range(..) => words.push("an integer"),
        Shape::List(_) | Shape::Distinct(_) => words.push("a list"),
        Shape::Keys(_) | Shape::Map(_) | Shape::Names(_) => words.push("a map"),
        Shape::Either(shapes) => shapes.iter().for_each(|shape| describe(shape, words)),
    }
}

/// Returns whether a value looks like a service definition. Used to recognize files in the version 1 format,
/// which defined services at the top level.
fn is_service(node: &Node) -> bool {
    node.get("image").is_some() || node.get("build").is_some()
}

fn known(node: &Node, map: &Map, keys: &Keys) -> Result<(), Fault> {
    let mut first = FirstError::default();
    for (key, value) in map {
        let found = keys.known.iter().find(|(known, _)| *known == key.as_ref());
        let extension = keys.extensible && key.starts_with("x-");
        match found {
            Some((_, inner)) => first.add(shape(value, inner).within(key)),
            None if extension => {}
            None if keys.known.iter().any(|(known, _)| *known == "services") && is_service(value) => {
                first.add(Err(Fault::new(value.key, Cause::Outside(key.to_string()))));
            }
            None => {
                let hint = nearest(key, keys.known.iter().map(|(known, _)| *known));
                first.add(Err(Fault::new(value.key, Cause::Unknown { key: key.to_string(), hint })));
            }
        }
    }
    let missing = keys.required.iter().find(|key| !map.contains_key(**key));
    first.add(missing.map_or(Ok(()), |key| Err(node.fault(Cause::Missing((*key).to_owned())))));
    first.result()
}

fn each(map: &Map, inner: &Shape) -> Result<(), Fault> {
    let mut first = FirstError::default();
    map.iter().for_each(|(key, value)| first.add(shape(value, inner).within(key)));
    first.result()
}

fn names(map: &Map) -> Result<(), Fault> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let wrong = map.iter().find(|(name, _)| name.is_empty() || !name.chars().all(is_part));
    let reason = |name| Cause::form("a name of letters, digits, '.', '_' and '-'", name);
    wrong.map_or(Ok(()), |(name, value)| Err(Fault::new(value.key, reason(name))))
}

fn items(list: &[Node], inner: &Shape) -> Result<(), Fault> {
    let mut first = FirstError::default();
    list.iter().enumerate().for_each(|(index, item)| first.add(shape(item, inner).within(index)));
    first.result()
}

fn distinct(list: &[Node]) -> Result<(), Fault> {
    let repeated = if list.len() <= MAX_LINEAR_SCAN {
        (1..list.len()).find(|index| list[..*index].contains(&list[*index]))
    } else {
        let mut seen = HashSet::new();
        list.iter().position(|item| !seen.insert(print(item)))
    };
    repeated.map_or(Ok(()), |index| Err(list[index].fault(Cause::Repeated)).within(index))
}

/// Serializes a node to a string for duplicate detection.
fn print(node: &Node) -> String {
    match &node.value {
        Value::Map(map) => {
            map.iter().map(|(key, value)| format!("{key:?}:{},", print(value))).collect::<String>() + "}"
        }
        Value::List(list) => list.iter().map(print).collect::<String>() + "]",
        Value::Int(value) => format!("{},", *value as f64),
        Value::Text(text) => format!("{text:?},"),
        value => format!("{value},"),
    }
}
