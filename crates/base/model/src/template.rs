//! The subset of Go's `text/template` commonly used with Docker, for `--format` and service specs.
//!
//! Supports fields, `index`, pipelines, variables, `if`/`else`/`with`/`range`, comparisons and Docker's
//! functions (`json`, `join`, `split`, `upper`, `lower`, `title`, `pad`, `truncate`, `println`, `printf`,
//! `table`). A missing field is an error, because an empty result would silently break scripts.

mod parse;
mod run;

pub use run::Budget;

use serde_json::Value;
use std::convert::Infallible;
use std::fmt::Display;

/// A template parsing or execution error.
#[derive(Debug, thiserror::Error, PartialEq)]
pub enum Error {
    /// The template has a syntax error.
    #[error("template parsing error: {0}")]
    Syntax(String),
    /// The template could not be executed.
    #[error("template: {0}")]
    Run(String),
}

/// A callback for custom template functions. It receives the function name and arguments, and returns `None`
/// for unknown names.
pub type Functions<'a, E> = &'a dyn Fn(&str, &[Value]) -> Option<Result<Value, E>>;

/// Key under which a table's column headers are stored in the template data.
pub const HEADERS_KEY: &str = "_heads";

/// The budget of a template that is executed on its own.
const DEFAULT_BUDGET_MIB: usize = 32;

/// A parsed template.
#[derive(Debug)]
pub struct Template {
    nodes: Vec<Node>,
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Syntax`] if the template is malformed or nested more than 100 levels deep.
    pub fn parse(text: &str) -> Result<Template, Error> {
        Ok(Template { nodes: parse::parse(text)? })
    }

    /// Executes the template with `data`.
    ///
    /// # Errors
    ///
    /// Fails if the template uses an undefined field, variable or function, passes invalid arguments, or
    /// processes more than 32 MiB of data.
    pub fn run(&self, data: &Value) -> Result<String, Error> {
        self.run_with::<Infallible>(data, &|_, _| None, &Budget::new(DEFAULT_BUDGET_MIB))
    }

    /// Like [`Template::run`], with additional custom functions.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`Template::run`], or if a custom function returns an error.
    pub fn run_with<E: Display>(
        &self,
        data: &Value,
        functions: Functions<'_, E>,
        budget: &Budget,
    ) -> Result<String, Error> {
        run::run(&self.nodes, data, functions, budget)
    }
}

/// A node in a template's syntax tree.
#[derive(Debug, Clone, PartialEq)]
enum Node {
    Text(String),
    Emit(Pipeline),
    Assign(String, Pipeline),
    If { arms: Vec<(Pipeline, Vec<Node>)>, otherwise: Vec<Node> },
    With { subject: Pipeline, body: Vec<Node>, otherwise: Vec<Node> },
    Range { key: Option<String>, item: Option<String>, over: Pipeline, body: Vec<Node>, otherwise: Vec<Node> },
}

/// A sequence of commands, each piping its result into the next.
type Pipeline = Vec<Vec<Operand>>;

/// A function name or argument in a command.
#[derive(Debug, Clone, PartialEq)]
enum Operand {
    /// A field path such as `.A.B`. An empty list stands for `.`, the current value.
    Field(Vec<String>),
    /// A variable name and field path, such as `$x.A`. The name is empty for the root variable `$`.
    Variable(String, Vec<String>),
    Literal(Value),
    Group(Pipeline, Vec<String>),
    Function(String),
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn fill(text: &str, data: &Value) -> String {
        Template::parse(text).and_then(|t| t.run(data)).unwrap_or_else(|e| format!("! {e}"))
    }

    #[test]
    fn a_template_that_grows_without_an_end_is_stopped() {
        let begin = r#"{{$a := printf "%1000s" ""}}{{$l := split $a " "}}"#;
        for growth in [
            r#"{{$a := print $a $a}}"#.repeat(40),
            r#"{{$a := join $l $a}}"#.repeat(4),
            "{{range $l}}".repeat(4) + &"{{end}}".repeat(4),
        ] {
            assert_eq!(
                fill(&format!("{begin}{growth}"), &json!({})),
                "! template: execution exceeded the size limit: a template cannot process more than 32 MiB of data"
            );
        }
    }

    #[test]
    fn what_people_write_for_docker_works() {
        let data = json!({
            "Id": "abc", "State": {"Status": "running", "ExitCode": 0, "Paused": false},
            "NetworkSettings": {"Ports": {"80/tcp": [{"HostPort": "8080"}], "81/tcp": null},
                                "Networks": {"bridge": {"IPAddress": "172.17.0.2"}}},
            "Mounts": [{"Source": "/a"}, {"Source": "/b"}], "Config": {"Env": ["A=1"], "Labels": {"x.y": "z"}}
        });
        for (text, expected) in [
            ("{{.Id}} {{.ID}}", "abc abc"),
            ("{{.State.Status}}:{{.State.ExitCode}}", "running:0"),
            ("{{json .State}}", r#"{"ExitCode":0,"Paused":false,"Status":"running"}"#),
            ("{{range .Mounts}}{{.Source}} {{end}}", "/a /b "),
            ("{{range $i, $m := .Mounts}}{{$i}}={{$m.Source}};{{end}}", "0=/a;1=/b;"),
            (
                "{{range $k, $v := .NetworkSettings.Networks}}{{$k}} {{.IPAddress}}{{end}}",
                "bridge 172.17.0.2",
            ),
            (r#"{{(index (index .NetworkSettings.Ports "80/tcp") 0).HostPort}}"#, "8080"),
            (r#"{{index .Config.Labels "x.y"}}"#, "z"),
            (
                r#"{{slice "abcdef" 1 3}} {{slice .Config.Env 0}} {{printf "%.2s|%5.1f" "abc" 2}}"#,
                "bc [A=1] ab|  2.0",
            ),
            ("{{if .State.Paused}}p{{else if eq .State.Status \"running\"}}r{{else}}x{{end}}", "r"),
            ("{{with .Config}}{{join .Env \",\"}}{{end}}", "A=1"),
            (
                "{{.State.Status | upper | printf \"%s-%q-%d\" }}",
                "! template: printf: wrong number of operands",
            ),
            ("{{printf \"%s/%d\" .State.Status 7}}", "running/7"),
            ("{{- /* note */ -}} a {{- .Id}}", "aabc"),
            ("{{len .Mounts}}{{println}}", "2\n"),
            ("{{.Config.Env}} {{.Config.Labels}}", "[A=1] map[x.y:z]"),
            ("{{and .Id (not .State.Paused)}} {{or .State.Paused \"d\"}}", "true d"),
            ("{{$x := .Id}}{{$x}}{{$.Id}}", "abcabc"),
        ] {
            assert_eq!(fill(text, &data), expected, "{text}");
        }
    }

    #[test]
    fn mistakes_are_told() {
        let data = json!({"A": {"B": 1}});
        assert!(fill("{{.C}}", &data).contains("map has no entry for key \"C\""));
        assert!(fill("{{.A", &data).contains("unclosed action"));
        assert!(fill("{{if .A}}x", &data).contains("unexpected EOF"));
        assert!(fill("{{frob .A}}", &data).contains("function \"frob\" not defined"));
        assert!(fill("{{end}}", &data).contains("unexpected {{end}}"));
        assert!(fill("{{range .A.B}}{{end}}", &data).contains("range can't iterate over"));
        assert!(fill(&"{{if .A}}".repeat(10_000), &data).contains("too deep"));
        assert!(fill(&format!("{{{{{}", "(".repeat(100_000)), &data).starts_with("! "));
    }
}
