//! Step titles for progress output, such as `[stage-1 2/5] RUN make`.

use crate::global_scope::{GlobalScope, PlannedStage};
use crate::instruction::Command;
use crate::step::{Source, StageId};
use crate::variables::Variables;
use gantry_model::platform::Platform;

/// Numbers the steps of a stage.
pub(super) struct Titles {
    /// Whether the next step is an `ONBUILD` trigger.
    pub is_trigger: bool,
    /// Platform to display. Only set in multi-platform builds.
    platform: Option<Platform>,
    /// Stage name followed by a space. Empty in a single-stage build.
    name: String,
    index: usize,
    total: usize,
}

impl Titles {
    pub fn new<'a>(
        global_scope: &GlobalScope,
        planned: &PlannedStage,
        stage: StageId,
        commands: impl Iterator<Item = &'a Command>,
    ) -> Titles {
        let is_step = |command: &&Command| {
            matches!(command, Command::Run(_) | Command::Copy(_) | Command::Add(_) | Command::WorkDir(_))
        };
        let has_base = matches!(planned.from, Source::Image(..) | Source::Named(_));
        let is_alone = global_scope.file.stages.len() == 1;
        Titles {
            is_trigger: false,
            platform: global_scope.options.shows_platform.then(|| planned.platform.clone()),
            name: if is_alone { String::new() } else { format!("{} ", global_scope.name(stage)) },
            index: 0,
            total: usize::from(has_base) + commands.filter(is_step).count(),
        }
    }

    /// Returns the title of the `FROM` step.
    pub fn from(&mut self, source: &Source) -> String {
        match source {
            Source::Image(image, _) => self.next(
                &format!("FROM {}", image.name() + &image.familiar()[image.familiar_name().len()..]),
                &Variables::default(),
            ),
            Source::Named(name) => self.next(&format!("FROM {name}"), &Variables::default()),
            _ => String::new(),
        }
    }

    /// Returns the title of the next step, with its keyword in uppercase.
    pub fn next(&mut self, text: &str, variables: &Variables) -> String {
        self.index += 1;
        let (keyword, rest) = text.split_once(' ').unwrap_or((text, ""));
        let platform = self
            .platform
            .as_ref()
            .map_or_else(String::new, |platform| format!("{platform}{} ", cross(platform, variables)));
        let width = self.total.to_string().len();
        let trigger = if self.is_trigger { "ONBUILD " } else { "" };
        let title = format!(
            "[{platform}{}{:width$}/{}] {trigger}{} {rest}",
            self.name,
            self.index,
            self.total,
            keyword.to_uppercase()
        );
        title.trim_end().to_owned()
    }
}

/// If the stage cross-compiles, returns a title suffix that names the target platform, such as `->arm64`. If
/// not, returns an empty string.
fn cross(platform: &Platform, variables: &Variables) -> String {
    let target = variables.get("TARGETPLATFORM").and_then(|text| Platform::parse(text).ok()).or_else(|| {
        let [os, architecture, variant] =
            ["TARGETOS", "TARGETARCH", "TARGETVARIANT"].map(|name| variables.get(name));
        os.or(architecture).or(variant)?;
        let known = |value: Option<&str>| value.map(str::to_owned).filter(|value| !value.is_empty());
        let os = known(os).unwrap_or_else(|| platform.os.clone());
        let architecture = known(architecture).unwrap_or_else(|| platform.architecture.clone());
        Some(Platform::new(&os, &architecture, variant))
    });
    match target {
        Some(target) if target.os != platform.os => format!("->{target}"),
        Some(target) if target.architecture != platform.architecture => {
            let variant = target.variant.map(|variant| format!("/{variant}")).unwrap_or_default();
            format!("->{}{variant}", target.architecture)
        }
        _ => String::new(),
    }
}
