//! The commands in `orchctl --help`, grouped by task. clap can only print them as one list.

use clap::Command;

#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 8] = [
    ("Deploy", &["compose", "stack", "service", "image", "secret", "config", "volume"]),
    ("Set up the cluster", &["node", "swarm", "doctor", "info"]),
    ("Publish and connect", &["http", "certificate", "address", "network", "policy", "ban"]),
    ("Monitor", &["ui", "notify", "top", "stats", "events"]),
    ("Troubleshoot", &["why", "plan", "flows", "net"]),
    ("Work with a task", &["logs", "exec", "attach", "cp", "forward"]),
    ("Control access", &["token", "api", "audit"]),
    ("Set up this client", &["context", "completion", "man", "version"]),
];

/// The command line with grouped help. Commands without a group are listed last.
pub(super) fn with_groups(root: Command) -> Command {
    let (header, literal) = (
        root.get_styles().get_header(),
        root.get_styles().get_literal(),
    );
    let (others, mut lines) = (ungrouped(&root), Vec::new());
    let groups = GROUPS.into_iter().chain([("Other commands", &others[..])]);
    for (title, names) in groups.filter(|(_, names)| !names.is_empty()) {
        lines.push(format!("\n{header}{title}:{header:#}"));
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
            lines.push(format!("  {literal}{name:12}{literal:#} {about}"));
        }
    }
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{}\n\n{header}Options:{header:#}\n\
         {{options}}{{after-help}}",
        lines.join("\n")
    );
    root.help_template(template)
}

fn ungrouped(root: &Command) -> Vec<&str> {
    root.get_subcommands()
        .filter(|command| !command.is_hide_set())
        .map(Command::get_name)
        .filter(|name| GROUPS.iter().all(|(_, names)| !names.contains(name)))
        .collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn help_begins_with_compose_and_has_every_command_in_one_group() {
        let root = Cli::command();
        assert_eq!(ungrouped(&root), [""; 0], "add these to GROUPS");
        let help = Cli::read(["orchctl".into(), "--help".into()])
            .unwrap_err()
            .to_string();
        assert!(help.contains("<COMMAND>\n\nDeploy:\n  compose "), "{help}");
        assert!(
            help.contains("--tlscacert") && help.contains("$ORCH_HOST"),
            "{help}"
        );
        for command in root
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
        {
            let start = format!("\n  {} ", command.get_name());
            assert_eq!(help.matches(&start).count(), 1, "{start}");
        }
    }

    #[test]
    fn help_lists_a_command_without_a_group() {
        let help = with_groups(Cli::command().subcommand(Command::new("new"))).render_help();
        assert!(
            help.to_string().contains("Other commands:\n  new"),
            "{help}"
        );
    }
}
