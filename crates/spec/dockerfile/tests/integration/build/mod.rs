//! Test harness that evaluates a Dockerfile against fake base images.

use gantry_dockerfile::{Base, Error, EvaluatedStage, Options, Plan, Source, StageId, parse};
use gantry_model::container::ProcessConfig;
use gantry_model::platform::Platform;
use std::sync::Arc;

pub const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A Dockerfile with its build options.
pub struct Build {
    pub file: String,
    pub options: Options,
    /// The configuration of the image `base`; other images have none.
    pub base: ProcessConfig,
}

impl Build {
    pub fn new(file: &str) -> Build {
        let options = Options::new(Platform::new("linux", "amd64", None));
        Build { file: file.to_owned(), options, base: ProcessConfig::default() }
    }

    pub fn arg(mut self, name: &str, value: &str) -> Build {
        self.options.build_args.insert(name.to_owned(), value.to_owned());
        self
    }

    pub fn target(mut self, name: &str) -> Build {
        self.options.target = Some(name.to_owned());
        self
    }

    pub fn context(mut self, name: &str) -> Build {
        self.options.contexts.insert(name.to_owned());
        self
    }

    pub fn over(mut self, base: ProcessConfig) -> Build {
        self.base = base;
        self
    }

    /// Evaluates all stages that are needed.
    pub fn plan(&self) -> Result<Plan, Error> {
        let mut plan = Plan::new(parse(self.file.as_bytes())?, self.options.clone())?;
        loop {
            let missing: Vec<(StageId, Source)> =
                plan.missing().into_iter().map(|(stage, source)| (stage, source.clone())).collect();
            if missing.is_empty() {
                break;
            }
            for (stage, source) in missing {
                let is_base = matches!(&source, Source::Image(image, _) if image.familiar_name() == "base");
                let program = if is_base { self.base.clone() } else { ProcessConfig::default() };
                plan.provide(stage, Base { program, ..Base::default() })?;
            }
        }
        for stage in plan.order() {
            plan.evaluate(stage)?;
        }
        plan.check()?;
        Ok(plan)
    }

    pub fn result(&self) -> Result<Arc<EvaluatedStage>, Error> {
        let mut plan = self.plan()?;
        plan.evaluate(plan.target())
    }

    pub fn error(&self) -> String {
        self.result().map_or_else(|error| error.to_string(), |_| "no error".to_owned())
    }

    /// Returns the target stage's history, prefixing empty-layer entries with a dash.
    pub fn history(&self) -> Vec<String> {
        let result = self.result().unwrap_or_else(|error| panic!("{error} in\n{}", self.file));
        let entries = result.steps.iter().filter_map(|step| step.history.as_ref());
        entries
            .map(|entry| format!("{}{}", if entry.empty_layer { "- " } else { "" }, entry.created_by))
            .collect()
    }
}
