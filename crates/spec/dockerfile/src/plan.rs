//! A plan says which stages a build needs, in which order, and from which images they begin.
//!
//! The configuration of a base image can hold `ONBUILD` triggers, and these can refer to further stages. So a plan grows:
//!
//! ```text
//! Plan::new ──► missing ──► (the caller reads the images' configurations) ──► provide ──► missing … until it is empty
//!                                                                              └──► evaluate, for each stage of `order`
//! ```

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

/// Which stages are needed, and what is known about them.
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
    /// Decides what can be decided without images.
    ///
    /// # Errors
    /// If there is no such target, or a `FROM` names no image.
    pub fn new(file: impl Into<Arc<Dockerfile>>, options: Options) -> Result<Plan, Error> {
        let file = file.into();
        let checks = options.build_args.get("BUILDKIT_DOCKERFILE_CHECK").or(file.check.as_ref());
        let checks = Checks::parse(checks.map_or("", String::as_str)).map_err(Error::new)?;
        let (mut linter, mut budget) = (Linter::new(checks), Budget::default());
        structure::check(&file, &mut linter);
        let global_scope = GlobalScope::new(file, options, &mut budget)?;
        let stages = global_scope.stages(&mut budget, &mut linter)?;
        let target = global_scope.target()?;
        let evaluated = vec![None; stages.len()];
        let mut plan = Plan { global_scope, stages, evaluated, target, budget, linter };
        let wanted = match plan.global_scope.options.scope {
            Scope::Target => vec![target],
            Scope::All => (0..plan.stages.len()).map(StageId).collect(),
        };
        plan.need(wanted)?;
        Ok(plan)
    }

    /// The stage whose result is the build's.
    pub fn target(&self) -> StageId {
        self.target
    }

    /// The stages that are needed so far. Each comes behind all that it needs.
    pub fn order(&self) -> Vec<StageId> {
        (0..self.stages.len()).map(StageId).filter(|stage| self.stages[stage.0].is_needed).collect()
    }

    /// Where a stage begins.
    pub fn from(&self, stage: StageId) -> &Source {
        &self.stages[stage.0].from
    }

    /// A stage's name, or `stage-N`.
    pub fn name(&self, stage: StageId) -> String {
        self.global_scope.name(stage)
    }

    /// The time that all files and the history get, in place of now: `SOURCE_DATE_EPOCH`.
    pub fn epoch(&self) -> Option<Timestamp> {
        self.global_scope.epoch
    }

    /// Needed stages that begin with an image or a named context whose configuration is not known yet.
    pub fn missing(&self) -> Vec<(StageId, &Source)> {
        let stages = self.stages.iter().enumerate();
        let missing = stages.filter(|(_, stage)| {
            let has_configuration = matches!(stage.from, Source::Image(..) | Source::Named(_));
            stage.is_needed && stage.base.is_none() && has_configuration
        });
        missing.map(|(index, stage)| (StageId(index), &stage.from)).collect()
    }

    /// Leaves `PATH` unset in a stage whose base has none.
    pub(crate) fn omit_default_path(&mut self, stage: StageId) {
        self.stages[stage.0].adds_default_path = false;
    }

    /// Tells what a stage begins with. Its triggers may need further stages: ask [`Plan::missing`] again.
    ///
    /// # Errors
    /// If a trigger cannot be understood.
    pub fn provide(&mut self, stage: StageId, base: Base) -> Result<(), Error> {
        let planned = &mut self.stages[stage.0];
        let written = &self.global_scope.file.stages[stage.0].written;
        let wanted = &planned.platform;
        if let Some(actual) = base.platform.as_ref().filter(|actual| !same_machine(actual, wanted)) {
            let name = &self.global_scope.file.stages[stage.0].from.base;
            let message = || {
                format!(
                    "Base image {name} was pulled with platform \"{actual}\", expected \"{wanted}\" for current build"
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

    /// Turns a stage into steps, and those that it begins with. Results are kept: to ask twice costs nothing.
    ///
    /// # Errors
    /// If a variable is missing, a path or a flag makes no sense, or a base image is not known yet.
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

    /// What the rules of `docker build --check` found, in the stages that were evaluated so far.
    pub fn warnings(&self) -> &[Warning] {
        &self.linter.warnings
    }

    /// Refuses a build with warnings if the Dockerfile says so: `# check=error=true`.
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

    /// Marks stages as needed, with all that they need themselves.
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

    /// What `ONBUILD` in a stage says to one that begins with it.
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

    /// Stages that a stage copies from or mounts.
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

/// Names of sources in an instruction: `--from`, and `from=` of mounts.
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
