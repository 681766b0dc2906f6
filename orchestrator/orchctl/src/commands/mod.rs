//! The verbs: ask the client, render, print. One file per noun.

mod adopt;
mod cluster;
mod compose;
mod containers;
mod context;
mod doctor;
mod fields;
mod file;
mod filters;
mod http;
mod image;
mod inspect;
mod invocation;
mod lookup;
mod manual;
mod networking;
mod ports;
mod services;
mod stack;
mod system;
mod ui;
mod volume;

use cluster::{access, backup, backup_schedule, node, node_add, notify, swarm, swarm_ca};
use containers::{attach, cp, exec, stats, task};
use networking::{address, ban, flows, forward, net, network, policy};
use services::{plan, rebalance, schedule, service, service_logs, why};

use anyhow::{Result, bail};

use crate::{
    advice,
    args::{Cli, Command, NodeCommand, StackVerb},
    client::{Client, Endpoint, environment, use_config, with_causes},
    output,
};

/// Runs one command line.
pub async fn run(cli: Cli) -> Result<()> {
    output::set_debugging(cli.connection.is_debugging());
    advice::remember(invocation::of(&cli, &environment));
    if let Some(folder) = &cli.connection.config {
        use_config(folder);
    }
    // Created only for commands that need a daemon, so that others work with a wrong address.
    let endpoint = || Endpoint::choose(&cli.connection, &environment);
    let client = || Client::new(endpoint()?);
    match cli.command {
        Command::Swarm(command) => swarm::run(&client()?, command).await,
        Command::Node(NodeCommand::Add(args)) => node_add::run(&cli.connection, &args).await,
        Command::Node(NodeCommand::Member(command)) => node::run(&client()?, command).await,
        Command::Service(command) => service::run(&client()?, command).await,
        Command::Network(command) => network::run(&client()?, command).await,
        Command::Address(command) => address::run(&client()?, command).await,
        Command::Http(command) => http::run(&client()?, command).await,
        Command::Certificate(command) => http::certificate(&client()?, command).await,
        Command::Volume(command) => volume::run(&client()?, command).await,
        Command::Stack(StackVerb::Prune(args)) => {
            compose::removal::prune::run(client()?, &args).await
        }
        Command::Stack(StackVerb::History { stack, flags }) => {
            compose::history::list(&client()?, &stack, &flags).await
        }
        Command::Stack(StackVerb::Rollback { stack, target }) => {
            compose::history::rollback(&client()?, &stack, &target).await
        }
        Command::Stack(StackVerb::Plain(command)) => stack::run(&client()?, command).await,
        Command::Compose(args) => compose::run(endpoint(), args).await,
        Command::Image(command) => image::run(endpoint()?, command).await,
        Command::Secret(command) => file::run(&client()?, "/secrets", command).await,
        Command::Config(command) => file::run(&client()?, "/configs", command).await,
        Command::Policy(command) => policy::run(&client()?, command).await,
        Command::Ban(command) => ban::run(&client()?, command).await,
        Command::Token(command) => access::token(&client()?, command).await,
        Command::Api(command) => access::api(&client()?, command).await,
        Command::Audit(args) => access::audit(&client()?, &args).await,
        Command::Exec(args) => exec::run(&client()?, &args).await,
        Command::Attach(args) => attach::run(&client()?, &args).await,
        Command::Cp(args) => cp::run(&client()?, &args).await,
        Command::Forward(args) => forward::run(&client()?, &args).await,
        Command::Logs(args) => task::logs(&client()?, &args).await,
        Command::Stats(args) => stats::run(&client()?, &args).await,
        Command::Notify(command) => notify::run(&client()?, command).await,
        Command::Page(args) => ui::run(&client()?, &args).await,
        Command::Why(args) => why::run(&client()?, &args).await,
        Command::Plan(args) => plan::run(&client()?, args).await,
        Command::Flows(args) => flows::run(&client()?, &args).await,
        Command::Top(args) => system::top(&client()?, &args).await,
        Command::Net(command) => net::run(&client()?, command).await,
        Command::Info(args) => system::info(&client()?, args).await,
        Command::Version(args) => system::version(&client()?, args).await,
        Command::Events(args) => system::events(&client()?, args).await,
        Command::Doctor(args) => doctor::run(&client()?, &args).await,
        Command::Context(command) => context::run(&cli.connection, command).await,
        Command::Completion { shell } => manual::completion(shell),
        Command::Man { folder, markdown } => manual::pages(&folder, markdown),
    }
}

/// Does one thing to each target, and prints what it returns. Continues after a failure, and fails
/// at the end with all reasons.
async fn each(targets: &[String], action: impl AsyncFn(&str) -> Result<String>) -> Result<()> {
    let mut failures = Vec::new();
    for target in targets {
        match action(target).await {
            Ok(text) => output::line(&text)?,
            Err(error) => failures.push(with_causes(error.as_ref())),
        }
    }
    fail_with(failures)
}

fn fail_with(failures: Vec<String>) -> Result<()> {
    if failures.is_empty() {
        return Ok(());
    }
    bail!(failures.join("\n"))
}

/// Prints the daemon's warnings to stderr.
fn warn(warnings: &[String]) {
    for warning in warnings {
        output::diagnostic(warning);
    }
}
