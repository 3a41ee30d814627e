//! Checks the recipe or the rejection of each project in `projects.yaml`.

use super::super::tests::found;
use super::super::{Recipe, is_project};
use std::collections::BTreeMap;

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Project {
    files: BTreeMap<String, String>,
    #[serde(default)]
    recipe: Vec<String>,
    error: Option<String>,
}

#[test]
fn projects_get_a_valid_recipe_or_a_reason() {
    let projects: BTreeMap<String, Project> = serde_saphyr::from_str(include_str!("projects.yaml")).unwrap();
    for (name, project) in projects {
        let files: Vec<_> = project.files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
        let (text, expected) = match (found(&files), project.error) {
            (Ok(recipe), None) => {
                gantry_dockerfile::parse(recipe.dockerfile.as_bytes())
                    .unwrap_or_else(|e| panic!("{name}: {e}"));
                (recipe.dockerfile, project.recipe)
            }
            (Err(error), Some(reason)) => {
                (error.sentence(), vec![reason, "Buildpacks".into(), "Railpack".into(), "Dockerfile".into()])
            }
            (result, _) => panic!("{name}: {result:?}"),
        };
        let mut rest = text.as_str();
        for part in expected {
            rest = rest.split_once(&part).unwrap_or_else(|| panic!("{name} lacks {part:?}:\n{text}")).1;
        }
    }
}

#[test]
fn the_port_is_the_one_that_the_start_command_names() {
    for (command, port) in [
        ("gunicorn -b :8000 -w 16 shop.wsgi", 8000),
        ("gunicorn --bind='0.0.0.0:8000' shop.wsgi", 8000),
        ("uvicorn a:app --host 0.0.0.0 --port=81", 81),
        ("python manage.py runserver [::]:8000", 8000),
        ("serve -l tcp://0.0.0.0:3000", 3000),
        ("shop -Dserver.port=9000", 9000),
        ("export PORT=5000; gunicorn -b :$PORT a", 5000),
        ("pg_isready -p 5432 && shop --port ${PORT:-3000}", 8080),
        ("DB_PORT=5432 shop --db-port 5432 --bind-metrics=:9090 -b 10.0.0.1", 8080),
    ] {
        let recipe = found(&[("requirements.txt", ""), ("Procfile", &format!("web: {command}"))]).unwrap();
        assert_eq!(recipe.port, port, "{command}");
    }
}

#[test]
fn files_outside_the_project_are_not_quoted() {
    let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(outside.path(), "private").unwrap();
    std::fs::write(dir.path().join("requirements.txt"), "").unwrap();
    std::os::unix::fs::symlink(outside.path(), dir.path().join(".python-version")).unwrap();
    assert!(!Recipe::find(dir.path()).unwrap_err().sentence().contains("private"));
}

#[test]
fn a_rejected_project_still_names_its_application() {
    let dir = tempfile::tempdir().unwrap();
    assert!(!is_project(dir.path()));
    std::fs::write(dir.path().join("package.json"), "{").unwrap();
    assert!(Recipe::find(dir.path()).is_err() && is_project(dir.path()));
}

#[test]
fn processes_that_are_not_started_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("requirements.txt"), "").unwrap();
    std::fs::write(dir.path().join("Procfile"), "web: a\n# release: b\nworker: c\n").unwrap();
    assert_eq!(Recipe::find(dir.path()).unwrap().ignored_processes(dir.path()), ["worker"]);
}
