//! The recipe for PHP with Apache and Composer.

use super::dockerfile::{COPY_PUBLIC, apt_install, start, word};
use super::tree::{Tree, capture, elements};
use super::{PORT, Recipe, Unsupported, node, version};
use serde_json::Value;
use std::collections::BTreeSet;

const VERSIONS: [&str; 5] = ["8.4", "8.5", "8.3", "8.2", "8.1"];

/// Extensions that the official image contains.
const BUILT_IN: &str = "ctype curl date dom fileinfo filter hash iconv json libxml mbstring mysqlnd openssl \
    pcre pdo pdo_sqlite phar posix random readline reflection session simplexml sodium spl sqlite3 tokenizer \
    xml xmlreader xmlwriter zlib";

/// Extensions that `docker-php-ext-install` can build, with the Debian packages that they need.
const INSTALLABLE: [(&str, &[&str]); 12] = [
    ("bcmath", &[]),
    ("exif", &[]),
    ("gd", &["libfreetype-dev", "libjpeg-dev", "libpng-dev"]),
    ("gmp", &["libgmp-dev"]),
    ("intl", &["libicu-dev"]),
    ("mysqli", &[]),
    ("pcntl", &[]),
    ("pdo_mysql", &[]),
    ("pdo_pgsql", &["libpq-dev"]),
    ("pgsql", &["libpq-dev"]),
    ("sockets", &[]),
    ("zip", &["libzip-dev"]),
];

pub(super) fn recipe(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    let (composer, lock) = (tree.json("composer.json")?, tree.json("composer.lock")?);
    if composer["require"]["symfony/dotenv"].is_string() {
        return Err(Unsupported::Feature("symfony/dotenv, which needs .env in the image".to_owned()));
    }
    let requirements: Vec<&Value> =
        elements(&lock["packages"]).chain([&composer]).map(|package| &package["require"]).collect();
    // Locked packages often have an upper bound that the project lacks.
    let mut preferred = VERSIONS;
    preferred.sort_by_cached_key(|version| {
        let ranges = requirements.iter().filter_map(|required| required["php"].as_str());
        ranges.filter(|range| !version::satisfies(version, range)).count()
    });
    let pinned = version::pinned(tree, "php", &[".php-version"])?;
    let version =
        version::select("PHP", &preferred, pinned.as_deref().or(composer["require"]["php"].as_str()))?;
    if version::satisfies(&version, "<8.1") {
        return Err(Unsupported::Feature(format!("PHP {version}, whose image is no longer maintained")));
    }
    // Frameworks route requests to index.php through mod_rewrite and write caches into their own directories.
    let mut text = format!("FROM php:{version}-apache\nRUN a2enmod rewrite\nWORKDIR /var/www/html\n");
    let source = format!("{COPY_PUBLIC} --exclude=**/node_modules --chown=www-data:www-data . .\n");
    if composer.is_null() {
        text += &source;
    } else {
        text += &extensions(&requirements)?;
        text += &format!("COPY --from=composer:2 /usr/bin/composer /usr/bin/composer\n{source}");
        text += "RUN COMPOSER_ALLOW_SUPERUSER=1 composer install --no-dev --no-interaction --optimize-autoloader\n";
    }
    text += &node::assets(tree)?;
    let command = tree.web_command();
    let root = match &command {
        Some(command) if !command.contains("heroku-php-") => {
            text += &format!("STOPSIGNAL SIGTERM\n{}", start(command));
            return Ok(Recipe::generated("PHP", PORT, text));
        }
        Some(command) => capture(r"^\S*heroku-php-apache2 */?(\S*)$", command)
            .ok_or_else(|| Unsupported::Feature(format!("the web server configuration in {command:?}")))?,
        None => tree
            .first(&["public/index.php", "index.php", "web/index.php", "htdocs/index.php"])
            .ok_or(Unsupported::NoCommand("found no index.php in the project's root, public, web or htdocs"))?
            .trim_end_matches("index.php"),
    };
    if !root.is_empty() {
        let root = word(root.trim_end_matches('/'))?;
        text += &format!(
            "RUN sed -i 's|/var/www/html|/var/www/html/{root}|' /etc/apache2/sites-available/*.conf\n"
        );
    }
    text += "EXPOSE 80\n";
    Ok(Recipe::generated("PHP", 80, text))
}

/// Returns the instructions that install the required extensions and the programs that Composer needs.
fn extensions(requirements: &[&Value]) -> Result<String, Unsupported> {
    let names = requirements.iter().filter_map(|required| required.as_object()).flat_map(|map| map.keys());
    let names: BTreeSet<String> =
        names.filter_map(|name| name.strip_prefix("ext-")).map(str::to_lowercase).collect();
    let (mut packages, mut text) = (vec!["git", "unzip"], String::new());
    for name in names.iter().filter(|name| !BUILT_IN.split(' ').any(|built_in| built_in == name.as_str())) {
        let Some((name, libraries)) = INSTALLABLE.into_iter().find(|(known, _)| *known == name.as_str())
        else {
            return Err(Unsupported::Feature(format!("the PHP extension {name:?}")));
        };
        packages.extend(libraries);
        let configure =
            if name == "gd" { "docker-php-ext-configure gd --with-freetype --with-jpeg && " } else { "" };
        text += &format!("RUN {configure}docker-php-ext-install {name}\n");
    }
    Ok(format!("{}{text}", apt_install(&packages)))
}
