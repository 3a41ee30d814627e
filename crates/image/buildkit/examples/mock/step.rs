//! Steps of the mock backend. `RUN` supports a few commands that exercise session features.

use super::backend::{Plan, report, told};
use gantry_buildkit::options::Subrequest;
use gantry_buildkit::session::Store;
use gantry_buildkit::{Build, Excerpt, Failure, Image};
use gantry_model::build::{Event, Output, Report, Warning};
use gantry_model::digest::Digest;
use jiff::Timestamp;
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Handles `--check` and `--call`.
pub fn answer(question: Subrequest, plan: &Plan) -> Report {
    let warning = json!({
        "ruleName": "MaintainerDeprecated",
        "description": "the mock finds this",
        "url": "https://docs.docker.com/go/dockerfile/rule/maintainer-deprecated/",
        "detail": "Maintainer instruction is deprecated",
        "location": { "ranges": [{ "start": { "line": 1 }, "end": { "line": 1 } }] },
    });
    let source = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, &plan.text);
    let json = match question {
        Subrequest::Lint => {
            json!({ "warnings": [warning], "sources": [{ "filename": plan.dockerfile, "data": source }] })
        }
        Subrequest::Outline => json!({ "name": "outline", "sources": [source] }),
        Subrequest::Targets => {
            json!({ "targets": [{ "name": "one", "default": true }], "sources": [source] })
        }
        Subrequest::Describe => {
            json!([{ "name": "frontend.lint", "description": "lint", "version": "1.0.0" }])
        }
    };
    report(question, json)
}

fn excerpt(plan: &Plan, line: u32) -> Excerpt {
    Excerpt { file: plan.dockerfile.clone(), text: plan.text.as_str().into(), lines: vec![(line, line)] }
}

/// Reports a syntax error for any line that starts with `FOO`.
pub fn check(plan: &Plan) -> Result<(), Failure> {
    for (number, line) in (1..).zip(plan.text.lines()) {
        if line.starts_with("FOO") {
            let message = format!("dockerfile parse error on line {number}: unknown instruction: FOO");
            return Err(Failure::new(message).with_excerpt(&excerpt(plan, number)));
        }
    }
    Ok(())
}

/// Runs each Dockerfile line as a step.
pub async fn run(build: &Build, image: &Image<Plan>) -> Result<(), Failure> {
    let plan = &image.output;
    let platform = image.platform.as_ref().map(|platform| format!("{platform} ")).unwrap_or_default();
    let count = plan.text.lines().count();
    for (number, line) in (1..).zip(plan.text.lines()) {
        let name = format!("[{platform}{number}/{count}] {line}");
        let step = Digest::from_content(format!("{}{name}", build.id()).as_bytes());
        told(build, &name, async {
            if line.starts_with("MAINTAINER") {
                build.progress().send(Event::Warning(warning(plan, step, number)));
            }
            let text = match line.strip_prefix("RUN ") {
                Some(command) => command_output(build, plan, command, number, step).await?,
                None => String::new(),
            };
            print(build, step, text);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn print(build: &Build, step: Digest, text: String) {
    if text.is_empty() {
        return;
    }
    let output = Output { step, is_error: false, data: text.into_bytes(), time: Timestamp::now() };
    build.progress().send(Event::Output(output));
}

fn warning(plan: &Plan, step: Digest, line: u32) -> Warning {
    Warning {
        step,
        short: format!("MaintainerDeprecated: Maintainer instruction is deprecated (line {line})"),
        detail: "use a label".to_owned(),
        url: "https://docs.docker.com/go/dockerfile/rule/maintainer-deprecated/".to_owned(),
        file: plan.dockerfile.clone(),
        source: plan.text.as_str().into(),
        lines: Some((line, line)),
    }
}

async fn command_output(
    build: &Build,
    plan: &Plan,
    command: &str,
    line: u32,
    step: Digest,
) -> Result<String, Failure> {
    let session = build.session().await.map_err(|error| Failure::from_error(&error))?;
    let (word, argument) = command.split_once(' ').unwrap_or((command, ""));
    match word {
        "sleep" => tokio::time::sleep(Duration::from_secs(argument.parse().unwrap_or(1))).await,
        "secret" => {
            let secret = session.secret(argument).await.map_err(|error| Failure::from_error(&error))?;
            let text = secret.map(|secret| String::from_utf8_lossy(secret.reveal()).into_owned());
            return Ok(format!("the secret {argument} is {text:?}\n"));
        }
        "blob" => {
            let store = Store::Cache(argument.to_owned());
            let digest = Digest::from_content(b"a blob of two parts");
            let parts = ["a blob of ", "two parts"].map(|part| Ok(part.into()));
            let wrote = session.write_blob(&store, &digest, 19, futures_util::stream::iter(parts)).await;
            wrote.map_err(|error| Failure::from_error(&error))?;
            let size =
                session.blob_size(&store, &digest).await.map_err(|error| Failure::from_error(&error))?;
            let mut text = String::new();
            let mut blob =
                session.read_blob(&store, &digest).await.map_err(|error| Failure::from_error(&error))?;
            blob.read_to_string(&mut text).await.map_err(|error| Failure::from_error(&error))?;
            return Ok(format!("the blob has {size:?} bytes: {text}\n"));
        }
        "login" => {
            let login = session.credentials(argument).await.map_err(|error| Failure::from_error(&error))?;
            return Ok(format!("the login is {login:?}\n"));
        }
        "ssh" => {
            session.check_agent("default").await.map_err(|error| Failure::from_error(&error))?;
            let (mut program, connection) = tokio::io::duplex(4096);
            // SSH_AGENTC_REQUEST_IDENTITIES: length 1, message type 11.
            let ask = async move {
                program.write_all(&[0, 0, 0, 1, 11]).await?;
                let mut answer = [0; 5];
                program.read_exact(&mut answer).await?;
                Ok::<_, std::io::Error>(answer)
            };
            let (answer, _) = tokio::join!(ask, session.forward_agent("default", connection));
            return Ok(format!("the agent answers {answer:?}\n"));
        }
        "print" => {
            for number in 0..argument.parse().unwrap_or(1) {
                build.progress().wait_for_capacity().await;
                print(build, step, format!("line {number} of the output of a program that says much\n"));
            }
        }
        "inputs" => return Ok(format!("{:?}\n", plan.inputs)),
        "panic" => panic!("the mock was told to"),
        "fail" => {
            let message =
                format!("process \"/bin/sh -c {command}\" did not complete successfully: exit code: 7");
            return Err(Failure::new(message).with_exit_code(7).with_excerpt(&excerpt(plan, line)));
        }
        _ => return Ok(format!("{command}\n")),
    }
    Ok(String::new())
}
