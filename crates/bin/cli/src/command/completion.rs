//! `gantry completion`: prints a script that has the shell ask this executable for completions.

use crate::command::compose::Files;
use crate::command::inspect;
use crate::context::Context;
use crate::error::{Error, Result};
use clap::{Arg, Args, Command, ValueHint};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCandidates, CompleteEnv, CompletionCandidate, Shell};
use gantry_endpoints::docker::{ListContainers, ListServices};
use gantry_model::service::{LABEL_STACK, Service};
use gantry_resources::application::service_key;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

/// The environment variable in which the script names the shell.
const VARIABLE: &str = "GANTRY_COMPLETE";
/// How long a daemon that does not answer can hold up the shell.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Bash splits words at `=`, `:` and `@`, so clap's script would misread `-H ssh://me@host` and `--node=a`.
const BASH_WRAPPER: &str = r#"_NAME() {
    local line=${COMP_LINE:0:COMP_POINT} COMP_WORDS rest
    line=${line%"$2"}
    IFS=' ' read -a COMP_WORDS <<< "${line%=}"
    IFS=' ' read -a rest <<< "${COMP_LINE:COMP_POINT}"
    compopt -o nosort 2> /dev/null
    COMP_CWORD=${#COMP_WORDS[@]} && COMP_WORDS+=("$2" "${rest[@]}") && _clap_complete_NAME "$@"
}
complete -o nospace -o bashdefault -F _NAME NAME"#;

/// Arguments of `gantry completion`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Shell to generate completions for
    shell: Shell,
}

/// Prints the completion script.
pub fn run(arguments: &Arguments) -> Result<()> {
    let (shells, name, mut script) = (Shells::builtins(), crate::name::get().word(), Vec::new());
    let shell = shells.completer(&arguments.shell.to_string());
    let shell = shell.ok_or_else(|| Error::invalid(format!("unsupported shell {}", arguments.shell)))?;
    shell
        .write_registration(VARIABLE, name, name, name, &mut script)
        .map_err(Error::io("write the script"))?;
    crate::table::out(&String::from_utf8_lossy(&script));
    if arguments.shell == Shell::Zsh {
        // When zsh loads the script from `fpath`, it runs it in place of the first completion.
        crate::table::line(&format!("[[ $funcstack[1] != _{name} ]] || _clap_dynamic_completer_{name}"));
    } else if arguments.shell == Shell::Bash {
        crate::table::line(&BASH_WRAPPER.replace("NAME", name));
    }
    Ok(())
}

/// What an argument names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Application,
    Service,
    /// A service of one application, by its key in the Compose file.
    ComposeService,
    Node,
    Container,
    Context,
}

/// Returns what an argument of the command at `path` names, from its placeholder in the usage line.
fn kind(path: &[&str], arg: &Arg) -> Option<Kind> {
    let placeholder = arg.get_value_names()?.first()?.split([' ', '=']).next()?;
    match (placeholder, path) {
        _ if arg.get_long() == Some("project-name") => Some(Kind::Application),
        ("CONTEXT", [] | ["context", "export" | "inspect" | "rm" | "update" | "use"])
        | ("SERVER", ["connect"]) => Some(Kind::Context),
        ("APPLICATION", _) => Some(Kind::Application),
        ("SERVICE", ["compose" | "up" | "down", ..]) => Some(Kind::ComposeService),
        ("SERVICE" | "SERVICE|TASK", _) | ("NAME|ID", ["service", ..]) => Some(Kind::Service),
        ("NODE", _) | ("NAME|ID", ["node", _]) => Some(Kind::Node),
        ("CONTAINER", _) | ("NAME|ID", ["container", ..] | ["inspect"]) => Some(Kind::Container),
        _ => None,
    }
}

type Lookup = Arc<dyn Fn(Kind) -> Option<BTreeSet<String>> + Send + Sync>;

fn with_names(command: Command, path: &[&str], lookup: &Lookup) -> Command {
    let command = command.mut_args(|arg| match (kind(path, &arg), Arc::clone(lookup)) {
        (Some(kind), lookup) => arg.add(ArgValueCandidates::new(move || {
            Vec::from_iter(lookup(kind).into_iter().flatten().map(CompletionCandidate::new))
        })),
        // Many arguments can be a path without having that type.
        (None, _) if arg.get_action().takes_values() && arg.get_value_hint() == ValueHint::Unknown => {
            arg.value_hint(ValueHint::AnyPath)
        }
        (None, _) => arg,
    });
    command.mut_subcommands(|subcommand| {
        let name = subcommand.get_name().to_owned();
        with_names(subcommand, &[path, &[&name]].concat(), lookup)
    })
}

/// Prints the completions if a shell has asked for them, and returns whether one has.
pub fn respond(
    args: &[OsString],
    definition: fn() -> Command,
    lookup: impl Fn(Kind) -> Option<BTreeSet<String>> + Send + Sync + 'static,
) -> bool {
    let lookup: Lookup = Arc::new(lookup);
    let completer = CompleteEnv::with_factory(|| with_names(definition(), &[], &lookup)).var(VARIABLE);
    // An error means that nothing matches.
    completer.try_complete(args, std::env::current_dir().ok().as_deref()).unwrap_or(true)
}

/// Returns the names of a kind. `line` is the user's command line.
pub async fn names(kind: Kind, line: &[OsString], context: &Context) -> Result<BTreeSet<String>> {
    let services = async || context.client.call(ListServices::default()).await;
    let application = |service: &Service| service.spec.labels.get(LABEL_STACK).cloned();
    let names = async {
        Ok(match kind {
            Kind::Application => services().await?.iter().filter_map(application).collect(),
            Kind::Service => services().await?.into_iter().map(|it| it.spec.name).collect(),
            Kind::ComposeService => {
                let mut words = line.iter().filter_map(|it| it.to_str()).flat_map(|it| it.splitn(2, '='));
                let name =
                    match words.find(|it| ["-p", "--project-name"].contains(it)).and_then(|_| words.next()) {
                        Some(name) => name.to_owned(),
                        None => Files::default().name(context).await?,
                    };
                let own = services().await?.into_iter().filter(|it| application(it).as_ref() == Some(&name));
                own.map(|it| service_key(&it.spec).to_owned()).collect()
            }
            Kind::Context => {
                let saved =
                    crate::endpoint::store::Store::new(&context.config_dir).list()?.into_iter().flatten();
                saved.map(|it| it.name).chain([crate::endpoint::DEFAULT.to_owned()]).collect()
            }
            Kind::Node => inspect::hostnames(context).await?.into_iter().collect(),
            Kind::Container => {
                let all = context.client.call(ListContainers { all: true, ..Default::default() }).await?;
                all.iter()
                    .filter_map(|it| Some(it.names.first()?.trim_start_matches('/').to_owned()))
                    .collect()
            }
        })
    };
    tokio::time::timeout(TIMEOUT, names).await.unwrap_or(Ok(BTreeSet::new()))
}
