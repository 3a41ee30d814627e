//! Recipes for Node.js: servers, static sites, and the frontend assets of projects in other languages.

use super::dockerfile::{copy_source, start, word};
use super::tree::{Tree, capture, programs, regex};
use super::{PORT, Recipe, Unsupported, version};
use serde_json::Value;

const VERSIONS: [&str; 5] = ["22", "24", "20", "18", "16"];
const LTS_NAMES: [(&str, &str); 5] = [
    ("lts/gallium", "16"),
    ("lts/hydrogen", "18"),
    ("lts/iron", "20"),
    ("lts/jod", "22"),
    ("lts/krypton", "24"),
];

const LOCK_FILES: [(&str, &str); 6] = [
    ("pnpm", "pnpm-lock.yaml"),
    ("yarn", "yarn.lock"),
    ("bun", "bun.lock"),
    ("bun", "bun.lockb"),
    ("npm", "npm-shrinkwrap.json"),
    ("npm", "package-lock.json"),
];

/// Commands that start a development server.
const DEV_SERVER: &str = r"(?x) (^|\s) (
    (ng|nx|webpack|vue-cli-service|ember)\ serve | (react-scripts|craco|expo|docusaurus)\ start
    | (next|nuxt|nuxi|astro|remix|react-router|vite)\ dev | gatsby\ develop | webpack-dev-server
    | vite\ (serve|preview|-\S+) | (vite|parcel)$ | parcel\ (serve|\S+\.html) ) (\s|$)";

/// Commands that build a static site, unless the project has one of the [`SERVER_FRAMEWORKS`].
const SITE_BUILD: &str = r"(?x) \b (
    (vite|react-scripts|craco|vue-cli-service|ng|astro|parcel|gatsby|docusaurus)\ build | expo\ export ) \b";

/// Packages whose build output needs a server.
const SERVER_FRAMEWORKS: &str = r#"(?x) " ( @sveltejs/kit | @tanstack/(\w+-)?start | @solidjs/start | vike
    | @builder.io/qwik-city | @angular/ssr | @astrojs/(node|vercel|netlify|cloudflare) ) ""#;

/// Moves the site to `/site`. The output directory is configured in JavaScript, so it is found after the
/// build, by the topmost `index.html` that the build wrote.
const FIND_SITE: &str = r#"site=$(find . \( -name node_modules -o -name '.?*' \) -prune -o -path './*/index.html' \
        -cnewer /tmp/started -printf '%d %h\n' | sort -n | head -n 1 | cut -d ' ' -f 2-) \
    && mv "${site:?the build script wrote no index.html}" /site"#;

/// Returns a script, followed by the scripts that it runs by name.
fn script(package: &Value, name: &str) -> Option<String> {
    Some(with_scripts(package, package["scripts"][name].as_str()?))
}

/// Returns a command, followed by the scripts that it runs by name.
pub fn with_scripts(package: &Value, command: &str) -> String {
    let words: Vec<&str> = command.split_whitespace().take(100).collect();
    let called = words.windows(2).filter(|pair| ["run", "npm", "yarn", "pnpm"].contains(&pair[0]));
    let called = called.filter_map(|pair| package["scripts"][pair[1]].as_str());
    [command].into_iter().chain(called).collect::<Vec<_>>().join(" ; ")
}

/// Returns the `start` script, unless it runs a development server.
pub fn server_script(package: &Value) -> Option<String> {
    script(package, "start").filter(|script| !regex(DEV_SERVER).is_match(script))
}

/// The versions of Node.js and of the package manager that a project needs.
struct Toolchain {
    image: String,
    manager: &'static str,
    lock: Option<&'static str>,
    /// Instructions that install the package manager.
    setup: String,
    /// The instruction that installs the dependencies.
    install: String,
}

impl Toolchain {
    fn detect(tree: &Tree<'_>, package: &Value) -> Result<Toolchain, Unsupported> {
        let pinned = version::pinned(tree, "node", &[".nvmrc", ".node-version"])?;
        let range = pinned.as_deref().or(package["engines"]["node"].as_str());
        let lts = LTS_NAMES.iter().find(|(name, _)| Some(*name) == range).map(|(_, major)| *major);
        let image = format!("node:{}", version::select("Node.js", &VERSIONS, lts.or(range))?);

        let declared = declared_manager(package).map(|(name, _)| name);
        let mut candidates = LOCK_FILES.into_iter().filter(|(name, _)| declared.is_none_or(|it| it == *name));
        let (manager, lock) = match candidates.clone().find(|(_, lock)| tree.has(lock)) {
            Some((manager, lock)) => (manager, Some(lock)),
            None => (candidates.next_back().map_or("npm", |(manager, _)| manager), None),
        };
        let commands = [script(package, "start"), script(package, "build"), tree.web_command()];
        let mut used: Vec<&str> = commands.iter().flatten().flat_map(|command| programs(command)).collect();
        if used.contains(&"deno") {
            return Err(Unsupported::Feature("Deno".to_owned()));
        }
        used.push(manager);
        let mut setup = String::new();
        for tool in ["pnpm", "yarn", "bun"] {
            if used.iter().any(|program| program.trim_end_matches('x') == tool) {
                // Node.js 25 has no Corepack. `--force` replaces the Yarn of older images.
                setup +=
                    &format!("RUN npm install --global --force {}\n", manager_package(tree, package, tool)?);
            }
        }
        let arguments = match (manager, lock) {
            (_, None) => "install",
            ("npm", _) => "ci",
            ("yarn", Some(lock)) if tree.read(lock).contains("__metadata:") => {
                // Without a declared release, Yarn may update the file's format. It keeps the versions.
                if declared.is_some() { "install --immutable" } else { "install" }
            }
            _ => "install --frozen-lockfile",
        };
        let install = format!("RUN --mount=type=cache,target=/root/.npm {manager} {arguments}\n");
        Ok(Toolchain { image, manager, lock, setup, install })
    }

    /// Returns the instruction that runs the build script, if there is one.
    fn build(&self, package: &Value) -> String {
        script(package, "build").map(|_| format!("RUN {} run build\n", self.manager)).unwrap_or_default()
    }
}

/// Returns the name and version in the `packageManager` field.
fn declared_manager(package: &Value) -> Option<(&str, &str)> {
    package["packageManager"].as_str()?.split('+').next()?.split_once('@')
}

/// Returns the npm package of a package manager, in the declared version or one that reads the lock file.
fn manager_package(tree: &Tree<'_>, package: &Value, tool: &'static str) -> Result<String, Unsupported> {
    let default = match tool {
        // Yarn 1 delegates to the release in the repository.
        "yarn" if tree.read(".yarnrc.yml").contains("yarnPath:") => return Ok("yarn@1".to_owned()),
        "yarn" => match capture(r"__metadata:\s+version: (\d+)", &tree.read("yarn.lock")) {
            None => "1",
            Some("4") => "2",
            Some("5" | "6") => "3",
            Some(_) => "4",
        },
        "pnpm" => match capture(r"lockfileVersion: \D?(\d+)", &tree.read("pnpm-lock.yaml")) {
            Some("5") => "7",
            Some("6") => "8",
            // pnpm 10 builds only the native modules that this file approves.
            _ if tree.has("pnpm-workspace.yaml") => "10",
            _ => "9",
        },
        _ => "1",
    };
    let declared = declared_manager(package).filter(|(name, _)| *name == tool).map(|(_, version)| version);
    let pinned = version::pinned(tree, tool, if tool == "bun" { &[".bun-version"] } else { &[] })?;
    let range = declared.or(pinned.as_deref()).or(package["engines"][tool].as_str());
    let version = version::select(tool, &[default], range)?;
    let name = if tool == "yarn" && version::satisfies(&version, ">=2") { "@yarnpkg/cli-dist" } else { tool };
    Ok(format!("{name}@{version}"))
}

/// Returns instructions that add Node.js to another language's image and build the frontend assets. Without
/// a build script, there are none.
pub(super) fn assets(tree: &Tree<'_>) -> Result<String, Unsupported> {
    script(&tree.json("package.json")?, "build").map_or(Ok(String::new()), |_| add_to_image(tree))
}

/// Like [`assets`], but adds Node.js and the dependencies even without a build script.
pub(super) fn add_to_image(tree: &Tree<'_>) -> Result<String, Unsupported> {
    let package = tree.json("package.json")?;
    let tools = Toolchain::detect(tree, &package)?;
    let mut text =
        format!("COPY --from={} /usr/local /opt/node\nENV PATH=$PATH:/opt/node/bin\n", tools.image);
    if !package.is_null() {
        text += &format!("{}{}{}", tools.setup, tools.install, tools.build(&package));
    }
    Ok(text)
}

/// Fails with [`Unsupported::Unknown`] if the package has nothing to build or start.
pub(super) fn recipe(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    let package = tree.json("package.json")?;
    if let Some(name) =
        ["puppeteer", "playwright"].iter().find(|name| package["dependencies"][name].is_string())
    {
        return Err(Unsupported::Feature(format!("{name}, which needs a browser")));
    }
    let tools = Toolchain::detect(tree, &package)?;
    let Toolchain { image, manager, lock, setup, install } = &tools;
    let mut text = format!("FROM {image} AS build\nWORKDIR /app\n{setup}");
    // Installing first keeps the layer cached, but hooks, workspaces and patches need the source.
    let needs_source = regex(r#""((pre|post)?install|prepare|workspaces|prisma)"|"(file:|\.\.?/)"#);
    if *manager == "npm" && !needs_source.is_match(&tree.read("package.json")) {
        let files: Vec<_> =
            ["package.json"].into_iter().chain(*lock).chain(tree.first(&[".npmrc"])).collect();
        text += &format!("COPY {} ./\n{install}{}", files.join(" "), copy_source(&[]));
    } else {
        text += &format!("{}{install}", copy_source(&[]));
    }
    let Some(command) = start_command(tree, &package, manager)? else {
        text += &format!("RUN touch /tmp/started && {manager} run build \\\n    && {FIND_SITE}\n");
        text += "\nFROM nginx:alpine\nCOPY --from=build /site /usr/share/nginx/html\n";
        return Ok(Recipe::generated("static pages built with Node", 80, text));
    };
    text += &tools.build(&package);
    text += "ENV NODE_ENV=production HOST=0.0.0.0 PATH=/app/node_modules/.bin:$PATH\n";
    text += &start(&command);
    Ok(Recipe::generated(&format!("Node with {manager}"), PORT, text))
}

/// Returns the command that starts the server, or `None` for a static site.
fn start_command(tree: &Tree<'_>, package: &Value, manager: &str) -> Result<Option<String>, Unsupported> {
    let build = script(package, "build").unwrap_or_default();
    let config =
        |tool: &str| ["js", "mjs", "ts"].map(|end| tree.read(&format!("{tool}.config.{end}"))).concat();
    let svelte = config("svelte");
    // These frameworks keep their start script when they are configured to build a static site.
    let is_export = regex(r"(?m)^[^/\n]*\boutput: *.export").is_match(&config("next"))
        || regex(r"(?m)^[^/\n]*\bssr: *false").is_match(&config("react-router"));
    let has_framework = regex(SERVER_FRAMEWORKS).is_match(&tree.read("package.json"))
        && !svelte.contains("@sveltejs/adapter-static");
    let is_site =
        regex(SITE_BUILD).is_match(&build) || tree.read("package.json").contains("html-webpack-plugin");
    let main = if let Some(command) = tree.web_command() {
        return Ok(Some(command));
    } else if is_export && !build.is_empty() {
        return Ok(None);
    } else if server_script(package).is_some() {
        return Ok(Some(format!("{manager} run start")));
    } else if regex("nux[ti] build").is_match(&build) {
        ".output/server/index.mjs"
    } else if svelte.contains("@sveltejs/adapter-node") {
        "build"
    } else if has_framework {
        return Err(Unsupported::NoCommand(
            "the framework needs a Node.js server, but no start script runs one",
        ));
    } else if is_site && !build.is_empty() && !tree.has("server.js") {
        return Ok(None);
    } else {
        let usual =
            ["server.js", "index.js", "app.js"].into_iter().chain((manager == "bun").then_some("index.ts"));
        match package["main"]
            .as_str()
            .into_iter()
            .chain(usual)
            .find(|main| !main.is_empty() && tree.has(main))
        {
            Some(main) => word(main)?,
            None if build.is_empty() && script(package, "start").is_none() => {
                return Err(Unsupported::Unknown);
            }
            None => {
                return Err(Unsupported::NoCommand(
                    "package.json neither starts a production server nor runs a known static site builder",
                ));
            }
        }
    };
    Ok(Some(match manager {
        "bun" => format!("bun {main}"),
        // With Plug'n'Play, only Yarn can locate the dependencies.
        "yarn" => format!("yarn node {main}"),
        _ => format!("node {main}"),
    }))
}
