//! Completions for shells: words come from clap, names from the daemon.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::{Command, CommandFactory as _, Parser, builder::Resettable};
use clap_complete::{
    CompleteEnv, Shell,
    engine::{ArgValueCompleter, CompletionCandidate, ValueCompleter},
    env::Shells,
};
use serde_json::Value;

use crate::{
    args::{Cli, ConnectionFlags},
    client::{Client, DockerConfig, Endpoint, environment, name, objects, use_config},
};

/// The environment variable by which a shell's script asks for completions.
const VARIABLE: &str = "ORCHCTL_COMPLETE";
/// Time that the daemon has to answer. After that, typing the name is faster.
const PATIENCE: Duration = Duration::from_secs(1);

/// If a shell asks for completions, answers and ends the program.
pub fn answer_shell() {
    CompleteEnv::with_factory(|| with_names(Cli::command(), ""))
        .var(VARIABLE)
        .complete();
}

/// The script with which a shell asks for completions.
pub fn script(shell: Shell) -> Result<String> {
    let shells = Shells::builtins();
    let known = shells.completer(&shell.to_string());
    let known = known.with_context(|| format!("there are no completions for {shell}"))?;
    let mut script = Vec::new();
    known.write_registration(VARIABLE, "orchctl", "orchctl", "orchctl", &mut script)?;
    Ok(String::from_utf8(script)?)
}

/// The kind of object that an argument names, known by its placeholder in the help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Service,
    /// `SERVICE=REPLICAS`
    Scaled,
    /// A running task, or its service.
    Task,
    Node,
    Network,
    Secret,
    Config,
    Stack,
    Context,
    Volume,
    Token,
    Address,
    /// One that the cluster stores.
    Image,
    Certificate,
    Middleware,
    Receiver,
}

impl Kind {
    fn of(noun: &str, placeholder: &str) -> Option<Self> {
        Some(match (noun, placeholder) {
            (_, "SERVICE" | "SERVICE|TASK" | "SERVICE[.SLOT]") => Self::Service,
            (_, "SERVICE=REPLICAS") => Self::Scaled,
            (_, "TASK") => Self::Task,
            (_, "STACK|SERVICE|TASK") => Self::Service,
            (_, "RECEIVER") => Self::Receiver,
            (_, "NODE") => Self::Node,
            (_, "NETWORK") => Self::Network,
            ("secret", "NAME") | (_, "SECRET") => Self::Secret,
            ("config", "NAME") | (_, "CONFIG") => Self::Config,
            (_, "STACK") => Self::Stack,
            (_, "CONTEXT") => Self::Context,
            (_, "VOLUME") => Self::Volume,
            ("token", "TOKEN") => Self::Token,
            ("address", "IP") => Self::Address,
            ("image", "NAME[:TAG]") | ("service", "IMAGE") => Self::Image,
            ("certificate", "NAME") => Self::Certificate,
            ("middleware", "NAME") => Self::Middleware,
            _ => return None,
        })
    }

    /// The names of all objects of this kind.
    fn words(self) -> Result<BTreeSet<String>> {
        let typed = typed()?;
        let named = |object: &Value| name(object).map(str::to_owned);
        let words = |list: &str, word: &dyn Fn(&Value) -> Option<String>| {
            Ok(ask(&typed, list)?.iter().filter_map(word).collect())
        };
        match self {
            Self::Service => words("/services", &named),
            Self::Scaled => words("/services", &|service| Some(named(service)? + "=")),
            Self::Stack => words("/services", &|service| {
                let stack = &service["Spec"]["Labels"]["com.docker.stack.namespace"];
                stack.as_str().map(str::to_owned)
            }),
            Self::Task => Ok(task_words(
                &ask(&typed, "/services")?,
                &ask(&typed, "/tasks")?,
            )),
            Self::Node => words("/nodes", &named),
            Self::Network => words("/networks", &named),
            Self::Secret => words("/secrets", &named),
            Self::Config => words("/configs", &named),
            Self::Volume => words("/orch/volumes", &named),
            Self::Receiver => words("/orch/receivers", &named),
            Self::Token => words("/orch/tokens", &named),
            Self::Certificate => words("/orch/certificates", &named),
            Self::Middleware => words("/orch/http/middlewares", &named),
            Self::Address => words("/orch/addresses", &|ip| {
                ip["Address"].as_str().map(str::to_owned)
            }),
            Self::Image => {
                let images = ask(&typed, "/orch/artifacts")?;
                let names = images.iter().filter_map(|image| image["Names"].as_array());
                Ok(names
                    .flatten()
                    .filter_map(Value::as_str)
                    .map(str::to_owned)
                    .collect())
            }
            Self::Context => {
                let contexts = DockerConfig::locate(&environment).contexts()?;
                Ok(contexts.into_iter().map(|context| context.name).collect())
            }
        }
    }
}

/// The services with running tasks, and those tasks that have a slot: `web`, `web.1`, `web.2`.
fn task_words(services: &[Value], tasks: &[Value]) -> BTreeSet<String> {
    let names: BTreeMap<_, _> = services
        .iter()
        .map(|service| (service["ID"].as_str(), name(service)))
        .collect();
    let mut words = BTreeSet::new();
    for task in tasks
        .iter()
        .filter(|task| task["Status"]["State"] == "running")
    {
        if let Some(Some(service)) = names.get(&task["ServiceID"].as_str()) {
            words.insert((*service).to_owned());
            let slot = task["Slot"].as_u64().filter(|slot| *slot > 0);
            words.extend(slot.map(|slot| format!("{service}.{slot}")));
        }
    }
    words
}

/// The command line with completions for its arguments.
fn with_names(command: Command, noun: &str) -> Command {
    let verb = command.get_name().to_owned();
    command
        .mut_args(|arg| {
            // The name of a new object cannot be completed.
            let is_new = verb == "create" && arg.is_positional() && noun != "service";
            if let Some(words) = arg.get_long().and_then(words_of) {
                return arg.add(ArgValueCompleter::new(move |typed: &OsStr| {
                    let typed = typed.to_string_lossy().into_owned();
                    let fitting = words.iter().filter(|word| word.starts_with(&typed));
                    fitting.map(CompletionCandidate::new).collect()
                }));
            }
            let placeholder = arg.get_value_names().and_then(<[_]>::first);
            match placeholder.and_then(|placeholder| Kind::of(noun, placeholder)) {
                Some(kind) if !is_new && arg.is_trailing_var_arg_set() => {
                    arg.add(ArgValueCompleter::new(FirstWord(kind)))
                }
                Some(kind) if !is_new => arg.add(ArgValueCompleter::new(move |typed: &OsStr| {
                    candidates(kind, &typed.to_string_lossy())
                })),
                _ => arg,
            }
        })
        .mut_subcommands(|command| {
            // Offers one word for each verb, without aliases.
            with_names(command.visible_alias(Resettable::Reset), &verb)
        })
}

/// Completes a name, but not the words of a command that follow it.
struct FirstWord(Kind);

impl ValueCompleter for FirstWord {
    fn complete(&self, typed: &OsStr) -> Vec<CompletionCandidate> {
        candidates(self.0, &typed.to_string_lossy())
    }

    fn complete_at(&self, place: usize, typed: &OsStr) -> Vec<CompletionCandidate> {
        match place {
            0 => self.complete(typed),
            _ => Vec::new(),
        }
    }
}

/// The values of a flag, if there are only a few.
fn words_of(flag: &str) -> Option<&'static [&'static str]> {
    Some(match flag {
        "mode" => &["replicated", "global", "replicated-job", "global-job"],
        "endpoint-mode" => &["vip", "dnsrr"],
        "restart-condition" => &["none", "on-failure", "any"],
        "update-order" | "rollback-order" => &["start-first", "stop-first"],
        "update-failure-action" => &["pause", "continue", "rollback"],
        "rollback-failure-action" => &["pause", "continue"],
        _ => return None,
    })
}

fn candidates(kind: Kind, typed: &str) -> Vec<CompletionCandidate> {
    // Errors would disturb the user's typing.
    let words = kind.words().unwrap_or_default();
    let fitting = words.into_iter().filter(|word| word.starts_with(typed));
    fitting.map(CompletionCandidate::new).collect()
}

/// Joins what bash has split: `unix:///socket` comes as three words.
fn rejoined(words: impl Iterator<Item = String>) -> Vec<String> {
    let mut whole: Vec<String> = Vec::new();
    for word in words {
        match whole.last_mut() {
            Some(last) if word == ":" || last.ends_with(':') => last.push_str(&word),
            _ => whole.push(word),
        }
    }
    whole
}

/// The connection flags in the command that is being typed.
fn typed() -> Result<ConnectionFlags> {
    #[derive(Parser)]
    #[command(ignore_errors = true, disable_help_flag = true)]
    struct Typed {
        #[command(flatten)]
        connection: ConnectionFlags,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        _rest: Vec<OsString>,
    }
    // The shell gives the line after a double dash.
    let line = std::env::args().skip_while(|word| word != "--").skip(1);
    let typed = Typed::try_parse_from(rejoined(line))?.connection;
    if let Some(folder) = &typed.config {
        use_config(folder);
    }
    Ok(typed)
}

/// Asks the daemon that these flags select.
fn ask(connection: &ConnectionFlags, list: &str) -> Result<Vec<Value>> {
    let client = Client::new(Endpoint::choose(connection, &environment)?)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let answer = objects(&client, list);
        Ok(tokio::time::timeout(PATIENCE, answer).await??)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_that_name_existing_objects_are_completed() {
        let mut command = with_names(Cli::command(), "");
        let mut completes = |path: &[&str], arg: &str| {
            let mut command = &mut command;
            for word in path {
                command = command.find_subcommand_mut(word).unwrap();
            }
            let mut args = command.get_arguments();
            let arg = args.find(|known| known.get_id() == arg).unwrap();
            arg.get::<ArgValueCompleter>().is_some()
        };
        assert!(completes(&["service", "ps"], "services"));
        assert!(completes(&["service", "create"], "network"));
        assert!(completes(&["secret", "rm"], "names"));
        assert!(completes(&["logs"], "task"));
        for noun in ["volume", "token", "image", "certificate"] {
            assert!(completes(&[noun, "rm"], "names"), "{noun}");
        }
        assert!(completes(&["address", "move"], "address"));
        assert!(completes(&["service", "update"], "image"));
        assert!(!completes(&["swarm", "join"], "token"));
        assert!(!completes(&["secret", "create"], "name"));
        assert!(!completes(&["network", "create"], "name"));
    }

    #[test]
    fn tasks_are_completed_only_while_they_run() {
        use serde_json::json;
        let service = |name| json!({"ID": name, "Spec": {"Name": name}});
        let task =
            |id, slot, state| json!({"ServiceID": id, "Slot": slot, "Status": {"State": state}});
        let tasks = [
            task("web", 1, "failed"),
            task("web", 2, "running"),
            task("agent", 0, "running"),
        ];
        let words = task_words(&["web", "agent", "idle"].map(service), &tasks);
        assert_eq!(Vec::from_iter(words), ["agent", "web", "web.2"]);
    }

    #[test]
    fn addresses_split_by_bash_are_joined_for_completion() {
        let words = ["orchctl", "-H", "unix", ":", "///x", "service", "ps", ""];
        let whole = rejoined(words.into_iter().map(str::to_owned));
        assert_eq!(whole[2..4], ["unix:///x", "service"]);
    }
}
