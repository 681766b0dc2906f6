//! A slow push keeps the layer that it has skipped, although the last image with it is removed.

use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Daemon, Host};
use orch_lab::story::stage::SOON;
use xtask_base::wait;

use crate::support::harness::in_swarm;

const SLOW_ENGINE: &str = "/run/slow-engine.sock";
/// Two images that differ only in their configuration.
const BUILD: &str = "for name in first second; do
    docker -H $ENGINE_HOST build -q -t $name --build-arg COMMIT=$name web
done";

/// An export that waits until this is dropped.
type HeldExport = Sender<()>;

#[test]
fn push_survives_the_removal_of_the_last_image_with_its_layer() -> Result<()> {
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        let project = Project::copy(n1, "tests/e2e/compose/projects/teardown")?;
        let run = |script: &str| stage.typed(n1, &project, script);
        let blobs = n1.state().join("orchd/agent/blobs");
        let await_blobs = |count: usize| {
            wait::until(&format!("{count} blobs"), SOON, || {
                let found = fs::read_dir(&blobs)?.count();
                ensure!(found == count, "there are {found}");
                Ok(())
            })
        };
        run(&format!("{BUILD}; orchctl image push first"))?;
        stage.holds("an export leaves only the image", await_blobs(2))?;

        let exports = start_slow_engine(n1)?;
        let push = format!("ORCH_BUILD_ENGINE=unix://{SLOW_ENGINE} orchctl image push second");
        thread::scope(|scope| {
            let pushing = scope.spawn(|| run(&push));
            let export = exports.recv_timeout(SOON)?;
            run("orchctl image rm first")?;
            stage.holds("only the shared layer is left", await_blobs(1))?;
            drop(export);
            pushing.join().ok().context("the push has panicked")?
        })?;
        run("timeout 60 orchctl service create --name web --stop-signal KILL second sleep 1d")?;
        Ok(())
    })
}

/// Serves a host's engine at [`SLOW_ENGINE`], and holds up each export.
fn start_slow_engine(host: Host) -> Result<Receiver<HeldExport>> {
    let listener = UnixListener::bind(host.path(SLOW_ENGINE)?)?;
    let engine = host.socket(Daemon::Engine);
    let (exports, held) = mpsc::channel();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (engine, exports) = (engine.clone(), exports.clone());
            thread::spawn(move || relay(client, engine, &exports));
        }
    });
    Ok(held)
}

fn relay(mut client: UnixStream, engine: PathBuf, exports: &Sender<HeldExport>) -> Result<()> {
    let mut engine = UnixStream::connect(engine)?;
    let (mut responses, mut to_client) = (engine.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut responses, &mut to_client));
    let mut buffer = [0; 4096];
    loop {
        let length = client.read(&mut buffer)?;
        if length == 0 {
            return Ok(engine.shutdown(Shutdown::Both)?);
        }
        let request = &buffer[..length];
        if String::from_utf8_lossy(request).contains("/get") {
            let (export, dropped) = mpsc::channel();
            exports.send(export)?;
            dropped.iter().for_each(drop);
        }
        engine.write_all(request)?;
    }
}
