//! Language detection: decides which recipe applies to a source tree.

use super::dockerfile::{COPY_PUBLIC, expose};
use super::tree::{Tree, programs, regex};
use super::{PORT, Recipe, Unsupported, java, native, node, php, python, ruby};
use std::collections::BTreeSet;

struct Language {
    name: &'static str,
    /// Files that identify a project.
    markers: &'static [&'static str],
    /// Programs that identify the language in a start command.
    programs: &'static [&'static str],
    recipe: fn(&Tree<'_>) -> Result<Recipe, Unsupported>,
}

const NODE: &str = "Node";

const LANGUAGES: &[Language] = &[
    Language {
        name: NODE,
        markers: &["package.json"],
        programs: &["node", "npm", "npx", "pnpm", "yarn", "bun", "bunx"],
        recipe: node::recipe,
    },
    Language {
        name: "Python",
        markers: &["requirements.txt", "pyproject.toml", "Pipfile", "manage.py"],
        programs: &["python", "python3", "gunicorn", "uvicorn", "flask", "uv", "poetry", "pdm", "pipenv"],
        recipe: python::recipe,
    },
    Language {
        name: "Ruby",
        markers: &["Gemfile"],
        programs: &["ruby", "bundle", "rails", "bin/rails", "rake", "puma"],
        recipe: ruby::recipe,
    },
    Language {
        name: "PHP",
        markers: &["composer.json", "index.php", "public/index.php", "web/index.php", "htdocs/index.php"],
        programs: &["php", "heroku-php-apache2", "vendor/bin/heroku-php-apache2"],
        recipe: php::recipe,
    },
    Language {
        name: "Java",
        markers: &["pom.xml", "build.gradle", "build.gradle.kts"],
        programs: &["java"],
        recipe: java::recipe,
    },
    Language { name: "Go", markers: &["go.mod"], programs: &[], recipe: native::go },
    Language { name: "Rust", markers: &["Cargo.toml"], programs: &[], recipe: native::rust },
];

const INDEX_PAGES: [&str; 3] = ["index.html", "public/index.html", "dist/index.html"];

/// File name endings of projects without a recipe, whose source must not be published as a static site.
const OTHER_MARKERS: [&str; 8] =
    ["deno.json", "deno.jsonc", "mix.exs", ".csproj", ".fsproj", "build.sbt", "project.clj", "deps.edn"];

/// An assignment to `PORT`, or an option with which common servers take a port or an address.
const LITERAL_PORT: &str = r#"(?x) (?:^|[\s;&]) (?: (?<variable>PORT=)
    | (?: -[pblS] | --?(?:port|bind|listen|addr|http) | (?:--|-D)server\.port | runserver | http\.server ) [\ =]* )
    ["']? (?: (?:tcp://)? (?:[\d.]*|\[::\]) : )? (?<port>[1-9]\d+) (?:[^\w.:]|$)"#;

/// Lists the files that identify a project, for an error message.
pub fn marker_files() -> String {
    let line = |language: &Language| format!("{} ({})\n  ", language.markers.join(", "), language.name);
    format!("{}{} (static pages)", LANGUAGES.iter().map(line).collect::<String>(), INDEX_PAGES.join(", "))
}

/// Returns whether the tree contains a file that identifies a project.
pub fn has_marker(tree: &Tree<'_>) -> bool {
    LANGUAGES.iter().flat_map(|language| language.markers).chain(&INDEX_PAGES).any(|name| tree.has(name))
}

/// Generates the recipe for the project's language.
pub(super) fn generate(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    if tree.processes().contains_key("release") {
        return Err(Unsupported::Feature("a release process in the Procfile".to_owned()));
    }
    let web = tree.web_command();
    let package = tree.json("package.json")?;
    let script = node::server_script(&package);
    let runs = |language: &Language, command: &Option<String>| {
        programs(command.as_deref().unwrap_or_default()).any(|program| language.programs.contains(&program))
    };
    let mut found: Vec<_> =
        LANGUAGES.iter().filter(|language| tree.first(language.markers).is_some()).collect();
    if found.iter().any(|language| runs(language, &web)) {
        found.retain(|language| runs(language, &web));
    } else if found.len() > 1 && (web.is_some() || script.is_none()) {
        // Projects in other languages have a package.json for their frontend assets.
        found.retain(|language| language.name != NODE);
    }
    let language = match found[..] {
        [] => return pages(tree),
        [language] => language,
        _ => return Err(Unsupported::Ambiguous(found.iter().map(|language| language.name).collect())),
    };
    let command = web.or(script);
    if let Some(other) = LANGUAGES.iter().find(|other| other.name != language.name && runs(other, &command)) {
        return Err(Unsupported::Feature(format!("starting {} in a {} project", other.name, language.name)));
    }
    match (language.recipe)(tree) {
        Err(Unsupported::Unknown) => pages(tree),
        // Recipes with another port run their own web server instead of the command.
        Ok(recipe) if recipe.port == PORT => {
            let port = listening_port(&node::with_scripts(&package, &command.unwrap_or_default()))?;
            Ok(Recipe { port, dockerfile: recipe.dockerfile.replace(&expose(PORT), &expose(port)), ..recipe })
        }
        recipe => recipe,
    }
}

/// Returns the port that a start command listens on. `PORT` is set to the result, so a program that reads the
/// variable also works if the number was meant for something else, such as a database client.
fn listening_port(command: &str) -> Result<u16, Unsupported> {
    let uses_variable = regex(r"\$\{?PORT\b").is_match(command);
    let ports: BTreeSet<u16> = regex(LITERAL_PORT)
        .captures_iter(command)
        .filter(|found| !uses_variable || found.name("variable").is_some())
        .filter_map(|found| found["port"].parse().ok())
        .collect();
    if ports.len() > 1 {
        return Err(Unsupported::Ports(Vec::from_iter(ports)));
    }
    Ok(ports.first().copied().unwrap_or(PORT))
}

fn pages(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    let files = tree.list(".");
    if let Some(marker) = OTHER_MARKERS.iter().find(|end| files.iter().any(|name| name.ends_with(**end))) {
        return Err(Unsupported::Feature(format!("projects with a {marker} file")));
    }
    let Some(index) = tree.first(&INDEX_PAGES) else {
        let reason = Unsupported::NoCommand("package.json has no start script or main file");
        return Err(if tree.has("package.json") { reason } else { Unsupported::Unknown });
    };
    if tree.web_command().is_some() {
        return Err(Unsupported::Feature("a Procfile in a project of unknown language".to_owned()));
    }
    let dir = index.strip_suffix("/index.html").unwrap_or(".");
    let text = format!("FROM nginx:alpine\n{COPY_PUBLIC} {dir} /usr/share/nginx/html\n");
    Ok(Recipe::generated("static pages", 80, text))
}

#[cfg(test)]
mod tests;
