//! Build planning: determines the required stages, their order and their base images.
//!
//! A base image's `ONBUILD` triggers can refer to more stages, so planning is iterative:
//!
//! 1. Create the plan with [`Plan::new`].
//! 2. Fetch the config of each base in [`Plan::missing`] and pass it to [`Plan::provide`]. Repeat until none
//!    is missing.
//! 3. Call [`Plan::evaluate`] for each stage in [`Plan::order`].

use crate::budget::Budget;
use crate::error::{Error, InvalidPlan};
use crate::evaluate::{self, EvaluatedStage};
use crate::global_scope::{GlobalScope, PlannedStage};
use crate::instruction::{Command, Dockerfile, Instruction};
use crate::lint::{Checks, Linter, Rule, Warning, structure};
use crate::options::{Base, Options, Scope};
use crate::parse;
use crate::step::{Source, StageId};
use gantry_model::platform::Platform;
use jiff::Timestamp;
use std::sync::Arc;

/// The required stages of a build and their evaluation state.
#[derive(Debug)]
pub struct Plan {
    global_scope: GlobalScope,
    stages: Vec<PlannedStage>,
    /// The cached results of [`Plan::evaluate`], indexed like `stages`.
    evaluated: Vec<Option<Arc<EvaluatedStage>>>,
    target: StageId,
    budget: Budget,
    linter: Linter,
}

impl Plan {
    /// Creates a plan, resolving everything that does not depend on base image configs.
    ///
    /// # Errors
    ///
    /// Fails if the target stage does not exist, or if a global argument, `FROM`, `--from` or the check
    /// configuration is invalid.
    pub fn new(file: impl Into<Arc<Dockerfile>>, options: Options) -> Result<Plan, Error> {
        Plan::new_or_warnings(file.into(), options, &mut Vec::new())
    }

    /// Like [`Plan::new`], but on failure stores the lint warnings found so far in `warnings`. They often
    /// explain the error.
    ///
    /// # Errors
    ///
    /// Fails like [`Plan::new`].
    pub fn new_or_warnings(
        file: Arc<Dockerfile>,
        options: Options,
        warnings: &mut Vec<Warning>,
    ) -> Result<Plan, Error> {
        let checks = options.build_args.get("BUILDKIT_DOCKERFILE_CHECK").or(file.check.as_ref());
        let checks = Checks::parse(checks.map_or("", String::as_str)).map_err(Error::new)?;
        let (mut linter, mut budget) = (Linter::new(checks), Budget::default());
        structure::check(&file, &mut linter);
        let resolved = GlobalScope::new(file, options, &mut budget)
            .and_then(|scope| Ok((scope.stages(&mut budget, &mut linter)?, scope.target()?, scope)));
        let (stages, target, global_scope) =
            resolved.inspect_err(|_| warnings.clone_from(&linter.warnings))?;
        let evaluated = vec![None; stages.len()];
        let mut plan = Plan { global_scope, stages, evaluated, target, budget, linter };
        let wanted = match plan.global_scope.options.scope {
            Scope::Target => vec![target],
            Scope::All => (0..plan.stages.len()).map(StageId).collect(),
        };
        plan.need(wanted).inspect_err(|_| warnings.clone_from(&plan.linter.warnings))?;
        Ok(plan)
    }

    /// Returns the stage that produces the build result.
    pub fn target(&self) -> StageId {
        self.target
    }

    /// Returns the stages known to be required so far, in dependency order.
    pub fn order(&self) -> Vec<StageId> {
        (0..self.stages.len()).map(StageId).filter(|stage| self.stages[stage.0].is_needed).collect()
    }

    /// Returns the base of a stage.
    pub fn from(&self, stage: StageId) -> &Source {
        &self.stages[stage.0].from
    }

    /// Returns a stage's name, or `stage-N` if it is unnamed.
    pub fn name(&self, stage: StageId) -> String {
        self.global_scope.name(stage)
    }

    /// Returns `SOURCE_DATE_EPOCH`, which replaces the current time in file and history timestamps.
    pub fn epoch(&self) -> Option<Timestamp> {
        self.global_scope.epoch
    }

    /// Returns the stages for which the caller must still fetch the base config and call [`Plan::provide`].
    /// Only stages that the build needs are included. Each stage is paired with its base, which is an image
    /// or a named context.
    pub fn missing(&self) -> Vec<(StageId, &Source)> {
        let stages = self.stages.iter().enumerate();
        let missing = stages.filter(|(_, stage)| {
            let has_configuration = matches!(stage.from, Source::Image(..) | Source::Named(_));
            stage.is_needed && stage.base.is_none() && has_configuration
        });
        missing.map(|(index, stage)| (StageId(index), &stage.from)).collect()
    }

    /// Disables the default `PATH` for `stage`, even if its base image does not set `PATH`.
    pub(crate) fn omit_default_path(&mut self, stage: StageId) {
        self.stages[stage.0].adds_default_path = false;
    }

    /// Supplies a stage's base config. Call [`Plan::missing`] again afterward, because triggers can require
    /// more stages.
    ///
    /// # Errors
    ///
    /// Fails if an `ONBUILD` trigger cannot be parsed or a `--from` reference is invalid.
    pub fn provide(&mut self, stage: StageId, base: Base) -> Result<(), Error> {
        let planned = &mut self.stages[stage.0];
        let written = &self.global_scope.file.stages[stage.0].written;
        let wanted = &planned.platform;
        if let Some(actual) = base.platform.as_ref().filter(|actual| !same_machine(actual, wanted)) {
            let name = &self.global_scope.file.stages[stage.0].from.base;
            let message = || {
                format!(
                    "Base image {name} was pulled with platform \"{actual}\", expected \"{wanted}\" for \
                     current build"
                )
            };
            self.linter.warn(Rule::InvalidBaseImagePlatform, written, message);
        }
        if !planned.is_replaced {
            let triggers = base.program.on_build.iter().flatten();
            planned.triggers =
                triggers.map(|trigger| parse::trigger(trigger, written.lines)).collect::<Result<_, _>>()?;
        }
        planned.base = Some(base);
        let needed = self.needs(stage)?;
        self.need(needed)
    }

    /// Evaluates a stage and its parent stages. Results are cached.
    ///
    /// # Errors
    ///
    /// Fails if variable expansion fails, an argument or flag is invalid, a base config has not been
    /// provided, or the work budget is exceeded.
    pub fn evaluate(&mut self, stage: StageId) -> Result<Arc<EvaluatedStage>, Error> {
        let mut chain = Vec::new();
        let mut next = Some(stage);
        while let Some(stage) = next.filter(|stage| self.evaluated[stage.0].is_none()) {
            chain.push(stage);
            next = if let Source::Stage(base) = self.stages[stage.0].from { Some(base) } else { None };
        }
        let mut below = next.and_then(|stage| self.evaluated[stage.0].clone());
        for stage in chain.into_iter().rev() {
            let known = (&self.global_scope, &self.stages[stage.0]);
            let evaluated = Arc::new(evaluate::stage(
                known,
                stage,
                below.as_deref(),
                &mut self.budget,
                &mut self.linter,
            )?);
            self.evaluated[stage.0] = Some(Arc::clone(&evaluated));
            below = Some(evaluated);
        }
        below.ok_or_else(|| Error::new(InvalidPlan::UnknownBase(self.name(stage))))
    }

    /// Returns the lint warnings for the stages evaluated so far.
    pub fn warnings(&self) -> &[Warning] {
        &self.linter.warnings
    }

    /// Enforces `# check=error=true`.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidPlan::Warnings`] if that option is set and there are lint warnings.
    pub fn check(&self) -> Result<(), Error> {
        let mut rules: Vec<&str> = self.warnings().iter().map(|warning| warning.rule.name()).collect();
        rules.sort_unstable();
        rules.dedup();
        match self.warnings().first() {
            Some(first) if self.linter.checks.error => {
                Err(Error::at(first.lines, InvalidPlan::Warnings(rules.join(", "))))
            }
            _ => Ok(()),
        }
    }

    /// Marks stages and their transitive dependencies as required.
    fn need(&mut self, mut open: Vec<StageId>) -> Result<(), Error> {
        while let Some(stage) = open.pop() {
            if std::mem::replace(&mut self.stages[stage.0].is_needed, true) {
                continue;
            }
            if let Source::Stage(base) = self.stages[stage.0].from {
                open.push(base);
                self.stages[stage.0].triggers = self.triggers_of(base, stage)?;
            }
            open.extend(self.needs(stage)?);
        }
        Ok(())
    }

    /// Parses the `ONBUILD` triggers that `stage` inherits from the stage `base`.
    fn triggers_of(&mut self, base: StageId, stage: StageId) -> Result<Vec<Instruction>, Error> {
        let file = &self.global_scope.file;
        if self.stages[base.0].is_replaced {
            return Ok(Vec::new());
        }
        let lines = file.stages[stage.0].written.lines;
        let mut triggers = Vec::new();
        for instruction in &file.stages[base.0].instructions {
            self.budget.spend(1)?;
            if let Command::OnBuild(text) = &instruction.command {
                self.budget.spend(text.len())?;
                triggers.push(parse::trigger(text, lines)?);
            }
        }
        Ok(triggers)
    }

    /// Returns the stages that `stage` copies from or mounts.
    fn needs(&self, stage: StageId) -> Result<Vec<StageId>, Error> {
        let planned = &self.stages[stage.0];
        if planned.is_replaced {
            return Ok(Vec::new());
        }
        let own = &self.global_scope.file.stages[stage.0].instructions;
        let mut needed = Vec::new();
        for instruction in planned.triggers.iter().chain(own) {
            let fail = |problem| Error::at(instruction.written.lines, problem);
            for from in source_names(&instruction.command) {
                if let Source::Stage(source) = self.global_scope.source(from, stage).map_err(fail)? {
                    needed.push(source);
                }
            }
        }
        Ok(needed)
    }
}

fn same_machine(one: &Platform, other: &Platform) -> bool {
    one.os == other.os && one.architecture == other.architecture
}

/// Returns the sources that an instruction names in `--from` or in a mount's `from=`.
fn source_names(command: &Command) -> impl Iterator<Item = &str> {
    let (copy, run) = match command {
        Command::Copy(copy) => (copy.from.as_deref(), None),
        Command::Run(run) => (None, Some(run)),
        _ => (None, None),
    };
    let mounts = run.into_iter().flat_map(|run| run.mounts.iter().flatten());
    let of_mounts = mounts
        .filter_map(|field| field.split_once('='))
        .filter_map(|(key, value)| (key.eq_ignore_ascii_case("from") && !value.is_empty()).then_some(value));
    copy.into_iter().chain(of_mounts)
}
