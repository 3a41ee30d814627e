//! `--check` and `--call`: frontend subrequests, which analyze a Dockerfile without building it.

use crate::error::{Error, Result};
use crate::syntax;
use crate::table;
use gantry_model::build::Report;
use serde::Deserialize;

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
        // The list of subrequests is an array, and is shown as the daemon has formatted it.
        let document =
            if self.id == LIST { Document::default() } else { serde_json::from_str(json).map_err(source)? };
        if self.is_json {
            table::line(json.trim_end());
        } else {
            table::out(&self.shown(&document, text));
        }
        if let Some(BuildError { message, location }) = &document.build_error {
            let location =
                location.ranges.first().map(|it| format!(" (line {})", it.start.line)).unwrap_or_default();
            return Err(Error::Stream(format!("ERROR: {message}{location}")));
        }
        if self.ignores_status { Ok(()) } else { Error::exit((*status).into()) }
    }

    fn shown(&self, document: &Document, text: &str) -> String {
        match self.id {
            LINT => match document.warnings.iter().flatten().count() {
                0 => "Check complete, no warnings found.\n".to_owned(),
                1 => format!("Check complete, 1 warning has been found!\n\n{text}"),
                count => format!("Check complete, {count} warnings have been found!\n\n{text}"),
            },
            OUTLINE => outline(document),
            TARGETS => {
                let row = |Entry { name, default, description, .. }: &Entry| {
                    let name = if name.is_empty() { "<none>" } else { name };
                    vec![format!("{name}{}", if *default { " (default)" } else { "" }), description.clone()]
                };
                section(&["TARGET", "DESCRIPTION"], document.targets.iter().flatten().map(row))
            }
            _ => text.to_owned(),
        }
    }
}

/// BuildKit's result of a subrequest, as far as it is shown.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Document {
    name: String,
    warnings: Option<Vec<serde::de::IgnoredAny>>,
    targets: Option<Vec<Entry>>,
    args: Option<Vec<Entry>>,
    secrets: Option<Vec<Entry>>,
    ssh: Option<Vec<Entry>>,
    cache: Option<Vec<Entry>>,
    build_error: Option<BuildError>,
}

/// A target, argument, secret or mount.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    #[serde(alias = "ID")]
    name: String,
    value: String,
    description: String,
    default: bool,
    required: bool,
}

#[derive(Deserialize)]
struct BuildError {
    message: String,
    #[serde(default, deserialize_with = "gantry_model::nullable")]
    location: Location,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Location {
    ranges: Vec<Range>,
}

#[derive(Deserialize)]
struct Range {
    start: Position,
}

#[derive(Deserialize)]
struct Position {
    line: u64,
}

fn outline(document: &Document) -> String {
    let required = |it: &Entry| vec![it.name.clone(), if it.required { "yes" } else { "" }.to_owned()];
    let mut parts =
        Vec::from_iter((!document.name.is_empty()).then(|| format!("TARGET: {}\n", document.name)));
    let mut add = |entries: &Option<Vec<Entry>>, head: &[&str], row: fn(&Entry) -> Vec<String>| {
        parts.extend(entries.iter().filter(|it| !it.is_empty()).map(|it| section(head, it.iter().map(row))));
    };
    add(&document.args, &["BUILD ARG", "VALUE", "DESCRIPTION"], |it| {
        vec![it.name.clone(), it.value.clone(), it.description.clone()]
    });
    add(&document.secrets, &["SECRET", "REQUIRED"], required);
    add(&document.ssh, &["SSH", "REQUIRED"], required);
    add(&document.cache, &["CACHE MOUNT"], |it| vec![it.name.clone()]);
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
        let list = Report { json: r#"[{"name": "a"}]"#.into(), text: String::new(), status: 0 };
        question("subrequests.describe").answer(&list).unwrap();
        let parse = |json| serde_json::from_value(json).unwrap();
        let shown = question("check").shown(&parse(json!({"warnings": [{}, {}]})), "text\n");
        assert_eq!(shown, "Check complete, 2 warnings have been found!\n\ntext\n");
        let document = json!({"name": "app", "args": [{"name": "V", "value": "1", "description": "version"}],
            "secrets": [{"name": "token", "required": true}], "ssh": [], "cache": null});
        let expected = "TARGET: app\n\nBUILD ARG   VALUE     DESCRIPTION\nV           1         version\n\n\
            SECRET    REQUIRED\ntoken     yes\n";
        assert_eq!(question("outline").shown(&parse(document), ""), expected);
        let document =
            json!({"targets": [{"name": "a"}, {"name": "", "default": true, "description": "all"}]});
        let expected = "TARGET             DESCRIPTION\na                  \n<none> (default)   all\n";
        assert_eq!(question("targets").shown(&parse(document), ""), expected);
    }
}
