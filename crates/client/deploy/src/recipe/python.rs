//! The recipe for Python, with pip, uv, Poetry, PDM or Pipenv.

use super::dockerfile::{copy_source, start, word};
use super::tree::{Tree, capture, programs, regex};
use super::{PORT, Recipe, Unsupported, node, version};
use serde_json::Value;

const VERSIONS: [&str; 6] = ["3.13", "3.14", "3.12", "3.11", "3.10", "3.9"];
const RUN: &str = "RUN --mount=type=cache,target=/root/.cache";

pub(super) fn recipe(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    let (project, pipfile) = (tree.toml("pyproject.toml")?, tree.toml("Pipfile")?);
    let pinned = version::pinned(tree, "python", &[".python-version", "runtime.txt"])?;
    let ranges = [
        &pipfile["requires"]["python_full_version"],
        &pipfile["requires"]["python_version"],
        &project["project"]["requires-python"],
        &project["tool"]["poetry"]["dependencies"]["python"],
    ];
    let range = pinned.as_deref().or(ranges.into_iter().find_map(Value::as_str));
    let version = version::select("Python", &VERSIONS, range)?;
    if project["project"]["dependencies"].to_string().contains("\"playwright") {
        return Err(Unsupported::Feature("playwright, which needs a browser".to_owned()));
    }
    let (kind, mut command) = match tree.web_command() {
        Some(command) => ("Python", command),
        None => start_command(tree, &project)?,
    };
    let mut text = format!("FROM python:{version}\nENV PYTHONUNBUFFERED=1\nWORKDIR /app\n");
    text += &install(tree, &project)?;
    if let Some(server) = programs(&command).find(|program| ["gunicorn", "uvicorn"].contains(program)) {
        text += &format!("{RUN} command -v {server} || pip install {server}\n");
    }
    text += &node::assets(tree)?;
    if tree.has("manage.py") && uses_whitenoise(tree) {
        // Django's settings often need environment variables, which are not set during the build.
        command = format!("python manage.py collectstatic --noinput && {command}");
    }
    text += &start(&command);
    Ok(Recipe::generated(kind, PORT, text))
}

/// Returns the instructions that copy the source and install its dependencies.
fn install(tree: &Tree<'_>, project: &Value) -> Result<String, Unsupported> {
    let source = copy_source(&[".venv", ".pdm-python"]);
    let poetry = &project["tool"]["poetry"];
    // Poetry and PDM fail if they are asked to install a project that is not a package.
    let name = project["project"]["name"].as_str().or(poetry["name"].as_str()).unwrap_or_default();
    let is_package =
        scripts(project).next().is_some() || tree.has(&format!("src/{}", name.replace('-', "_")));
    let poetry_install = if is_package { "install --only main" } else { "install --only main --no-root" };
    let files = ["uv.lock", "poetry.lock", "pdm.lock", "Pipfile.lock", "requirements.txt", "Pipfile"];
    let (tool, arguments) = match tree.first(&files) {
        Some("uv.lock") => ("uv", "sync --locked --no-dev --inexact"),
        Some("poetry.lock") => ("poetry", poetry_install),
        Some("pdm.lock") if is_package => ("pdm", "install --check --prod"),
        Some("pdm.lock") => ("pdm", "install --check --prod --no-self"),
        Some("Pipfile.lock") => ("pipenv", "sync"),
        Some("Pipfile") => ("pipenv", "install"),
        Some(file) => {
            let install = format!("{RUN} pip install -r {file}\n");
            // Installing first keeps the layer cached, but the file may refer to other files.
            let needs_source =
                regex(r"(?m)^\s*(-[^-]|--[^h]|\.)|^[^#\n]*(/|file:|\.whl)").is_match(&tree.read(file));
            return Ok(if needs_source {
                format!("{source}{install}")
            } else {
                format!("COPY {file} .\n{install}{source}")
            });
        }
        None if poetry.is_object() => ("poetry", poetry_install),
        None if project["project"].is_object() => ("uv", "sync --no-dev --inexact"),
        None if tree.first(&["setup.py", "setup.cfg"]).is_some() => {
            return Ok(format!("{source}{RUN} pip install .\n"));
        }
        None if tree.first(&["requirements", "environment.yml"]).is_some() => {
            return Err(Unsupported::Feature(
                "Conda, or a requirements directory without requirements.txt".to_owned(),
            ));
        }
        None if tree.has("manage.py") => return Ok(format!("{RUN} pip install django\n{source}")),
        None => return Ok(source),
    };
    let settings = match tool {
        "uv" => "ENV UV_PROJECT_ENVIRONMENT=/opt/venv UV_PYTHON=/opt/venv UV_LINK_MODE=copy UV_NO_SYNC=1\n",
        _ => "",
    };
    // PDM 2.29 allows hishel 2, but fails with it.
    let package = if tool == "pdm" { "pdm 'hishel<2'" } else { tool };
    // The virtual environment separates the application's dependencies from those of the tool.
    Ok(format!(
        "{RUN} pip install {package} && python -m venv /opt/venv
ENV VIRTUAL_ENV=/opt/venv PATH=/opt/venv/bin:$PATH
{settings}{source}{RUN} {tool} {arguments}\n"
    ))
}

/// Returns whether a manifest mentions `package` outside a comment.
fn depends_on(tree: &Tree<'_>, package: &str) -> bool {
    let text = ["requirements.txt", "pyproject.toml", "Pipfile"].map(|name| tree.read(name)).join("\n");
    text.to_lowercase().lines().filter_map(|line| line.split('#').next()).any(|line| line.contains(package))
}

/// Returns whether a Django project serves its static files with WhiteNoise. The manifests do not tell if the
/// package comes from an included requirements file or through another package, but the settings do.
fn uses_whitenoise(tree: &Tree<'_>) -> bool {
    let mention = regex(r"(?m)^[^#\n]*whitenoise\.");
    let settings = |dir: String| {
        let modules = tree.list(&format!("{dir}/settings"));
        let modules = modules.iter().map(|name| format!("{dir}/settings/{name}"));
        modules.chain([format!("{dir}/settings.py")]).collect::<Vec<_>>()
    };
    depends_on(tree, "whitenoise")
        || tree.list(".").into_iter().flat_map(settings).any(|file| mention.is_match(&tree.read(&file)))
}

/// Returns the names of the project's console scripts.
fn scripts(project: &Value) -> impl Iterator<Item = &String> {
    let tables = [&project["project"]["scripts"], &project["tool"]["poetry"]["scripts"]];
    tables.into_iter().filter_map(Value::as_object).flat_map(|table| table.keys())
}

/// Returns the project type and the start command of a project without a Procfile.
fn start_command(tree: &Tree<'_>, project: &Value) -> Result<(&'static str, String), Unsupported> {
    const GUNICORN: &str = "gunicorn --bind 0.0.0.0:$PORT";
    let files = tree.list(".");
    if let Some(site) =
        files.iter().find(|name| tree.has("manage.py") && tree.has(&format!("{name}/wsgi.py")))
    {
        return Ok(("Python with Django", format!("{GUNICORN} {}.wsgi", word(site)?)));
    }
    let modules = files.iter().filter_map(|name| name.strip_suffix(".py"));
    let modules: Vec<&str> = modules.filter(|name| !["setup", "conftest", "manage"].contains(name)).collect();
    let usual = ["app", "main", "server", "wsgi"].into_iter().find(|name| modules.contains(name));
    let module = match (usual, &modules[..], &scripts(project).collect::<Vec<_>>()[..]) {
        (Some(module), ..) | (None, &[module], _) => word(module)?,
        (None, _, [script]) if project["build-system"].is_object() && !tree.has("requirements.txt") => {
            return Ok(("Python", word(script)?.to_owned()));
        }
        _ => return Err(Unsupported::NoCommand("found no app.py, main.py, server.py or wsgi.py")),
    };
    let code = tree.read(&format!("{module}.py"));
    let app = capture(r"(?m)^(\w+)(?:: *\S+)? *= *(?:\w+\.)?(?:Flask|FastAPI)\(", &code)
        .or(capture(r"(?m)^(?:from \S+ import )?(app|application) *(?:[:=]|\r?$)", &code));
    Ok(match app {
        Some(app) if depends_on(tree, "fastapi") && !code.contains("Flask(") => {
            ("Python with FastAPI", format!("uvicorn {module}:{app} --host 0.0.0.0 --port $PORT"))
        }
        Some(app) if depends_on(tree, "flask") => ("Python with Flask", format!("{GUNICORN} {module}:{app}")),
        _ if code.contains("import streamlit")
            || (code.contains("def create_app") && !code.contains("__main__")) =>
        {
            return Err(Unsupported::NoCommand("the application cannot be run as a script"));
        }
        _ => ("Python", format!("python {module}.py")),
    })
}
