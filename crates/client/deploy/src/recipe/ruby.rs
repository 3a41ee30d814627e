//! The recipe for Ruby with Bundler.

use super::dockerfile::{copy_source, start};
use super::tree::{Tree, capture};
use super::{PORT, Recipe, Unsupported, node, version};

const VERSIONS: [&str; 5] = ["3.4", "4.0", "3.3", "3.2", "3.1"];

/// Gems that serve a `config.ru`, with their commands.
const SERVERS: [(&str, &str); 3] = [
    ("puma", "puma --bind tcp://0.0.0.0:$PORT"),
    ("unicorn", "unicorn --listen 0.0.0.0:$PORT"),
    ("thin", "thin start --port $PORT"),
];

pub(super) fn recipe(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    let (gemfile, lock) = (tree.read("Gemfile").replace(['"', '\''], ""), tree.read("Gemfile.lock"));
    if lock.is_empty() {
        return Err(Unsupported::Feature("a Gemfile without Gemfile.lock. Run \"bundle lock\"".to_owned()));
    }
    // If the lock file is platform-specific, Bundler must be able to add the builder's platform. It still
    // keeps the locked versions.
    let is_frozen = lock.lines().any(|line| line == "  ruby");
    let has_gem = |name: &str| lock.contains(&format!("\n    {name} ("));
    let pinned = version::pinned(tree, "ruby", &[".ruby-version"])?;
    let required = capture(r"(?m)^ruby +([~<>=\d][^#\r\n]*)", &gemfile);
    let locked = capture(r"RUBY VERSION\s+ruby ([\d.]+)", &lock);
    let version = version::select("Ruby", &VERSIONS, pinned.as_deref().or(required).or(locked))?;
    if version::satisfies(&version, "<2.7") {
        return Err(Unsupported::Feature(format!("Ruby {version}, which lacks Bundler 2")));
    }
    let server = SERVERS.iter().find(|(name, _)| has_gem(name) && tree.has("config.ru"));
    let command = tree.web_command().or(server.map(|(_, command)| format!("bundle exec {command}")));
    let command = command.ok_or(Unsupported::NoCommand("found no config.ru with Puma, Unicorn or Thin"))?;
    let mut text = format!(
        "FROM ruby:{version}
ENV BUNDLE_FROZEN={is_frozen} BUNDLE_WITHOUT=development:test RACK_ENV=production
WORKDIR /app
{}RUN bundle install\n",
        copy_source(&[".bundle", "vendor/bundle", "config/master.key", "config/credentials/*.key"])
    );
    if tree.has("package.json") || has_gem("execjs") {
        text += &node::add_to_image(tree)?;
    }
    if has_gem("railties") {
        text += "ENV RAILS_ENV=production RAILS_LOG_TO_STDOUT=1 RAILS_SERVE_STATIC_FILES=1\nRUN mkdir -p tmp/pids\n";
        if tree.has("app/assets") && ["sprockets-rails", "propshaft"].into_iter().any(has_gem) {
            text += "RUN SECRET_KEY_BASE=unused bundle exec rake assets:precompile\n";
        }
    }
    text += &start(&command);
    Ok(Recipe::generated("Ruby", PORT, text))
}
