//! The requests whose time the benchmark of growth measures.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::Host;
use orch_lab::lab::http::Api;
use serde_json::{Value, json};
use xtask_base::interrupt;

use super::{Metric, Point, metric};
use crate::statistics::Summary;
use crate::swarm::{LONG, SLEEP, Swarm};

pub const CREATE: Metric = metric("create a service", "ms");
pub const UPDATE: Metric = metric("update a service", "ms");
pub const SCALE: Metric = metric("scale a service", "ms");
pub const REMOVE: Metric = metric("remove a service", "ms");
pub const PUBLISH: Metric = metric("create a service with a published port", "ms");
pub const NETWORK: Metric = metric("create a network", "ms");
/// All kinds of changes whose time is measured.
pub const KINDS: [Metric; 6] = [CREATE, UPDATE, SCALE, REMOVE, PUBLISH, NETWORK];
/// The changes of one round, in their order.
pub const CHANGES: [Metric; 4] = [CREATE, UPDATE, SCALE, REMOVE];
/// Number of rounds of which the median is taken.
pub const ROUNDS: u32 = 200;
/// Pause before a change, so that the leader sends it to the hosts on its own. When there are many
/// changes, orchd sends those within about 20 ms together.
pub const APART: Duration = Duration::from_millis(25);

/// The network of the services that [`Client::round`] creates and changes.
const SHARED_NETWORK: &str = "changing";
/// A constraint that no node meets, so that no container starts.
pub const NOWHERE: &str = "node.labels.none==here";

/// The milliseconds that single changes took, with the kind of each.
#[derive(Debug, Default)]
pub struct Times(Vec<(Metric, f64)>);

impl Times {
    pub fn median(&self, kind: Metric) -> Result<f64> {
        let of_kind = self.0.iter().filter(|(known, _)| *known == kind);
        median(of_kind.map(|(_, time)| Ok(*time)))
    }

    /// For each of these kinds of change, adds its median time to `point`, which collects the
    /// figures for one size of the cluster.
    pub fn add_medians(&self, kinds: &[Metric], point: &mut Point) -> Result<()> {
        for kind in kinds {
            point.add(*kind, self.median(*kind)?);
        }
        Ok(())
    }
}

/// A client of the leader's API.
pub struct Client {
    pub leader: Host,
    pub api: Api,
}

impl Client {
    /// Finds the swarm's leader, and returns a client of its API.
    pub fn of(swarm: &Swarm) -> Result<Self> {
        let managers = swarm.hosts().iter().take(3);
        let leads = |host: &&Host| {
            let info = swarm.api(**host).want("/info").unwrap_or_default();
            let id = info["Swarm"]["NodeID"].as_str().unwrap_or_default();
            let node = swarm.api(**host).want(&format!("/nodes/{id}"));
            node.is_ok_and(|node| node["ManagerStatus"]["Leader"] == true)
        };
        let (leader, _) = soon("a leader", || managers.clone().find(leads).context("none"))?;
        Ok(Self {
            leader: *leader,
            api: swarm.api(*leader),
        })
    }

    /// Finds the leader of a new swarm, and creates the network for [`Self::round`].
    pub fn prepare(swarm: &Swarm) -> Result<Self> {
        swarm.make_network(SHARED_NETWORK)?;
        Self::of(swarm)
    }

    /// Sends a request that must succeed. Returns the milliseconds until its answer had arrived.
    pub fn timed(&self, method: &str, path: &str, body: &Value) -> Result<f64> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let began = Instant::now();
        let answer = self.api.text(method, path, &body)?;
        let took = began.elapsed().as_secs_f64() * 1e3;
        let status = answer.split(' ').nth(1).unwrap_or_default();
        ensure!(status.starts_with('2'), "{method} {path}: {answer}");
        Ok(took)
    }

    /// Creates an object of a kind, such as `services`. Returns the milliseconds that this took.
    pub fn create(&self, kind: &str, spec: &Value) -> Result<f64> {
        self.timed("POST", &format!("/{kind}/create"), spec)
    }

    /// Removes an object of a kind, such as `services`. Returns the milliseconds that this took.
    pub fn remove(&self, kind: &str, name: &str) -> Result<f64> {
        self.timed("DELETE", &format!("/{kind}/{name}"), &Value::Null)
    }

    /// Creates a service with a virtual address, gives it a label, scales it to one task that
    /// waits, and removes it. Returns the milliseconds of each of these [`CHANGES`].
    pub fn round(&self, name: &str) -> Result<[f64; CHANGES.len()]> {
        let created = self.create("services", &on_network(name))?;
        let updated = self.update(name, |spec| spec["Labels"] = json!({ "changed": "yes" }))?;
        let scaled = self.update(name, |spec| {
            spec["Mode"]["Replicated"]["Replicas"] = json!(1)
        })?;
        Ok([created, updated, scaled, self.remove("services", name)?])
    }

    /// Creates, updates, scales and removes one service for each number in `rounds`. The number is
    /// part of the service's name. Adds the time of each change to `times`.
    pub fn changes(&self, rounds: Range<u32>, times: &mut Times) -> Result<()> {
        for number in rounds {
            let round = self.round(&format!("changing{number}"))?;
            times.0.extend(CHANGES.into_iter().zip(round));
        }
        Ok(())
    }

    /// For each of these numbers, creates and removes a service with a published port. Then does
    /// the same with networks. Only the creations are timed.
    pub fn ports_and_networks(&self, rounds: Range<u32>, times: &mut Times) -> Result<()> {
        for name in rounds.clone().map(|number| format!("published{number}")) {
            let mut spec = on_network(&name);
            spec["EndpointSpec"] = json!({ "Ports": [{ "TargetPort": 80 }] });
            times.0.push((PUBLISH, self.create("services", &spec)?));
            self.remove("services", &name)?;
        }
        for name in rounds.map(|number| format!("more{number}")) {
            let spec = json!({ "Name": name, "Driver": "overlay" });
            times.0.push((NETWORK, self.create("networks", &spec)?));
            self.remove("networks", &name)?;
        }
        Ok(())
    }

    /// Reads a service's spec, changes it and sends it as an update. Returns the milliseconds of
    /// the update alone. A failed update is repeated, and only the last attempt is timed: Docker
    /// Swarm refuses an update if it has given the service an address since the spec was read.
    fn update(&self, name: &str, change: impl Fn(&mut Value)) -> Result<f64> {
        let updated = soon("an update", || {
            let mut service = self.api.want(&format!("/services/{name}"))?;
            change(&mut service["Spec"]);
            let version = &service["Version"]["Index"];
            let path = format!("/services/{name}/update?version={version}");
            self.timed("POST", &path, &service["Spec"])
        });
        Ok(updated?.0)
    }

    /// Creates a service with one task on the worker. Returns the id of its container, and the
    /// seconds until it ran.
    pub fn start(&self, mut spec: Value) -> Result<(String, f64)> {
        spec["Mode"]["Replicated"]["Replicas"] = json!(1);
        spec["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.role==worker"] });
        let path = tasks_of(spec["Name"].as_str().unwrap_or_default());
        let created = self.create("services", &spec)? / 1e3;
        let (container, waited) = soon("a task to run", || {
            let tasks = self.api.want(&path)?;
            let mut statuses = tasks.as_array().into_iter().flatten().map(|t| &t["Status"]);
            let running = statuses.find(|status| status["State"] == "running");
            let id = running.and_then(|status| status["ContainerStatus"]["ContainerID"].as_str());
            id.map(str::to_owned).with_context(|| tasks.to_string())
        })?;
        Ok((container, created + waited))
    }

    /// The median of the seconds until a new small task runs on the worker.
    pub fn starts(&self) -> Result<f64> {
        median((0..7).map(|_| {
            let (_, seconds) = self.start(service("starting"))?;
            self.remove("services", "starting")?;
            // Lets the engine remove this container, so that it does not slow the next start.
            thread::sleep(Duration::from_secs(1));
            Ok(seconds)
        }))
    }
}

/// The spec of a service without tasks. If it is scaled up, no node can run its tasks.
pub fn service(name: &str) -> Value {
    let container = json!({ "Image": "busybox:1.35", "Command": SLEEP, "StopSignal": "SIGKILL" });
    json!({
        "Name": name,
        "TaskTemplate": { "ContainerSpec": container, "Placement": { "Constraints": [NOWHERE] } },
        "Mode": { "Replicated": { "Replicas": 0 } },
    })
}

/// Like [`service`], on a network. So every host must learn the service's name and virtual address.
pub fn on_network(name: &str) -> Value {
    let mut spec = service(name);
    spec["TaskTemplate"]["Networks"] = json!([{ "Target": SHARED_NETWORK }]);
    spec
}

/// The path of the list of a service's tasks.
pub fn tasks_of(service: &str) -> String {
    format!("/tasks?filters=%7B%22service%22%3A%7B%22{service}%22%3Atrue%7D%7D")
}

pub fn median(figures: impl Iterator<Item = Result<f64>>) -> Result<f64> {
    let figures: Vec<f64> = figures.collect::<Result<_>>()?;
    Ok(Summary::of(figures).context("nothing was measured")?.median)
}

/// Repeats an attempt until it succeeds, with shorter pauses than `wait::until`. Returns its
/// result, and the seconds until then.
pub fn soon<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<(T, f64)> {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(result) => return Ok((result, began.elapsed().as_secs_f64())),
            Err(error) if began.elapsed() > LONG || interrupt::raised() => {
                return Err(error.context(format!("waited for {what}")));
            }
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
}
