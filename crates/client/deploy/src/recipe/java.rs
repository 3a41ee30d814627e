//! The recipe for Java, with Maven or Gradle.

use super::dockerfile::{copy_built, copy_source, start};
use super::tree::{Tree, capture, programs, regex};
use super::{PORT, Recipe, Unsupported, version};

/// The releases with long-term support, for which all three base images exist.
const VERSIONS: [u32; 5] = [8, 11, 17, 21, 25];

/// Settings that name a Java release, in `system.properties` or a build file.
const RELEASE: &str = r"(?x) (?: java\.runtime\.version | <java\.version | <(?:maven\.compiler\.)?(?:release|target)
    | JavaLanguageVersion\.of | jvmToolchain | sourceCompatibility ) \W+ (?:JavaVersion\.VERSION_)? ([\d._]+)";

/// Settings that make a JAR executable.
const EXECUTABLE: &str = r#"(?xs) spring-boot-(maven|gradle)-plugin | org\.springframework\.boot["'] | Main-Class
    | (<manifest>|ManifestResourceTransformer).*<mainClass>"#;

pub(super) fn recipe(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    let file = tree.first(&["pom.xml", "build.gradle"]).unwrap_or("build.gradle.kts");
    let project = tree.read(file);
    if regex(r"(<executable>|commandLine\W+)(npm|yarn|node)\b").is_match(&project) {
        return Err(Unsupported::Feature("Java builds that run Node.js".to_owned()));
    }
    let version = release(tree, &project)?;
    let (kind, image, mut build, output) = if file == "pom.xml" {
        (
            "Java with Maven",
            "maven:3-eclipse-temurin-",
            "mvn --quiet package -DskipTests".to_owned(),
            "target",
        )
    } else {
        let has_wrapper = tree.has("gradlew") && tree.has("gradle/wrapper/gradle-wrapper.jar");
        let gradle = if has_wrapper { "bash gradlew" } else { "gradle" };
        ("Java with Gradle", "gradle:jdk", format!("{gradle} --no-daemon build -x test"), "build")
    };
    let command = if let Some(command) = tree.web_command() {
        if command.contains("build/install/") && file != "pom.xml" {
            build += " installDist";
        }
        if programs(&command).any(|program| ["mvn", "./mvnw", "gradle", "./gradlew"].contains(&program)) {
            return Err(Unsupported::Feature("Maven or Gradle in the start command".to_owned()));
        }
        command
    } else if regex(r#"<packaging>\s*(war|ear|pom)|(id|plugin)\W+war["']|(?m)^\s*war\s*$"#).is_match(&project)
    {
        return Err(Unsupported::NoCommand("the build produces a WAR or several modules, not one JAR"));
    } else if regex(EXECUTABLE).is_match(&project) {
        let jars = if file == "pom.xml" { output } else { "build/libs" };
        // The largest JAR is the one that includes the dependencies.
        build += &format!(
            " \\\n    && mv \"$(ls -S {jars}/*.jar | grep -Ev -e '-(sources|javadoc|tests).jar' | head -n 1)\" \
             /tmp/app.jar && mv /tmp/app.jar {jars}/"
        );
        format!("java -Dserver.port=$PORT -jar {jars}/app.jar")
    } else {
        return Err(Unsupported::NoCommand("the build file does not configure an executable JAR"));
    };
    let text = format!(
        "FROM {image}{version} AS build
WORKDIR /app
{}RUN --mount=type=cache,target=/root/.m2 --mount=type=cache,target=/home/gradle/.gradle {build}

FROM eclipse-temurin:{version}-jre
WORKDIR /app
{}{}",
        copy_source(&[output]),
        // A JAR's manifest can refer to other JARs, which may belong to other modules.
        copy_built([output, "**/*.jar"].map(str::to_owned), &command),
        start(&command)
    );
    Ok(Recipe::generated(kind, PORT, text))
}

/// Returns the oldest release that can build the project.
fn release(tree: &Tree<'_>, project: &str) -> Result<u32, Unsupported> {
    let wrapper = tree.read("gradle/wrapper/gradle-wrapper.properties");
    let gradle = capture(r"gradle-([\d.]+)-", &wrapper);
    let gradle_is = |range| gradle.is_some_and(|gradle| version::satisfies(gradle, range));
    // See https://docs.gradle.org/current/userguide/compatibility.html.
    let default =
        [("<5", "8"), ("<7.3", "11"), ("<8.5", "17")].into_iter().find(|(range, _)| gradle_is(*range));
    let minimum = if gradle_is(">=9") { 17 } else { 8 };
    let pinned = version::pinned(tree, "java", &[".java-version"])?;
    let settings = format!("{}\n{project}", tree.read("system.properties"));
    let required =
        pinned.as_deref().or(capture(RELEASE, &settings)).unwrap_or(default.map_or("21", |(_, java)| java));
    capture(r"(?:^|-)(?:1[._])?(\d+)", required)
        .and_then(|major| major.parse::<u32>().ok())
        .and_then(|major| VERSIONS.into_iter().find(|version| *version >= major.max(minimum)))
        .ok_or_else(|| Unsupported::Version { tool: "Java", requirement: required.to_owned() })
}
