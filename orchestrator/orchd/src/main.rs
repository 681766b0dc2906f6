//! `orchd`: turns a Linux host that runs a container engine into a node of a cluster.
//!
//! The binary only starts and stops things: it parses the command line, takes the lock on the state
//! folder, resumes the host's membership and serves the Engine API until a signal stops it.
//! Containers and the data plane outlive it, until `orchd cleanup`.

mod log;
mod report;

use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;
use orchd_daemon::{Daemon, StateDir};
use orchd_loops::Loops;
use orchd_node::options::{Action, LogFormat, Options};
use orchd_node::plugin::Driver;
use orchd_node::sockets::Sockets;
use orchd_standin::systemd;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// With the C library's allocator, a manager needs twice the memory: each thread has its own arena,
/// and memory that it has freed stays there.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let options = Options::try_parse().unwrap_or_else(|error| refuse_options(&error));
    let format = options.log_format;
    match start(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let reason = format!("{error:#}");
            log::fail(&reason, format);
            refuse(&reason);
            ExitCode::FAILURE
        }
    }
}

/// Ends a daemon with wrong options, or one that only shows its help.
fn refuse_options(error: &clap::Error) -> ! {
    if error.use_stderr() {
        let words = error.to_string();
        let words = words.trim_start_matches("error: ").trim_end();
        refuse(words);
        if log::is_journal() {
            log::fail(words, LogFormat::Text);
            std::process::exit(error.exit_code());
        }
    }
    error.exit()
}

/// Reports why the daemon does not run, in one line.
fn refuse(reason: &str) {
    let reason = reason.lines().next().unwrap_or_default();
    report::status(&format!("cannot run: {reason}"));
}

fn start(options: Options) -> anyhow::Result<()> {
    log::start(&options.log_level, options.log_format)?;
    orchd_loops::panics::report();
    allow_many_files()?;
    forbid_core_files()?;
    let sockets = Sockets::from_systemd().context("cannot use the sockets that systemd passes")?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    match options.action.clone() {
        None => runtime.block_on(run(options, sockets)),
        Some(Action::Cleanup) => runtime.block_on(orchd_daemon::clean_up(&options)),
        Some(Action::AddBarriers) => runtime.block_on(orchd_node::agent::add_barriers(&options)),
        Some(Action::Freeze {
            milliseconds,
            containers,
        }) => {
            let limit = std::time::Duration::from_millis(milliseconds);
            runtime.block_on(orchd_node::volumes::freeze(&options, &containers, limit))
        }
    }
}

/// Raises the limit of open files to its maximum, because every connection is a file. Shells set a
/// lower one, for programs that use select(2).
fn allow_many_files() -> anyhow::Result<()> {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let files = Resource::RLIMIT_NOFILE;
    getrlimit(files)
        .and_then(|(_, most)| setrlimit(files, most, most))
        .context("cannot raise the limit of open files")
}

/// A core file would hold the keys that autolock keeps off the disk.
fn forbid_core_files() -> anyhow::Result<()> {
    use nix::sys::resource::{Resource, setrlimit};
    setrlimit(Resource::RLIMIT_CORE, 0, 0).context("cannot switch off core files")
}

async fn run(options: Options, mut sockets: Sockets) -> anyhow::Result<()> {
    options.check_exposure().map_err(anyhow::Error::msg)?;
    let mut loops = Loops::default();
    loops.keep("loop watchdog", (), |()| orchd_loops::watchdog());
    loops.keep("systemd watchdog", (), |()| systemd::report_life());
    let state_dir = StateDir::open(&options.state_dir)?;
    orchd_node::migrate::host(&options, state_dir.is_member());
    let api = sockets.listen(&options.api_socket())?;
    if let Err(error) = orchd_node::sockets::admit_engine_group(&options.api_socket()) {
        let error = format!("{error:#}");
        tracing::warn!(error, "only root can use the API's socket");
    }
    let plugin = sockets.listen_to_engine(&options)?;
    let roles = sockets.listen_for_roles(&options)?;
    drop(sockets);
    let shutdown = CancellationToken::new();
    stop_on_signal(shutdown.clone())?;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        state_dir = %options.state_dir.display(),
        socket = %options.api_socket().display(),
        "orchd starts"
    );
    // The engine may call its driver even if this host is no member, and before it answers its own
    // clients.
    let driver = Driver::default();
    let driving = tokio::spawn(orchd_node::plugin::serve(driver.clone(), plugin));
    let state_folder = options.state_dir.clone();
    let (daemon, lifecycle) = Daemon::start(options, state_dir, driver, shutdown.clone());
    report::start(&mut loops, daemon.follow(), state_folder);
    let served = orchd_api::serve(daemon, api, roles, shutdown).await;
    // The API may also end by itself, on an error: everything else must end with it.
    let lived = lifecycle.stop().await;
    driving.abort();
    if let (Err(_), Err(error)) = (&served, &lived) {
        tracing::error!(
            error = format!("{error:#}"),
            "the life cycle failed as well"
        );
    }
    tracing::info!("orchd stops; containers and their traffic continue");
    served.and(lived)
}

/// SIGTERM and SIGINT stop the daemon in good order.
fn stop_on_signal(shutdown: CancellationToken) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM"),
            _ = interrupt.recv() => tracing::info!("SIGINT"),
        }
        shutdown.cancel();
    });
    Ok(())
}
