//! State shared by all stages of a build: the Dockerfile, options, global arguments and stage names.

mod globals;

use crate::budget::Budget;
use crate::error::{Error, InvalidPlan, InvalidWord, shown};
use crate::expand::{Expanded, Style, expand};
use crate::instruction::{Command, Dockerfile, Instruction, Stage};
use crate::lint::{Linter, Rule};
use crate::options::{Base, Options};
use crate::step::{Source, StageId};
use crate::variables::Variables;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use gantry_model::suggest::{self, Hint};
use jiff::Timestamp;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

const SCRATCH: &str = "scratch";

/// Build-wide state that is visible to all stages.
#[derive(Debug)]
pub(crate) struct GlobalScope {
    pub file: Arc<Dockerfile>,
    pub options: Options,
    pub globals: Variables,
    pub proxies: Arc<Vec<String>>,
    pub epoch: Option<Timestamp>,
    /// Stage IDs by stage name. Stages that share a name are listed in file order.
    pub names: HashMap<String, Vec<StageId>>,
    /// Names of all `ARG`s before the first `FROM`, including those without a value.
    declared: HashSet<String>,
    defaults: Option<Variables>,
}

/// A stage of the plan.
#[derive(Debug)]
pub(crate) struct PlannedStage {
    pub from: Source,
    /// Whether this stage is replaced by a build context of the same name (`--build-context`).
    pub is_replaced: bool,
    pub platform: Platform,
    pub is_needed: bool,
    /// Whether to set a default `PATH` if the base image does not define it.
    pub adds_default_path: bool,
    /// `ONBUILD` triggers inherited from the base.
    pub triggers: Vec<Instruction>,
    pub base: Option<Base>,
}

impl GlobalScope {
    pub fn new(file: Arc<Dockerfile>, options: Options, budget: &mut Budget) -> Result<GlobalScope, Error> {
        let globals = globals::arguments(&file, &options, &options.build_args, budget)?;
        let defaults = globals::arguments(&file, &options, &Default::default(), budget).ok();
        let mut names: HashMap<String, Vec<StageId>> = HashMap::new();
        for (index, stage) in file.stages.iter().enumerate() {
            if let Some(name) = stage.name() {
                names.entry(name).or_default().push(StageId(index));
            }
        }
        let arguments = file.globals.iter().filter_map(|instruction| match &instruction.command {
            Command::Arg(arguments) => Some(arguments),
            _ => None,
        });
        let declared = arguments.flatten().map(|(name, _)| name.clone()).collect();
        let proxies = Arc::new(globals::proxies(&options.build_args));
        let epoch = globals::epoch(&options, &globals)?;
        Ok(GlobalScope { file, options, globals, proxies, epoch, names, declared, defaults })
    }

    /// Returns a stage's name, or `stage-N` if it is unnamed.
    pub fn name(&self, stage: StageId) -> String {
        self.file.stages[stage.0].name().unwrap_or_else(|| format!("stage-{}", stage.0))
    }

    /// Returns whether `stage` is the build target.
    pub fn is_target(&self, stage: StageId) -> bool {
        self.target().is_ok_and(|target| target == stage)
    }

    /// Resolves the target stage, which defaults to the last one.
    pub fn target(&self) -> Result<StageId, Error> {
        let last = StageId(self.file.stages.len().saturating_sub(1));
        let Some(name) = self.options.target.as_ref().filter(|name| !name.is_empty()) else {
            return Ok(last);
        };
        let known = self.names.get(&name.to_lowercase()).and_then(|stages| stages.last());
        known.copied().ok_or_else(|| {
            let hint = suggest::like_buildkit(name, self.names.keys().map(String::as_str));
            Error::new(InvalidPlan::Target { name: shown(name), hint })
        })
    }

    /// Resolves the base and platform of each stage.
    pub fn stages(&self, budget: &mut Budget, linter: &mut Linter) -> Result<Vec<PlannedStage>, Error> {
        let stages = self.file.stages.iter().enumerate();
        stages
            .map(|(index, stage)| {
                let fail = |problem| Error::at(stage.written.lines, problem);
                self.default_base(stage, budget, linter)?;
                let base = self.global(&stage.from.base, stage, budget, linter)?;
                if base.text.is_empty() {
                    let hint = self.hint(&base);
                    return Err(fail(InvalidPlan::BlankBase(shown(&stage.from.base), hint)));
                }
                let platform = self.platform(stage, budget, linter)?;
                let replacement = stage.name().and_then(|name| self.context(&name, &platform));
                let (from, is_replaced) = match replacement {
                    Some(context) => (Source::Named(context), true),
                    None => (self.base(&base.text, StageId(index), &platform).map_err(fail)?, false),
                };
                Ok(PlannedStage {
                    from,
                    is_replaced,
                    platform,
                    is_needed: false,
                    adds_default_path: true,
                    triggers: Vec::new(),
                    base: None,
                })
            })
            .collect()
    }

    /// Resolves a `FROM` name to an earlier stage, `scratch`, a named context or an image.
    fn base(&self, name: &str, stage: StageId, platform: &Platform) -> Result<Source, InvalidPlan> {
        match self.earlier(name, stage) {
            Some(base) => Ok(Source::Stage(base)),
            None => self.outside(name, platform),
        }
    }

    /// Resolves a `--from` value. Unlike `FROM`, it accepts stage indexes and case-insensitive stage names.
    pub fn source(&self, name: &str, stage: StageId) -> Result<Source, InvalidPlan> {
        let plain = expand(name, self.file.escape, Style::Word, &|_| None);
        if plain.map_or(true, |plain| plain.text != name) {
            return Err(InvalidPlan::FromVariable);
        }
        let later = |from: StageId| {
            let (from, stage) = (shown(&self.name(from)), shown(&self.name(stage)));
            InvalidPlan::LaterStage { from, stage }
        };
        if let Ok(index) = name.parse::<usize>() {
            return match StageId(index) {
                from if from < stage => Ok(Source::Stage(from)),
                from if index < self.file.stages.len() => Err(later(from)),
                _ => Err(InvalidPlan::StageIndex(index)),
            };
        }
        let lower = name.to_lowercase();
        match (self.earlier(&lower, stage), self.names.get(&lower)) {
            (Some(from), _) => Ok(Source::Stage(from)),
            (None, Some(all)) => Err(later(all[0])),
            (None, None) => self.outside(name, &self.options.target_platform),
        }
    }

    /// Returns the last stage called `name` that precedes `stage`.
    fn earlier(&self, name: &str, stage: StageId) -> Option<StageId> {
        let all = self.names.get(name)?;
        all[..all.partition_point(|one| *one < stage)].last().copied()
    }

    fn outside(&self, name: &str, platform: &Platform) -> Result<Source, InvalidPlan> {
        if name == SCRATCH {
            return Ok(Source::Scratch);
        }
        if let Some(context) = self.context(name, platform) {
            return Ok(Source::Named(context));
        }
        match Reference::parse(name) {
            Ok(image) => Ok(Source::Image(image.with_default_tag(), platform.clone())),
            Err(cause) => Err(InvalidPlan::Base { name: shown(name), cause }),
        }
    }

    /// Returns the named context that overrides a stage or image, if any.
    fn context(&self, name: &str, platform: &Platform) -> Option<String> {
        if self.options.contexts.is_empty() || matches!(name, SCRATCH | "context") {
            return None;
        }
        let familiar = Reference::parse(name).map_or_else(|_| name.to_owned(), |image| image.familiar());
        let name = familiar.strip_suffix(":latest").unwrap_or(&familiar);
        let mut candidates = [format!("{name}::{platform}"), name.to_owned()].into_iter();
        candidates.find(|candidate| self.options.contexts.contains(candidate))
    }

    fn platform(&self, stage: &Stage, budget: &mut Budget, linter: &mut Linter) -> Result<Platform, Error> {
        let Some(written) = &stage.from.platform else { return Ok(self.options.target_platform.clone()) };
        let value = self.global(written, stage, budget, linter)?;
        let fail = |problem| Error::at(stage.written.lines, problem);
        if value.text.is_empty() {
            return Err(fail(InvalidPlan::BlankPlatform(shown(written), self.hint(&value))));
        }
        let platform = Platform::parse(&value.text).map_err(|cause| {
            fail(InvalidPlan::Platform { written: shown(written), cause, hint: self.hint(&value) })
        })?;
        let is_target = self.globals.get("TARGETPLATFORM") == Some(&value.text);
        if is_target && value.unknown.is_empty() && value.known.iter().eq(["TARGETPLATFORM"]) {
            let message = || {
                format!(
                    "Setting platform to predefined {written} in FROM is redundant as this is the default \
                     behavior"
                )
            };
            linter.warn(Rule::RedundantTargetPlatform, &stage.written, message);
        }
        let name = stage.name().unwrap_or_default();
        let is_named = name.contains(&platform.os) || name.contains(&platform.architecture);
        if value.known.is_empty() && value.unknown.is_empty() && !is_named {
            let message = || format!("FROM --platform flag should not use constant value {:?}", value.text);
            linter.warn(Rule::FromPlatformFlagConstDisallowed, &stage.written, message);
        }
        Ok(platform)
    }

    /// Expands a word in `FROM`, where only global arguments are in scope.
    fn global(
        &self,
        word: &str,
        stage: &Stage,
        budget: &mut Budget,
        linter: &mut Linter,
    ) -> Result<Expanded, Error> {
        let found = self.expanded(word, &self.globals);
        let found = found.map_err(|problem| Error::at(stage.written.lines, problem))?;
        budget.spend(found.cost)?;
        for name in found.unknown.iter().filter(|name| !self.declared.contains(*name)) {
            linter.warn(Rule::UndefinedArgInFrom, &stage.written, || {
                format!("FROM argument '{name}' is not declared{}", self.nearest(name))
            });
        }
        Ok(found)
    }

    /// Expands the stage's base image name with the default values of the build arguments. Warns if the
    /// result is not a valid image name.
    fn default_base(&self, stage: &Stage, budget: &mut Budget, linter: &mut Linter) -> Result<(), Error> {
        let Some(defaults) = &self.defaults else { return Ok(()) };
        let base = &stage.from.base;
        let Ok(found) = self.expanded(base, defaults) else { return Ok(()) };
        budget.spend(found.cost)?;
        if Reference::parse(&found.text).is_err() {
            let message =
                || format!("Default value for ARG {base} results in empty or invalid base image name");
            linter.warn(Rule::InvalidDefaultArgInFrom, &stage.written, message);
        }
        Ok(())
    }

    fn expanded(&self, word: &str, variables: &Variables) -> Result<Expanded, InvalidWord> {
        expand(word, self.file.escape, Style::Word, &|name| variables.get(name))
    }

    fn nearest(&self, name: &str) -> Hint {
        suggest::like_buildkit(name, self.globals.names())
    }

    fn hint(&self, value: &Expanded) -> Hint {
        let hints = value.unknown.iter().map(|name| self.nearest(name));
        hints.into_iter().find(|hint| hint.0.is_some()).unwrap_or_default()
    }
}
