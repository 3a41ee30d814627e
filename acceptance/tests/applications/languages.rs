//! Building and running source trees without a Dockerfile. The official base images are unavailable in tests,
//! so `images/Dockerfile` builds stand-ins from Debian and conda-forge packages.

use crate::applications::Fixture;
use crate::builds::proxy::Proxy;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, request, wait};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Command;

pub const CASES: &[Case<Fixture>] = &[
    full("a Node program is recognised and runs", node).requires(fixtures::micromamba),
    full("a Python program is recognised and runs", python).requires(fixtures::micromamba),
    case("static pages are recognised and served", pages),
    full("a Go program is recognised and runs", go),
    full("a Rust program is recognised and runs", rust),
    full("Java programs of Maven and Gradle are recognised and run", java),
    full("a PHP site is recognised and runs", php).requires(fixtures::micromamba),
    full("pages that Node builds are recognised and served", built_pages).requires(fixtures::micromamba),
    full("Python programs of Django and FastAPI are recognised and run", frameworks)
        .requires(fixtures::micromamba),
    full("Python dependencies come from the lock files of uv, Poetry, PDM and Pipenv", python_locks)
        .requires(fixtures::micromamba),
    full("Node dependencies come from the lock files of npm, pnpm, Yarn and Bun", node_locks)
        .requires(fixtures::micromamba),
    full("a Rack application runs with Bundler and Puma", ruby),
    full("the ten lines for an unknown source run it", ten_lines),
];

/// A Debian base system: its archive name and packages.
type System = (&'static str, &'static str);

const PLAIN: System = ("debian-12", "apt");
const PHP: System = ("debian-php", "libapache2-mod-php,apache2,composer");
const RUBY: System = ("debian-ruby", "ruby-bundler,puma,ruby-rack");
const COMPILERS: System = (
    "debian-compilers",
    "golang-go,gcc,libc6-dev,default-jdk-headless,maven,gradle,libmaven-compiler-plugin-java,\
     libmaven-jar-plugin-java,libmaven-resources-plugin-java,libsurefire-java",
);

/// Imports a Debian base system as `image`.
fn import(bench: &Fixture, (name, packages): System, image: &str) {
    let docker = bench.nodes.docker(1);
    if docker.get(&format!("images/{name}/json")).is_err() {
        docker.ok(&format!("import {} {name}", fixtures::debian(packages).display()));
    }
    docker.ok(&format!("tag {name} {image}"));
}

/// Gives builds access to package registries until the proxy is dropped.
fn way_out(bench: &Fixture) -> Proxy {
    let proxy = Proxy::start(bench.nodes.outside_address());
    let ways = json!({"httpProxy": proxy.to_string(), "httpsProxy": proxy.to_string()});
    bench.write("../config.json", &json!({"proxies": {"default": ways}}).to_string());
    proxy
}

/// Builds a stand-in for `image`. `tools` is a directory of executables that Debian lacks.
fn stand_in(bench: &Fixture, image: &str, system: System, tools: Option<PathBuf>) {
    import(bench, system, system.0);
    let _proxy = way_out(bench);
    let (target, _) = image.split_once(':').unwrap_or((image, ""));
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/applications/images");
    let tools = tools.map(|dir| format!("--build-context tools={}", dir.display())).unwrap_or_default();
    bench.gantry().ok(&format!(
        "build -q --target {target} -t {image} --build-arg SYSTEM={} --build-context authorities=/etc/ssl/certs {tools} {}",
        system.0,
        dir.display()
    ));
}

/// Writes and deploys a source tree with registry access, and asserts that it is detected as `kind`.
fn deploy(bench: &Fixture, kind: &str, publish: &str, files: &[(&str, &str)]) {
    for (name, text) in files.iter().chain(&[(".env", "PASSWORD=geheim"), (".git/config", "")]) {
        bench.write(name, text);
    }
    let _proxy = way_out(bench);
    let dir = bench.nodes.path("app").display().to_string();
    let answer = bench.gantry().try_run(["deploy", "--publish", publish, &dir]);
    assert!(
        answer.code == 0 && answer.err.contains(&format!("app: {kind}\n")),
        "{}{}",
        answer.err,
        answer.out
    );
}

/// Runs a package manager in the source tree.
fn run_in_source(bench: &Fixture, command: &mut Command) {
    wait::stdout(command.current_dir(bench.nodes.path("app")));
}

/// Removes the source tree.
fn clear(bench: &Fixture) {
    std::fs::remove_dir_all(bench.nodes.path("app")).expect("the source is removed");
}

/// Fetches a page without retrying. The timeout is long because servers such as gunicorn listen before their
/// workers are ready.
fn page(bench: &Fixture, path: &str) -> String {
    let address = format!("{}:8080", bench.nodes.address(1));
    let answer = request::get_within(WAIT_TIMEOUT, &address, &address, path.trim_start_matches('/'));
    answer.unwrap_or_else(|reason| panic!("GET {path}: {reason}")).trim().to_owned()
}

/// Asserts that the application does not serve private files.
fn hides_secrets(bench: &Fixture) {
    for path in [".env", ".git/config"] {
        let answer = bench.nodes.try_from_outside(&format!("http://NODE1:8080/{path}"));
        assert!(answer.as_ref().is_err_and(|reason| reason.contains("404")), "{path}: {answer:?}");
    }
}

/// Asserts that `/app` in the running container has exactly these files.
fn has_files(bench: &Fixture, expected: &[&str]) {
    let found = bench.gantry().ok("compose -p app exec -T web find . -type f");
    let mut found: Vec<&str> = found.lines().map(|path| path.trim_start_matches("./")).collect();
    found.sort_unstable();
    assert_eq!(found, expected);
}

fn node(bench: &Fixture) {
    const PACKAGE: &str = r#"{
        "scripts": {"postinstall": "cp hours.js made.js", "build": "cp made.js built.js", "start": "node shop.js"},
        "dependencies": {"ms": "2"}
    }"#;
    const PROGRAM: &str = r#"
const text = `${require("ms")(require("./built.js"))} ${require("fs").existsSync(".env")}`;
require("http").createServer((_, answer) => answer.end(text)).listen(process.env.PORT);
"#;
    stand_in(bench, "node:22", PLAIN, Some(fixtures::conda(&["nodejs=22"])));
    let files = [
        ("package.json", PACKAGE),
        ("shop.js", PROGRAM),
        ("hours.js", "module.exports = '8 hours';"),
        ("node_modules/ms/index.js", "throw 'this is for another system';"),
    ];
    deploy(bench, "Node with npm", "8080", &files);
    assert_eq!(page(bench, "/"), "28800000 false");
}

fn python(bench: &Fixture) {
    const PROGRAM: &str = "import flask\napp = flask.Flask('shop')\napp.get('/')(lambda: 'apples')\n";
    stand_in(bench, "python:3.13", PLAIN, Some(fixtures::conda(&["python=3.13", "pip=26.2.1"])));
    let styles = r#"{"scripts": {"watch": "tailwindcss"}}"#;
    let files = [
        ("requirements.txt", "flask\n"),
        ("app.py", PROGRAM),
        ("package.json", styles),
        (".python-version", "# A comment\n3.13\n"),
    ];
    deploy(bench, "Python with Flask", "8080:5000", &files);
    assert_eq!(page(bench, "/"), "apples");
}

fn frameworks(bench: &Fixture) {
    const API: &str = "import fastapi\napp = fastapi.FastAPI()\napp.get('/')(lambda: 42)\n";
    const PROJECT: &str = "[project]\nname = 'shop'\nversion = '1'\ndependencies = ['fastapi']\n";
    const SITE: &str = "from django import conf, http, urls
from django.core.wsgi import get_wsgi_application
conf.settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=['*'], SECRET_KEY='x')
urlpatterns = [urls.path('', lambda request: http.HttpResponse('pears'))]
application = get_wsgi_application()
";
    stand_in(bench, "python:3.13", PLAIN, Some(fixtures::conda(&["python=3.13", "pip=26.2.1"])));
    deploy(bench, "Python with FastAPI", "8080", &[("pyproject.toml", PROJECT), ("main.py", API)]);
    assert_eq!(page(bench, "/"), "42");
    clear(bench);
    deploy(bench, "Python with Django", "8080", &[("manage.py", ""), ("shop/wsgi.py", SITE)]);
    assert_eq!(page(bench, "/"), "pears");
}

fn pages(bench: &Fixture) {
    stand_in(bench, "nginx:alpine", PLAIN, None);
    let tools = r#"{"devDependencies": {"prettier": "3"}}"#;
    deploy(
        bench,
        "static pages",
        "8080",
        &[("index.html", "hello"), ("css/a.css", "a {}"), ("package.json", tools)],
    );
    assert_eq!([page(bench, "/"), page(bench, "/css/a.css")], ["hello", "a {}"]);
    hides_secrets(bench);
}

fn built_pages(bench: &Fixture) {
    const PACKAGE: &str =
        r#"{"scripts": {"start": "vite", "build": "vite build"}, "devDependencies": {"vite": "5"}}"#;
    stand_in(bench, "node:22", PLAIN, Some(fixtures::conda(&["nodejs=22"])));
    stand_in(bench, "nginx:alpine", PLAIN, None);
    let files = [
        ("package.json", PACKAGE),
        ("index.html", r#"<script type="module" src="/src/a.js"></script>"#),
        ("src/a.js", "alert(1)"),
        ("vite.config.mjs", "export default {build: {outDir: 'out/' + 'web site'}}"),
        ("dist/index.html", "an older build"),
    ];
    deploy(bench, "static pages built with Node", "8080", &files);
    let shown = page(bench, "/");
    assert!(shown.contains("/assets/index-"), "{shown}");
}

fn go(bench: &Fixture) {
    const PROGRAM: &str = r#"package main
import ("net/http"; "os")
func main() {
    http.HandleFunc("/", func(answer http.ResponseWriter, _ *http.Request) {
        text, _ := os.ReadFile(os.Args[1])
        answer.Write(text)
    })
    http.ListenAndServe(":"+os.Getenv("PORT"), nil)
}
"#;
    stand_in(bench, "golang:1.19", COMPILERS, None);
    import(bench, PLAIN, "debian:stable-slim");
    let files = [
        ("go.mod", "module shop\n\ngo 1.19\n"),
        ("cmd/admin/main.go", "package main"),
        ("cmd/web/main.go", PROGRAM),
        ("cmd/web/templates/a.html", ""),
        ("data/page", "plums"),
        ("Procfile", "web: web data/page"),
        ("service-account.json", "private"),
        ("data/key.pem", "private"),
        ("bin/release.sh", "private"),
        ("static/.env.production", "private"),
    ];
    deploy(bench, "Go", "8080", &files);
    assert_eq!(page(bench, "/"), "plums");
    has_files(bench, &["bin/web", "cmd/web/templates/a.html", "data/page"]);
}

fn rust(bench: &Fixture) {
    const PACKAGE: &str =
        "[package]\nname = \"my-shop\" # so far\nedition = \"2021\"\n[dependencies]\nitoa = \"1\"\n";
    const PROGRAM: &str = r#"
use std::io::{Read, Write};
fn main() {
    let trusts = std::path::Path::new("/etc/ssl/certs/ca-certificates.crt").exists();
    let listener = std::net::TcpListener::bind(format!("0.0.0.0:{}", std::env::var("PORT").unwrap())).unwrap();
    for mut client in listener.incoming().flatten() {
        let _request = client.read(&mut [0; 4096]);
        let _sent = write!(client, "HTTP/1.0 200 OK\r\n\r\n{} {trusts}", itoa::Buffer::new().format(42));
    }
}
"#;
    let sysroot = wait::stdout(Command::new("rustc").args(["--print", "sysroot"]));
    stand_in(bench, "rust:1", COMPILERS, Some(sysroot.into()));
    import(bench, PLAIN, "debian:stable-slim");
    deploy(bench, "Rust", "8080", &[("Cargo.toml", PACKAGE), ("src/main.rs", PROGRAM)]);
    assert_eq!(page(bench, "/"), "42 true");
    clear(bench);
    let files = [
        ("Cargo.toml", "[workspace]\nmembers = ['crates/*']\nresolver = '2'\n"),
        ("crates/answer/Cargo.toml", "[package]\nname = 'answer'\n"),
        ("crates/answer/src/lib.rs", "pub const VALUE: u8 = 7;"),
        ("crates/shop/Cargo.toml", &format!("{PACKAGE}answer.path = '../answer'\n")),
        ("crates/shop/src/main.rs", &PROGRAM.replace("42", "answer::VALUE")),
    ];
    deploy(bench, "Rust", "8080", &files);
    assert_eq!(page(bench, "/"), "7 true");
    has_files(bench, &["target/release/my-shop"]);
}

fn java(bench: &Fixture) {
    const PROGRAM: &str = r#"
public class Shop {
    public static void main(String[] words) throws Exception {
        int port = Integer.parseInt(System.getenv("PORT"));
        var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(port), 0);
        server.createContext("/", call -> {
            call.sendResponseHeaders(200, 4);
            call.getResponseBody().write("figs".getBytes());
            call.close();
        });
        server.start();
    }
}
"#;
    const POM: &str = "<project>
  <modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>shop</artifactId><version>2</version>
  <properties><maven.compiler.release>17</maven.compiler.release></properties>
  <build><plugins>
    <plugin><artifactId>maven-resources-plugin</artifactId><version>3.3.0</version></plugin>
    <plugin><artifactId>maven-compiler-plugin</artifactId><version>3.10.1</version></plugin>
    <plugin><artifactId>maven-surefire-plugin</artifactId><version>2.22.3</version></plugin>
    <plugin><artifactId>maven-jar-plugin</artifactId><version>3.3.0</version>
      <configuration><archive><manifest><mainClass>Shop</mainClass></manifest></archive></configuration>
    </plugin>
  </plugins></build>
</project>";
    const GRADLE: &str = "apply plugin: 'java'\njar { manifest { attributes 'Main-Class': 'Shop' } }\n";
    const PATH: &str = "src/main/java/Shop.java";
    stand_in(bench, "maven:3-eclipse-temurin-17", COMPILERS, None);
    for image in ["gradle:jdk21", "eclipse-temurin:17-jre", "eclipse-temurin:21-jre"] {
        import(bench, COMPILERS, image);
    }
    let files = [("pom.xml", POM), (PATH, PROGRAM), ("target/shop-1.jar", "an older version")];
    deploy(bench, "Java with Maven", "8080", &files);
    assert_eq!(page(bench, "/"), "figs");
    let files = [("Procfile", "web: java -jar target/shop-2.jar"), (PATH, &PROGRAM.replace("figs", "yams"))];
    deploy(bench, "Java with Maven", "8080", &files);
    assert_eq!(page(bench, "/"), "yams");
    clear(bench);
    deploy(
        bench,
        "Java with Gradle",
        "8080",
        &[("build.gradle", GRADLE), (PATH, &PROGRAM.replace("figs", "nuts"))],
    );
    assert_eq!(page(bench, "/"), "nuts");
}

fn php(bench: &Fixture) {
    const COMPOSER: &str = r#"{
        "require": {"test/fruit": "1.0"},
        "repositories": [{"packagist.org": false}, {"type": "package", "package": {
            "name": "test/fruit", "version": "1.0", "autoload": {"files": ["fruit.php"]},
            "dist": {"type": "zip", "url": "fruit.zip"}
        }}]
    }"#;
    const PROGRAM: &str = "<?php require '../vendor/autoload.php'; echo fruit(), ' ', file_put_contents('../storage/cache', 'x');";
    stand_in(bench, "php:8.4-apache", PHP, None);
    import(bench, PHP, "composer:2");
    stand_in(bench, "node:22", PLAIN, Some(fixtures::conda(&["nodejs=22"])));
    // Packagist distributes packages as zip archives.
    bench.write("fruit.php", "<?php function fruit() { return 'dates'; }");
    let zip = ["-m", "zipfile", "-c", "fruit.zip", "fruit.php"];
    wait::stdout(Command::new("python3").args(zip).current_dir(bench.nodes.path("app")));
    let files = [
        ("composer.json", COMPOSER),
        ("package.json", r#"{"scripts": {"build": "node -p 6+1 > web/app.js"}}"#),
        ("Procfile", "web: heroku-php-apache2 web/"),
        ("web/index.php", PROGRAM),
        ("storage/cache", ""),
        ("web/.htaccess", "RewriteEngine On\nRewriteRule ^shop index.php\n"),
    ];
    deploy(bench, "PHP", "8080", &files);
    assert_eq!([page(bench, "/"), page(bench, "/shop/any")], ["dates 1", "dates 1"]);
    assert_eq!(page(bench, "/app.js"), "7");
    hides_secrets(bench);
}

fn python_locks(bench: &Fixture) {
    const PROJECT: &str = "[project]
name = 'shop'
version = '1'
requires-python = '>=3.13'
dependencies = ['six==1.15.0']
[dependency-groups]
dev = ['iniconfig==2.0.0']
";
    const PIPFILE: &str = "[packages]\nsix = '==1.15.0'\n[dev-packages]\niniconfig = '==2.0.0'\n";
    const SITE: &str = "import importlib.util, six
def application(request, respond):
    respond('200 OK', [])
    return [f'TOOL {six.__version__} {importlib.util.find_spec('iniconfig')}'.encode()]
";
    let prefix = fixtures::conda(&["python=3.13", "pip=26.2.1"]);
    let python = prefix.join("bin/python");
    stand_in(bench, "python:3.13", PLAIN, Some(prefix.clone()));
    for (tool, requirements, arguments) in [
        ("uv", "uv==0.14.0", "lock"),
        ("poetry", "poetry==2.5.4", "lock"),
        ("pdm", "pdm==2.29.4 hishel==1.4.0", "lock --update-reuse"),
        ("pipenv", "pipenv==2026.20.3", "lock"),
    ] {
        let packages = fixtures::built_by(tool, |dir| {
            let mut command = Command::new(&python);
            command
                .args(["-m", "pip", "install", "--no-compile"])
                .args(requirements.split(' '))
                .arg("--target")
                .arg(dir);
            command
        });
        let lock = |name: &str, manifest: &str| {
            bench.write(name, manifest);
            let mut command = Command::new(&python);
            command.args(["-m", tool]).args(arguments.split(' ')).env("PYTHONPATH", &packages);
            command
                .env("HOME", bench.nodes.path("home"))
                .env("PATH", format!("{}/bin:/usr/bin", prefix.display()));
            run_in_source(bench, &mut command);
        };
        if tool == "pipenv" {
            lock("Pipfile", PIPFILE);
        } else {
            // Afterwards, only the lock file asks for the old version.
            lock("pyproject.toml", PROJECT);
            lock("pyproject.toml", &PROJECT.replace("six==", "six>="));
        }
        let files =
            [("manage.py", ""), ("mysite/wsgi.py", &SITE.replace("TOOL", tool)), ("static/a.css", "")];
        deploy(bench, "Python with Django", "8080", &files);
        assert_eq!(page(bench, "/"), format!("{tool} 1.15.0 None"));
        clear(bench);
    }
}

fn node_locks(bench: &Fixture) {
    const PROGRAM: &str = r#"
const text = `TOOL ${require("ms/package.json").version} ${"bun" in process.versions}`;
require("http").createServer((_, answer) => answer.end(text)).listen(process.env.PORT);
"#;
    stand_in(bench, "node:22", PLAIN, Some(fixtures::conda(&["nodejs=22"])));
    let registry = wait::stdout(Command::new("npm").args(["config", "get", "registry"]));
    let registry = registry.trim_end_matches('/');
    for (tool, package, lock) in [
        ("npm", "npm@10.9.2", "package-lock.json"),
        ("pnpm", "pnpm@9.15.9", "pnpm-lock.yaml"),
        ("yarn", "yarn@1.22.22", "yarn.lock"),
        ("yarn", "@yarnpkg/cli-dist@4.9.2", "yarn.lock"),
        ("bun", "bun@1.5.0", "bun.lock"),
    ] {
        let manifest = bench.write("package.json", r#"{"name": "shop", "dependencies": {"ms": "~2.0.0"}}"#);
        // Yarn's default registry is an alias that the proxy does not allow.
        bench.write(".yarnrc", &format!("registry {registry:?}\n"));
        let settings = "httpsProxy: '${HTTPS_PROXY:-}'\nenableTelemetry: false\n";
        bench.write(".yarnrc.yml", &format!("npmRegistryServer: {registry}\n{settings}"));
        run_in_source(
            bench,
            Command::new("npx").args(["--yes", "--package", package, tool, "install"]).env_remove("CI"),
        );
        // Afterwards, only the lock file asks for the old version.
        for name in ["package.json", lock] {
            let text = std::fs::read_to_string(manifest.with_file_name(name)).expect("the file exists");
            bench.write(name, &text.replace("~2.0.0", "^2.0.0"));
        }
        deploy(
            bench,
            &format!("Node with {tool}"),
            "8080",
            &[("index.js", &PROGRAM.replace("TOOL", package))],
        );
        assert_eq!(page(bench, "/"), format!("{package} 2.0.0 {}", tool == "bun"));
        clear(bench);
    }
}

fn ruby(bench: &Fixture) {
    // The gems are those of Debian's packages, because rubygems.org is unavailable in tests.
    import(bench, RUBY, "ruby:3.1");
    let gemfile =
        bench.write("Gemfile", "source 'https://rubygems.org'\nruby '~> 3.1.0'\ngem 'puma'\ngem 'rack'\n");
    let dir = gemfile.with_file_name("");
    bench
        .nodes
        .docker(1)
        .ok(&format!("run --rm -v {}:/app -w /app ruby:3.1 bundle lock --local", dir.display()));
    deploy(bench, "Ruby", "8080:5000", &[("config.ru", "run ->(_) { [200, {}, [ENV['RACK_ENV']]] }\n")]);
    assert_eq!(page(bench, "/"), "production");
}

fn ten_lines(bench: &Fixture) {
    const PROGRAM: &str = r#"use IO::Socket::INET;
my $listener = IO::Socket::INET->new(LocalPort => $ENV{PORT}, Listen => 5);
while (my $client = $listener->accept) {
    while (<$client>) { last if /^\r?$/ }
    print $client "HTTP/1.0 200 OK\r\n\r\nkiwis";
}
"#;
    import(bench, PLAIN, "debian:stable-slim");
    bench.write("shop.pl", PROGRAM);
    let refusal = bench.gantry().fails(&format!("deploy {}", bench.nodes.path("app").display())).err;
    let lines: Vec<&str> =
        refusal.lines().map(str::trim).skip_while(|line| !line.starts_with("FROM ")).collect();
    assert_eq!(lines.len(), 10, "{refusal}");
    deploy(bench, "using its own Dockerfile", "8080", &[("Dockerfile", &lines.join("\n"))]);
    assert_eq!(page(bench, "/"), "kiwis");
}
