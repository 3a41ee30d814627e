//! Stage evaluation: converts instructions to build steps, starting from the base image's config.

mod configure;
mod copy;
mod mount;
mod port;
mod run;
mod signal;
mod state;
mod title;

use crate::budget::Budget;
use crate::error::{Error, InvalidPlan, Problem};
use crate::expand::{Style, expand};
use crate::global_scope::{GlobalScope, PlannedStage};
use crate::instruction::{Command, Instruction, SourceText};
use crate::lint::{Linter, Rule};
use crate::options::Base;
use crate::source::Lines;
use crate::step::{History, Operation, Source, StageId, Step};
use gantry_model::container::ProcessConfig;
use gantry_model::platform::Platform;
use gantry_model::suggest;
use state::State;
use std::collections::HashMap;
use title::Titles;

/// The build steps of a stage and the image config that they produce. The image's history is the base image's
/// history followed by the history entries of these steps.
#[derive(Debug, Clone)]
pub struct EvaluatedStage {
    /// ID of the evaluated stage.
    pub stage: StageId,
    /// Build steps in execution order.
    pub steps: Vec<Step>,
    /// Base of the stage.
    pub from: Source,
    /// Progress title of the `FROM` step. Empty if the base is another stage or `scratch`.
    pub from_title: String,
    /// Runtime config of the resulting image.
    pub program: ProcessConfig,
    /// The image's author.
    pub author: Option<String>,
    /// Platform of the stage: `FROM --platform` if set, otherwise the target platform.
    pub platform: Platform,
    /// Whether this Dockerfile sets `CMD`. If it does, Docker also sets `ArgsEscaped` in the image config.
    pub has_own_cmd: bool,
    state: State,
}

/// Evaluates a stage. `below` is its parent stage, if it has one.
pub(crate) fn stage(
    (global_scope, planned): (&GlobalScope, &PlannedStage),
    stage: StageId,
    below: Option<&EvaluatedStage>,
    budget: &mut Budget,
    linter: &mut Linter,
) -> Result<EvaluatedStage, Error> {
    let unknown = || Error::new(InvalidPlan::UnknownBase(global_scope.name(stage)));
    let state = match &planned.from {
        Source::Stage(_) => below.ok_or_else(unknown)?.state.next(),
        Source::Scratch | Source::Context => State::new(&Base::default(), planned.adds_default_path),
        Source::Image(..) | Source::Named(_) => {
            State::new(planned.base.as_ref().ok_or_else(unknown)?, planned.adds_default_path)
        }
    };
    budget.spend(state.bytes())?;
    let instructions = instructions(global_scope, planned, stage);
    let mut titles =
        Titles::new(global_scope, planned, stage, instructions.iter().map(|(one, _)| &one.command));
    let from_title = titles.from(&planned.from);
    let mut evaluator = Evaluator {
        global_scope,
        planned,
        stage,
        state,
        titles,
        last: HashMap::new(),
        steps: Vec::with_capacity(instructions.len()),
        budget,
        linter,
    };
    for (instruction, is_trigger) in instructions {
        evaluator.titles.is_trigger = is_trigger;
        evaluator.step(instruction).map_err(|mut error| {
            error.lines.get_or_insert(instruction.written.lines);
            error
        })?;
    }
    Ok(evaluator.finish(from_title))
}

/// Returns a stage's instructions. Each instruction comes with a flag that is true if the instruction is an
/// `ONBUILD` trigger. If a named context replaces the stage, returns an empty list.
fn instructions<'a>(
    global_scope: &'a GlobalScope,
    planned: &'a PlannedStage,
    stage: StageId,
) -> Vec<(&'a Instruction, bool)> {
    if planned.is_replaced {
        return Vec::new();
    }
    let own = global_scope.file.stages[stage.0].instructions.iter().map(|own| (own, false));
    planned.triggers.iter().map(|trigger| (trigger, true)).chain(own).collect()
}

/// Working state for evaluating one stage.
struct Evaluator<'a> {
    global_scope: &'a GlobalScope,
    planned: &'a PlannedStage,
    stage: StageId,
    state: State,
    titles: Titles,
    /// The source lines where each single-use instruction was last seen. A single-use instruction, such as
    /// `CMD`, should appear only once per stage.
    last: HashMap<&'static str, Lines>,
    steps: Vec<Step>,
    budget: &'a mut Budget,
    linter: &'a mut Linter,
}

impl Evaluator<'_> {
    fn step(&mut self, instruction: &Instruction) -> Result<(), Error> {
        let written = &instruction.written;
        match &instruction.command {
            Command::Run(run) => self.run(run, written),
            Command::Copy(copy) => self.copy(copy, written),
            Command::Add(add) => self.add(add, written),
            Command::WorkDir(path) => self.work_dir(path, written),
            command => {
                let created_by = self.configure(command, written)?;
                let history = created_by.map(|created_by| History { created_by, empty_layer: true });
                self.push(Operation::Configure, history, String::new(), written)
            }
        }
    }

    fn push(
        &mut self,
        operation: Operation,
        history: Option<History>,
        title: String,
        written: &SourceText,
    ) -> Result<(), Error> {
        self.budget.spend(title.len() + history.as_ref().map_or(0, |history| history.created_by.len()))?;
        self.steps.push(Step { operation, history, title, lines: written.lines });
        Ok(())
    }

    /// Expands variables and quotes in an argument.
    fn word(&mut self, word: &str, written: &SourceText) -> Result<String, Error> {
        self.expanded(word, self.global_scope.file.escape, Style::Word, written)
    }

    fn words(&mut self, words: &[String], written: &SourceText) -> Result<Vec<String>, Error> {
        words.iter().map(|word| self.word(word, written)).collect()
    }

    fn expanded(
        &mut self,
        word: &str,
        escape: char,
        style: Style,
        written: &SourceText,
    ) -> Result<String, Error> {
        let variables = &self.state.variables;
        let found = expand(word, escape, style, &|name| variables.get(name));
        let found = found.map_err(|problem| Error::at(written.lines, problem))?;
        self.budget.spend(found.cost)?;
        for name in &found.unknown {
            // `ARG X` declares the variable even without a value.
            if self.state.arguments.get(name).is_none() && !configure::is_for_builder(name) {
                self.linter.warn(Rule::UndefinedVar, written, || {
                    let hint = suggest::like_buildkit(name, variables.names()).0;
                    let hint = hint.map(|known| format!(" (did you mean ${known}?)")).unwrap_or_default();
                    format!("Usage of undefined variable '${name}'{hint}")
                });
            }
        }
        Ok(found.text)
    }

    /// Returns the progress title of the next step.
    fn title(&mut self, written: &SourceText) -> Result<String, Error> {
        let variables = &self.state.variables;
        let escape = self.global_scope.file.escape;
        let text = match expand(&written.text, escape, Style::Word, &|name| variables.get(name)) {
            Ok(found) => {
                self.budget.spend(found.cost)?;
                found.text
            }
            Err(_) => written.text.clone(),
        };
        Ok(self.titles.next(&text, variables))
    }

    fn finish(self, from_title: String) -> EvaluatedStage {
        let mut program = self.state.program();
        if self.global_scope.is_target(self.stage) {
            program.labels.extend(self.global_scope.options.labels.clone());
        }
        EvaluatedStage {
            stage: self.stage,
            steps: self.steps,
            from: self.planned.from.clone(),
            from_title,
            program,
            author: self.state.author.clone(),
            platform: self.planned.platform.clone(),
            has_own_cmd: self.state.has_cmd,
            state: self.state,
        }
    }
}

/// Creates an error located at an instruction.
fn fail(written: &SourceText, problem: impl Into<Problem>) -> Error {
    Error::at(written.lines, problem)
}
