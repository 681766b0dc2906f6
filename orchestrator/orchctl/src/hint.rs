//! Suggests the right command for a subcommand that orchctl does not have.

use clap::error::ContextKind;

use crate::args::said;

/// Top-level commands that `docker` has and orchctl lacks.
const ENGINE_COMMANDS: &str = "build container create images inspect kill load login \
                               port ps pull push restart rm run save start stop tag";

/// A hint for an error about an unknown subcommand.
pub fn for_error(error: &clap::Error) -> Option<String> {
    let typed = said(error, ContextKind::InvalidSubcommand);
    // Only the usage line names the parent command: "Usage: orchctl service [OPTIONS] <COMMAND>".
    let usage = error.get(ContextKind::Usage)?.to_string();
    let parent = usage.split_whitespace().nth(2);
    if parent == Some("compose") {
        let command = usage.split_whitespace().nth(3).unwrap_or_default();
        return for_compose(typed, command, said(error, ContextKind::InvalidArg));
    }
    if parent == Some("volume") && ["create", "inspect", "ls", "prune", "rm"].contains(&typed) {
        return Some(format!(
            "For the volumes of one node: docker volume {typed}"
        ));
    }
    if let Some(parent) = parent.filter(|word| word.starts_with(char::is_alphabetic)) {
        let each = || equivalent("service", typed).filter(|_| parent == "stack");
        return equivalent(parent, typed)
            .map(|command| format!("Use: orchctl {command}"))
            .or_else(|| Some(format!("For a service of the stack: orchctl {}", each()?)));
    }
    let in_cluster = match typed {
        "ps" => Some("For tasks: orchctl service ps SERVICE".to_owned()),
        _ => ["service", "node"]
            .into_iter()
            .find_map(|noun| Some(format!("For {noun}s: orchctl {}", equivalent(noun, typed)?))),
    };
    if !ENGINE_COMMANDS.split(' ').any(|command| command == typed) {
        return in_cluster;
    }
    let more = in_cluster
        .map(|hint| format!(". {hint}"))
        .unwrap_or_default();
    Some(format!(
        "For containers and images, use: docker {typed}{more}"
    ))
}

/// What takes the place of a verb of Docker Compose, or of a `flag` of `command`. The line has
/// not been parsed, so this names only the words that replace the verb.
fn for_compose(verb: &str, command: &str, flag: &str) -> Option<String> {
    let instead = match (verb, command, flag) {
        ("attach", ..) => "orchctl attach PROJECT_SERVICE",
        ("events", ..) => "orchctl events",
        ("pause" | "unpause", ..) => "stop and start",
        ("publish" | "bridge" | "convert", ..) => {
            return Some(format!("Use: docker compose {verb}"));
        }
        ("commit" | "export", ..) => "cp SERVICE:PATH PATH",
        ("stats", ..) => "orchctl stats",
        ("volumes", ..) => "orchctl volume ls",
        ("watch", ..) | (_, "up", "--watch" | "-w") => "up -d --build, after each change",
        (_, "up", "--always-recreate-deps") => "up --force-recreate",
        (_, "up", "--attach" | "--no-attach" | "--timestamps" | "--no-log-prefix") => {
            "up -d, then logs -f"
        }
        (_, "build" | "up", "--platform") => {
            "\"platform: OS/ARCH\" in the Compose file. The default is the nodes' platform"
        }
        (_, "config" | "build", _) if flag.starts_with('-') => {
            return Some(format!("Use: docker compose {command} {flag}"));
        }
        (_, "run", _) if flag.starts_with('-') => "a key of the service in an override file",
        _ => return None,
    };
    Some(format!("Use: {instead}"))
}

/// The command that does `verb` to a `noun`.
fn equivalent(noun: &str, verb: &str) -> Option<String> {
    let command = match (noun, verb) {
        ("service", "redeploy") => "service update --force SERVICE",
        ("service", "stats") => "stats --service SERVICE",
        ("node", "stats" | "top") => "node usage",
        ("service", "stop" | "kill") => "service scale SERVICE=0",
        ("service", "start" | "scale") => "service scale SERVICE=REPLICAS",
        ("service", "exec") => "exec SERVICE COMMAND",
        ("service", "cp") => "cp SERVICE:PATH PATH",
        ("service", "attach" | "top" | "why") => return Some(format!("{verb} SERVICE")),
        ("service", "inspect" | "logs" | "promote" | "restart" | "rollback") => {
            return Some(format!("service {verb} SERVICE"));
        }
        ("stack", "create" | "start" | "update") => "stack deploy -c FILE STACK",
        ("node", "drain") => "node update --availability drain NODE",
        ("node", "pause" | "cordon") => "node update --availability pause NODE",
        ("node", "activate" | "uncordon" | "undrain") => "node update --availability active NODE",
        ("node", "label") => "node update --label-add KEY=VALUE NODE",
        ("node", "join") => "swarm join-token worker",
        ("node", "leave") => "swarm leave",
        _ => return None,
    };
    Some(command.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;

    fn hint(line: &str) -> Option<String> {
        let words = ["orchctl"].into_iter().chain(line.split(' '));
        for_error(&Cli::read(words.map(Into::into)).err().unwrap())
    }

    #[test]
    fn hint_depends_on_the_parent_command() {
        for (line, expected) in [
            (
                "service redeploy shop",
                "Use: orchctl service update --force",
            ),
            (
                "--debug service stop shop",
                "Use: orchctl service scale SERVICE=0",
            ),
            ("compose build --platform x", "Use: \"platform: OS/ARCH\""),
            ("compose watch", "Use: up -d --build"),
            ("compose pause", "Use: stop and start"),
            (
                "compose config --images",
                "Use: docker compose config --images",
            ),
            ("service exec shop sh", "Use: orchctl exec"),
            ("stack restart proxy", "stack: orchctl service restart"),
            (
                "node drain n2",
                "Use: orchctl node update --availability drain",
            ),
            (
                "restart shop",
                "docker restart. For services: orchctl service restart",
            ),
        ] {
            let hint = hint(line).unwrap_or_default();
            assert!(hint.contains(expected), "{line}: {hint}");
        }
        assert_eq!(hint("node restart n2"), None);
        assert_eq!(hint("service ls --restart"), None);
        assert!(hint("create x").unwrap().ends_with("docker create"));
    }
}
