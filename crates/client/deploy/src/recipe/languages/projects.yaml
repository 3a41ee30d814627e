# Each project has either the parts of its Dockerfile, in order, or the reason that it is rejected.

npm installs before the source is copied:
  files:
    package.json: '{"scripts": {"start": "node a.js", "build": "tsc"}, "engines": {"node": ">=18 <21"}}'
    package-lock.json: '{}'
  recipe: ['FROM node:20 ', npm ci, COPY --exclude, npm run build, npm run start]
an LTS name and an old pnpm lock file:
  files: {package.json: '{}', index.js: '', .nvmrc: lts/iron, pnpm-lock.yaml: "lockfileVersion: '6.0'"}
  recipe: ['FROM node:20 ', pnpm@8, --frozen-lockfile, node index.js]
packageManager decides between lock files:
  files: {package.json: '{"packageManager": "yarn@4.1.0+sha1.a"}', app.js: '', pnpm-lock.yaml: '', yarn.lock: '__metadata:'}
  recipe: [cli-dist@4.1.0, yarn install --immutable, yarn node app.js]
a script that needs Bun:
  files: {package.json: '{"scripts": {"start": "bun a.ts"}}'}
  recipe: [bun@1, npm run start]
Vite with Yarn:
  files: {package.json: '{"scripts": {"build": "vite build"}}', yarn.lock: ''}
  recipe: [yarn@1, yarn install --frozen-lockfile, yarn run build, FROM nginx]
a development server is not started:
  files: {package.json: '{"scripts": {"start": "npm run dev", "dev": "ng serve", "build": "ng build"}}'}
  recipe: [FROM nginx]
a Next.js export:
  files: {package.json: '{"scripts": {"start": "next start", "build": "next build"}}', next.config.ts: 'output: "export"'}
  recipe: [FROM nginx]
a port in the start script, and local secrets:
  files: {package.json: '{"scripts": {"start": "next start -p 4000"}}'}
  recipe: ['--exclude=**/.env.local --exclude=**/.env.*.local ', "ENV PORT=4000\nEXPOSE 4000\nCMD"]
a port in a script that the Procfile runs:
  files: {package.json: '{"scripts": {"start": "PORT=3000 node a.js"}}', Procfile: 'web: npm start'}
  recipe: [EXPOSE 3000]
several ports:
  files: {package.json: '{"scripts": {"start": "api --port 4000 & next start -p 3000"}}'}
  error: '[3000, 4000]. Replace the one to publish with $PORT'
Nuxt:
  files: {package.json: '{"scripts": {"build": "nuxt build"}}'}
  recipe: [node .output/server/index.mjs]
SvelteKit without a suitable adapter:
  files: {package.json: '{"scripts": {"build": "vite build"}, "devDependencies": {"@sveltejs/kit": "2"}}'}
  error: needs a Node.js server
TanStack Start without a start script:
  files: {package.json: '{"scripts": {"build": "vite build"}, "dependencies": {"@tanstack/react-start": "1"}}'}
  error: needs a Node.js server
Turborepo:
  files: {package.json: '{"scripts": {"build": "turbo run build"}}'}
  error: neither starts a production server

Flask, with a comment in the version file:
  files: {requirements.txt: Flask==3, app.py: shop = Flask(), .python-version: "# 3.9\n\n3.14\n"}
  recipe: ["FROM python:3.14\n", -r requirements.txt, COPY --exclude, install gunicorn, '0.0.0.0:$PORT app:shop']
FastAPI, with requirements that include a file:
  files: {requirements.txt: "fastapi\n-r base.txt", main.py: app = FastAPI(), runtime.txt: python-3.12.1}
  recipe: ['python:3.12.1', COPY --exclude, -r requirements.txt, 'uvicorn main:app']
Django with uv and WhiteNoise:
  files: {manage.py: '', shop/wsgi.py: '', uv.lock: '', pyproject.toml: 'project.dependencies = ["whitenoise"]'}
  recipe: [uv sync --locked, collectstatic, $PORT shop.wsgi]
Django with WhiteNoise in an included requirements file:
  files:
    manage.py: ''
    requirements.txt: -r requirements/base.txt
    shop/wsgi.py: ''
    shop/settings/base.py: MIDDLEWARE = ["whitenoise.middleware.WhiteNoiseMiddleware"]
  recipe: [collectstatic, $PORT shop.wsgi]
Pipfile and a single script:
  files: {Pipfile: 'requires.python_version = "3.11"', Pipfile.lock: '', bot.py: ''}
  recipe: ['python:3.11', pipenv sync, python bot.py]
Python without an entry point is not a static site:
  files: {requirements.txt: '', index.html: ''}
  error: found no app.py

Rails with a package.json:
  files:
    Gemfile: "ruby '>= 3.2', '< 3.4'"
    Gemfile.lock: "GEM\n    propshaft (1)\n    puma (6)\n    railties (8)\nPLATFORMS\n  ruby\n"
    package.json: '{}'
    config.ru: ''
    app/assets/a.css: ''
  recipe: ['FROM ruby:3.3', FROZEN=true, config/master.key, bundle install, npm install, 'assets:precompile', bundle exec puma]
a Procfile selects the language:
  files: {Gemfile: '', Gemfile.lock: '  ruby', package.json: '{"scripts": {"start": "node a"}}', Procfile: 'web: ruby a.rb'}
  recipe: [FROM ruby, ruby a.rb]
two servers:
  files: {Gemfile: '', package.json: '{"scripts": {"start": "node a"}}'}
  error: several languages (Node, Ruby)
a command in another language:
  files: {package.json: '{}', Procfile: 'web: A=1 ruby a.rb'}
  error: starting Ruby in a Node project
gems locked only for macOS:
  files: {Gemfile: '', Gemfile.lock: "PLATFORMS\n  arm64-darwin-23\n", Procfile: 'web: puma'}
  recipe: [BUNDLE_FROZEN=false]
gems that are not locked:
  files: {Gemfile: ''}
  error: bundle lock

PHP with extensions and assets:
  files:
    composer.json: '{"require": {"php": "^8.1", "ext-gd": "*", "ext-json": "*"}}'
    composer.lock: '{"packages": [{"require": {"php": "8.1 - 8.3", "ext-zip": "*"}}]}'
    package.json: '{"scripts": {"build": "vite build"}}'
    web/index.php: ''
  recipe: ['php:8.3-apache', libpng-dev, ext-install gd, ext-install zip, composer install, npm run build, html/web|]
a PECL extension:
  files: {composer.json: '{"require": {"ext-mongodb": "*"}}', index.php: ''}
  error: extension "mongodb"
PHP without a document root:
  files: {composer.json: '{}'}
  error: found no index.php

Java 25 with a Procfile:
  files: {pom.xml: '<java.version>25</java.version>', Procfile: 'web: java -jar target/a.jar'}
  recipe: [temurin-25, 25-jre, COPY --from=build --exclude=*, '!target ', java -jar target/a.jar]
an old Gradle wrapper:
  files:
    build.gradle.kts: id("org.springframework.boot")
    gradlew: ''
    gradle/wrapper/gradle-wrapper.jar: ''
    gradle/wrapper/gradle-wrapper.properties: gradle-7.5-bin.zip
  recipe: [jdk17, gradlew, -Dserver.port=$PORT]
a WAR:
  files: {pom.xml: <packaging>war</packaging> spring-boot-maven-plugin}
  error: WAR
a Java library:
  files: {pom.xml: ''}
  error: executable JAR

a Go executable is named after its module:
  files: {go.mod: "module a.org/shop/v2\n\ngo 1.22.1\n", main.go: package main, Procfile: 'web: shop -v'}
  recipe: ['golang:1.22 ', "-o bin/shop .\n", shop -v]
the final stage gets only the paths that the command names:
  files: {go.mod: module x, main.go: package main, Procfile: 'web: x serve . ./* a/.. /etc/a --config=./conf /app/b.toml'}
  recipe: ["--exclude=* \\\n    --exclude=!**/assets", "views \\\n    --exclude=!b.toml \\\n    --exclude=!bin/x \\\n    --exclude=!conf \\\n    --exclude=**/.env*"]
a Go library with a command:
  files: {go.mod: module x, x.go: package x, cmd/shop/main.go: package main}
  recipe: [-o bin/shop ./cmd/shop]
a Cargo workspace with a default member:
  files:
    Cargo.toml: 'workspace = {members = ["crates/*", "xtask"], default-members = ["crates/a"]}'
    Cargo.lock: name = "pq-sys"
    crates/a/Cargo.toml: "package.name = 'a'\nbin = [{name = 'shop', path = 'src/main.rs'}]"
    crates/a/src/main.rs: ''
    xtask/Cargo.toml: package.name = 'xtask'
    xtask/src/main.rs: ''
  recipe: [--release --locked, --package a --bin shop, libpq5, '"target/release/shop"']
Rocket:
  files: {Cargo.toml: "package.name = 'a'\ndependencies.rocket = '0.5'", src/main.rs: ''}
  recipe: [ROCKET_PORT=$PORT; target/release/a]
several binaries:
  files: {Cargo.toml: package.name = 'a', src/main.rs: '', src/bin/b.rs: ''}
  error: '["a", "b"]'

static pages:
  files: {index.html: '', package.json: '{}'}
  recipe: [FROM nginx, --exclude=**/.git --exclude=**/.env* . /usr]
Deno is not a static site:
  files: {index.html: '', deno.json: ''}
  error: deno.json
a release process:
  files: {requirements.txt: '', Procfile: "web: a\nrelease: b"}
  error: release process

Dockerfile syntax in a Procfile:
  files: {requirements.txt: '', Procfile: 'web: echo "$PORT" <<END \'}
  recipe: ['CMD ["bash", "-c", "echo \"$PORT\" <<END \\"]']
an instruction in a version:
  files: {package.json: '{"packageManager": "pnpm@9\nRUN true"}'}
  error: no known version of pnpm
shell syntax in a package name:
  files: {Cargo.toml: "package.name = 'a;true'\nbin = [{name = 'b'}]"}
  error: the name "a;true"
shell syntax in a file name:
  files: {requirements.txt: '', $(true).py: ''}
  error: the name "$(true)"
a document root outside the project:
  files: {index.php: '', Procfile: 'web: heroku-php-apache2 ../'}
  error: the name ".."
