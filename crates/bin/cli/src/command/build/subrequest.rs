//! `--check` and `--call`: frontend subrequests, which analyze a Dockerfile without building it.

use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::syntax;
use crate::table;
use gantry_model::build::Report;
use serde_json::Value;

/// A frontend subrequest and its output options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subrequest {
    /// BuildKit request ID, such as `frontend.lint`.
    pub id: &'static str,
    /// Whether to print the result as JSON.
    is_json: bool,
    /// Whether to exit with status 0 even if problems are found.
    ignores_status: bool,
}

const LINT: &str = "frontend.lint";
const OUTLINE: &str = "frontend.outline";
const TARGETS: &str = "frontend.targets";
const LIST: &str = "frontend.subrequests.describe";

impl Subrequest {
    /// Parses `METHOD[,format=json][,ignorestatus]`. Returns `None` for the `build` method.
    pub fn parse(text: &str) -> Result<Option<Subrequest>> {
        let mut question = Subrequest { id: "", is_json: false, ignores_status: false };
        for field in syntax::fields(text)? {
            match field.split_once('=').unwrap_or((&field, "true")) {
                ("build", _) | ("", _) => return Ok(None),
                ("check" | "lint" | LINT, _) => question.id = LINT,
                ("outline" | OUTLINE, _) => question.id = OUTLINE,
                ("targets" | TARGETS, _) => question.id = TARGETS,
                ("subrequests.describe" | LIST, _) => question.id = LIST,
                ("format", format) => question.is_json = format == "json",
                ("ignorestatus", value) => question.ignores_status = syntax::boolean("ignorestatus", value)?,
                _ => {
                    let known = "build, check, outline or targets";
                    return Err(Error::invalid(format!(
                        "invalid --call {text:?}: unknown method {field:?}: expected {known}"
                    )));
                }
            }
        }
        if question.id.is_empty() {
            return Err(Error::invalid(format!("invalid --call {text:?}: no method specified")));
        }
        Ok(Some(question))
    }

    /// Prints the report and propagates its exit status, unless `ignorestatus` is set.
    pub fn answer(&self, report: &Report) -> Result<()> {
        let Report { json, text, status } = report;
        let source =
            |source| Error::Answer { operation: format!("analyze the Dockerfile ({})", self.id), source };
        let document: Value = serde_json::from_str(json).map_err(source)?;
        if self.is_json {
            table::line(json.trim_end());
        } else {
            table::out(&self.shown(&document, text));
        }
        if let Some(message) = document["buildError"]["message"].as_str() {
            let line = document.pointer("/buildError/location/ranges/0/start/line");
            let location = line.map(|line| format!(" (line {line})")).unwrap_or_default();
            return Err(Error::Stream(format!("ERROR: {message}{location}")));
        }
        if self.ignores_status { Ok(()) } else { Error::exit((*status).into()) }
    }

    fn shown(&self, document: &Value, text: &str) -> String {
        match self.id {
            LINT => match document.list("warnings").len() {
                0 => "Check complete, no warnings found.\n".to_owned(),
                1 => format!("Check complete, 1 warning has been found!\n\n{text}"),
                count => format!("Check complete, {count} warnings have been found!\n\n{text}"),
            },
            OUTLINE => outline(document),
            TARGETS => {
                let row = |target: &Value| {
                    let name = Some(target.text("name")).filter(|name| !name.is_empty()).unwrap_or("<none>");
                    let mark = if target.flag("default") { " (default)" } else { "" };
                    vec![format!("{name}{mark}"), target.text("description").to_owned()]
                };
                section(&["TARGET", "DESCRIPTION"], document.list("targets").iter().map(row))
            }
            _ => text.to_owned(),
        }
    }
}

/// Formats a target's build arguments, secrets, SSH agents and cache mounts as tables.
fn outline(document: &Value) -> String {
    let texts = |entry: &Value, fields: &[&str]| -> Vec<String> {
        let field = |field: &&str| match entry.at(field) {
            Value::Bool(true) => "yes".to_owned(),
            _ => entry.text(field).to_owned(),
        };
        fields.iter().map(field).collect()
    };
    let mut parts = Vec::new();
    let name = document.text("name");
    if !name.is_empty() {
        parts.push(format!("TARGET: {name}\n"));
    }
    for (list, head, fields) in [
        ("args", &["BUILD ARG", "VALUE", "DESCRIPTION"][..], &["name", "value", "description"][..]),
        ("secrets", &["SECRET", "REQUIRED"], &["name", "required"]),
        ("ssh", &["SSH", "REQUIRED"], &["name", "required"]),
        ("cache", &["CACHE MOUNT"], &["ID"]),
    ] {
        let entries = document.list(list);
        if !entries.is_empty() {
            parts.push(section(head, entries.iter().map(|entry| texts(entry, fields))));
        }
    }
    parts.join("\n")
}

fn section(head: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let head = head.iter().map(|&text| text.to_owned()).collect();
    table::align(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn question(text: &str) -> Subrequest {
        Subrequest::parse(text).unwrap().unwrap()
    }

    #[test]
    fn questions_have_the_names_of_buildx() {
        assert_eq!(Subrequest::parse("build").unwrap(), None);
        assert_eq!(question("check"), question("lint"));
        let json = question("outline,format=json,ignorestatus=true");
        assert_eq!(json, Subrequest { id: OUTLINE, is_json: true, ignores_status: true });
        assert!(Subrequest::parse("dance").unwrap_err().sentence().contains("dance"));
        assert!(Subrequest::parse("format=json").is_err());
    }

    #[test]
    fn answers_are_printed_for_people() {
        let shown = question("check").shown(&json!({"warnings": [{}, {}]}), "text\n");
        assert_eq!(shown, "Check complete, 2 warnings have been found!\n\ntext\n");
        let document = json!({"name": "app", "args": [{"name": "V", "value": "1", "description": "version"}],
            "secrets": [{"name": "token", "required": true}], "ssh": [], "cache": null});
        let expected = "TARGET: app\n\nBUILD ARG   VALUE     DESCRIPTION\nV           1         version\n\n\
            SECRET    REQUIRED\ntoken     yes\n";
        assert_eq!(question("outline").shown(&document, ""), expected);
        let document =
            json!({"targets": [{"name": "a"}, {"name": "", "default": true, "description": "all"}]});
        let expected = "TARGET             DESCRIPTION\na                  \n<none> (default)   all\n";
        assert_eq!(question("targets").shown(&document, ""), expected);
    }
}
