//! Parsing rules that all commands share.

use super::*;

fn read(line: &str) -> Result<Command, clap::Error> {
    Cli::read(line.split_whitespace().map(OsString::from)).map(|cli| cli.command)
}

#[test]
fn switches_accept_explicit_true_and_false() {
    for (line, expected) in [
        ("orchctl swarm leave", false),
        ("orchctl swarm leave -f", true),
        ("orchctl swarm leave --force=true", true),
        ("orchctl swarm leave --force=false", false),
    ] {
        let Ok(Command::Swarm(SwarmCommand::Leave { force })) = read(line) else {
            panic!("{line}");
        };
        assert_eq!(force, expected, "{line}");
    }
    assert!(read("orchctl swarm leave --force=maybe").is_err());
    assert!(read("orchctl swarm leave --forced=true").is_err());
}

#[test]
fn repeated_flag_uses_its_last_value_and_list_flags_collect_all() {
    let line = "orchctl service create --replicas 1 -e A=1 --replicas 3 -d -d -e B=2 \
                --detach=false redis";
    let Ok(Command::Service(ServiceCommand::Create(args))) = read(line) else {
        panic!("{:?}", read(line));
    };
    assert_eq!(args.shared.replicas, Some(3));
    assert_eq!(args.lists.env.len(), 2);
    assert_eq!(args.wait.detach, Some(false));
    assert!(read("orchctl swarm leave --force --force=false").is_ok());
}

#[test]
fn service_update_rollback_cannot_be_combined_with_changes() {
    let update = |flags: &str| read(&format!("orchctl service update --rollback {flags} web"));
    assert!(update("--detach").is_ok());
    for flags in [
        "--force",
        "--image redis:8",
        "--replicas 3",
        "--no-healthcheck",
        "--limit-cpu 1",
        "--privileged",
        "--restart-delay 1s",
        "--update-order start-first",
        "--rollback-order start-first",
        "--env-add A=1",
    ] {
        assert!(update(flags).is_err(), "{flags}");
    }
}

#[test]
fn word_with_a_leading_dash_is_the_value_of_a_flag_that_takes_one() {
    let line = "orchctl service create --env -A=1 -l -b=c --entrypoint -v -d redis -x";
    let Ok(Command::Service(ServiceCommand::Create(args))) = read(line) else {
        panic!("{:?}", read(line));
    };
    assert_eq!((args.lists.env.len(), args.lists.label.len()), (1, 1));
    assert_eq!(args.image_and_args, ["redis", "-x"]);
    // The daemon refuses this, not orchctl.
    assert!(read("orchctl service logs --tail -1 web").is_ok());
    // A switch does not take the next word as its value.
    assert!(read("orchctl service create -d --rm redis").is_err());
    // In an update, an empty value would remove the whole list.
    for flag in ["--device=", "--security-opt="] {
        assert!(
            read(&format!("orchctl service update {flag} web")).is_err(),
            "{flag}"
        );
    }
}

#[test]
fn flag_before_the_noun_is_global_and_one_of_the_same_name_after_the_verb_is_not() {
    let line = "orchctl --config /c -D -l warn service create --config a -l b=c -d redis";
    let cli = Cli::read(line.split_whitespace().map(OsString::from)).unwrap();
    assert_eq!(cli.connection.config, Some("/c".into()));
    assert!(cli.connection.is_debugging());
    let Command::Service(ServiceCommand::Create(args)) = cli.command else {
        panic!("{:?}", cli.command);
    };
    assert_eq!((args.lists.config.len(), args.lists.label.len()), (1, 1));
    assert!(read("orchctl service ls -D").is_err());
    assert!(read("orchctl --log-level loud info").is_err());
}

#[test]
fn error_about_an_assignment_without_a_key_does_not_repeat_its_value() {
    for flag in ["--env", "--log-opt", "--label"] {
        let error = read(&format!("orchctl service create {flag} =secret redis"));
        let text = error.unwrap_err().to_string();
        assert!(text.contains(flag) && !text.contains("secret"), "{text}");
    }
}

#[test]
fn network_update_needs_a_flag_and_a_network() {
    for (flag, expected) in [
        ("--encrypted", true),
        ("--encrypted=true", true),
        ("--encrypted=false", false),
    ] {
        let line = format!("orchctl network update {flag} front back");
        let Ok(Command::Network(NetworkCommand::Update(args))) = read(&line) else {
            panic!("{:?}", read(&line));
        };
        assert_eq!(args.encrypted, Some(expected), "{line}");
        assert_eq!(args.networks, ["front", "back"]);
    }
    for words in ["front", "--encrypted", "--encrypted=maybe front"] {
        let line = format!("orchctl network update {words}");
        assert!(read(&line).is_err(), "{line}");
    }
}

#[test]
fn words_after_the_task_of_exec_are_its_command() {
    for line in [
        "orchctl exec -it web ls -d --help -- x",
        "orchctl exec -it web -- ls -d --help -- x",
        "orchctl exec -it -- web ls -d --help -- x",
        "orchctl exec -it --detach=false web ls -d --help -- x",
    ] {
        let Ok(Command::Exec(args)) = read(line) else {
            panic!("{:?}", read(line));
        };
        assert!(args.interactive && args.tty && !args.detach, "{line}");
        let (task, command) = args.task_and_command().unwrap();
        assert_eq!(
            (task, command.join(" ")),
            ("web", "ls -d --help -- x".into())
        );
    }
    for line in ["orchctl exec web", "orchctl exec web --"] {
        let Ok(Command::Exec(args)) = read(line) else {
            panic!("{:?}", read(line));
        };
        assert_eq!(args.task_and_command(), None);
    }
}

#[test]
fn top_takes_either_its_own_flags_or_a_task_with_options_of_ps() {
    let Ok(Command::Top(args)) = read("orchctl top web.2 -i -o pid") else {
        panic!("top with a task is refused");
    };
    assert_eq!(args.task_and_options, ["web.2", "-i", "-o", "pid"]);
    assert!(read("orchctl top --once -i 2s").is_ok());
    assert!(read("orchctl top --once web.2").is_err());
}

#[test]
fn empty_stack_name_is_refused() {
    for verb in ["rm", "ps", "services", "deploy -c compose.yml"] {
        let words = format!("orchctl stack {verb}");
        let words = words.split(' ').chain([""]).map(OsString::from);
        let error = Cli::read(words).unwrap_err().to_string();
        assert!(error.contains("value is required for '<STACK>"), "{error}");
    }
}

#[test]
fn command_line_definition_has_no_internal_errors() {
    Cli::command().debug_assert();
    with_values(Cli::command()).debug_assert();
}
