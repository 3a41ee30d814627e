//! The recovery of a server and the rollback of a migration, with real PostgreSQL and Django.

use super::backups::Destination;
use super::recovery::{await_state_backup, lose_project};
use crate::applications::Fixture;
use acceptance::nodes::Nodes;
use acceptance::object_store::{ObjectStore, Transport};
use acceptance::suite::{Case, full};
use acceptance::{fixtures, wait};
use std::process::Command;
use std::time::Duration;

pub const CASES: &[Case<Fixture>] = &[
    full("a server is recovered from a directory", directory).serial(),
    full("a server is recovered from S3, with a dump", s3).serial().requires(fixtures::micromamba),
    full("a migration that drops a column is rolled back with its data", migration).serial(),
];

const TIMEOUT: Duration = Duration::from_mins(10);

const FILE: &str = r#"
services:
  db:
    image: base:1
    user: postgres
    environment:
      PGDATA: /var/lib/postgresql/data
      PGHOST: /tmp
      PATH: /usr/lib/postgresql/15/bin:/usr/bin:/bin
    command:
      - sh
      - -ec
      - test -d $$PGDATA || { initdb; echo host all all all trust >> $$PGDATA/pg_hba.conf; }; exec postgres -h '*' -k /tmp
    stop_signal: SIGINT
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 300ms, retries: 200}
    volumes: [data:/var/lib/postgresql]
    # settings
  migrate:
    build: .
    command: [python3, manage.py, migrate]
    depends_on: {db: {condition: service_healthy}}
  web:
    build: .
    command: [python3, manage.py, runserver, --noreload, "0:80"]
    stop_signal: SIGKILL
    volumes: [./media:/media]
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {data: {}}
"#;

const MANAGE: &str = r#"
from django.conf import settings
from django.core.management import execute_from_command_line
settings.configure(
    SECRET_KEY="test", ALLOWED_HOSTS=["*"], INSTALLED_APPS=["shop"], ROOT_URLCONF="shop.urls", USE_TZ=True,
    DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "HOST": "db", "NAME": "postgres", "USER": "postgres"}},
)
execute_from_command_line()
"#;
const MODELS: &str = "
from django.db import models
class Customer(models.Model):
    name = models.TextField()
    phone = models.TextField()
";
const CREATE: &str = r#"
from django.db import migrations, models
class Migration(migrations.Migration):
    operations = [migrations.CreateModel(
        "Customer", [("id", models.AutoField(primary_key=True)), ("name", models.TextField()), ("phone", models.TextField())]
    )]
"#;
const DROP: &str = r#"
from django.db import migrations
class Migration(migrations.Migration):
    dependencies = [("shop", "0001_create")]
    operations = [migrations.RemoveField("Customer", "phone")]
"#;

/// Runs a line of Python in Django's shell.
fn shell(nodes: &Nodes, code: &str) -> String {
    let code = format!("from shop.models import *; {code}");
    nodes.docker(1).ok_args(&[
        "exec",
        &nodes.container_of("app_web").1,
        "python3",
        "manage.py",
        "shell",
        "-c",
        &code,
    ])
}

fn customers(nodes: &Nodes) -> String {
    shell(nodes, "print(*Customer.objects.values_list().get()[1:], open('/media/photo').read())")
}

fn deploy(fixture: &Fixture, file: &str) {
    let base = fixtures::debian("postgresql,python3-django,python3-psycopg2");
    fixture.nodes.docker(1).ok(&format!("import {} base:1", base.display()));
    for (name, text) in [
        ("Dockerfile", "FROM base:1\nWORKDIR /src\nCOPY src ."),
        ("src/manage.py", MANAGE),
        ("src/shop/__init__.py", ""),
        ("src/shop/urls.py", "urlpatterns = []"),
        ("src/shop/models.py", MODELS),
        ("src/shop/migrations/__init__.py", ""),
        ("src/shop/migrations/0001_create.py", CREATE),
    ] {
        fixture.write(name, text);
    }
    fixture.up(file);
    shell(
        &fixture.nodes,
        "Customer(name='Ada', phone='555').save(); open('/media/photo', 'w').write('photo')",
    );
}

fn back_up_and_lose(old: &Fixture, settings: &str) {
    deploy(old, &format!("x-gantry: {{backup: true}}{}", FILE.replace("# settings", settings)));
    ["db", "web"].iter().for_each(|key| drop(old.gantry().ok(&format!("backup create app_{key}"))));
    await_state_backup(old);
    assert_eq!(old.compose(&["down", "--volumes"]).code, 0);
    old.nodes.kill_daemon(1);
    lose_project(old);
}

fn recover(new: &Nodes, command: &mut Command) {
    wait::stdout_within(command, TIMEOUT);
    assert_eq!(customers(new), "Ada 555 photo");
}

fn directory(old: &Fixture) {
    let arguments = format!("backup recover --force {}", Destination::new(old).arguments());
    back_up_and_lose(old, "");
    let new = Nodes::up(1);
    recover(&new, &mut new.cli(1).command(arguments.split(' ')));
}

fn s3(old: &Fixture) {
    let command = |nodes: &Nodes, store: &ObjectStore, words: &str| {
        let password = old.nodes.path("password");
        let line = format!(
            "backup {words} --password-file {} s3:{}/tests/gantry",
            password.display(),
            store.endpoint
        );
        let mut command = nodes.cli(1).command(line.split(' '));
        store.set_env(&mut command);
        command
    };
    let store = ObjectStore::start(&old.nodes, Transport::Plain);
    wait::stdout(&mut command(&old.nodes, &store, "init"));
    let dump = "x-gantry: {backup: {command: pg_dump -Fc postgres, restore-command: pg_restore -c --if-exists -1 -d postgres}}";
    back_up_and_lose(old, dump);
    // A store listens only in its node's network namespace, so the new node gets one with the same bucket.
    let new = Nodes::up(1);
    let copy = ObjectStore::start(&new, Transport::Plain);
    wait::stdout(Command::new("cp").arg("-a").args([store.path("objects/tests"), copy.path("objects")]));
    recover(&new, &mut command(&new, &copy, "recover --force"));
}

fn migration(fixture: &Fixture) {
    deploy(fixture, &format!("x-gantry: {{snapshot: true}}{FILE}"));
    fixture.write("src/shop/migrations/0002_drop.py", DROP);
    fixture.write("src/shop/models.py", &MODELS.replace("phone = models.TextField()", ""));
    fixture.done(&["up", "--build"]);
    shell(&fixture.nodes, "open('/media/photo', 'w').write('newer')");
    assert_eq!(customers(&fixture.nodes), "Ada newer");

    fixture.done(&["rollback", "--with-data", "--yes"]);
    assert_eq!(customers(&fixture.nodes), "Ada 555 photo");
}
