//! The requests whose time the benchmark of growth measures.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use orch_lab::lab::Host;
use orch_lab::lab::http::Api;
use serde_json::{Value, json};

use crate::report::samples::{Metric, Samples, in_turn, metric};
use crate::report::statistics::Summary;
use crate::swarm::{SLEEP, Swarm, soon};

pub const CREATE: Metric = metric("create a service", "ms");
pub const UPDATE: Metric = metric("update a service", "ms");
pub const SCALE: Metric = metric("scale a service", "ms");
pub const REMOVE: Metric = metric("remove a service", "ms");
pub const PUBLISH: Metric = metric("create a service with a published port", "ms");
pub const NETWORK: Metric = metric("create a network", "ms");
pub const START: Metric = metric("start a task", "s");
/// The changes of one round, in their order.
pub const CHANGES: [Metric; 4] = [CREATE, UPDATE, SCALE, REMOVE];
/// Number of turns that each cluster gets, and the rounds of changes in each.
pub const TURNS: u32 = 10;
const ROUNDS: u32 = 20;
/// Pause before a change, so that the leader sends it to the hosts on its own. When there are many
/// changes, orchd sends those within about 20 ms together.
pub const APART: Duration = Duration::from_millis(25);

/// The network of the services that [`Client::round`] creates and changes.
pub const SHARED_NETWORK: &str = "changing";
/// A constraint that no node meets, so that no container starts.
pub const NOWHERE: &str = "node.labels.none==here";

/// Runs `measure` with a client of each swarm, `turns` times.
pub fn take_turns<'a>(
    turns: u32,
    swarms: impl IntoIterator<Item = &'a Swarm>,
    mut measure: impl FnMut(&Client) -> Result<()>,
) -> Result<()> {
    let clients: Vec<Client> = swarms.into_iter().map(Client::of).collect::<Result<_>>()?;
    for client in (1..=turns).flat_map(|turn| in_turn(turn, &clients)) {
        measure(client).with_context(|| client.swarm.name.clone())?;
        // Lets the hosts apply the last changes, so that they do not slow the next cluster.
        client.swarm.process(client.leader)?.await_lull(2 * APART)?;
    }
    Ok(())
}

/// A client of the leader's API.
pub struct Client<'a> {
    pub swarm: &'a Swarm,
    pub leader: Host,
    pub api: Api,
}

impl<'a> Client<'a> {
    pub fn of(swarm: &'a Swarm) -> Result<Self> {
        let leader = swarm.leader()?;
        Ok(Self {
            swarm,
            leader,
            api: swarm.api(leader),
        })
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

    /// Measures one turn of [`CHANGES`].
    pub fn changes(&self, samples: &mut Samples) -> Result<()> {
        let rounds = (0..ROUNDS).map(|number| self.round(&format!("changing{number}")));
        let rounds: Vec<_> = rounds.collect::<Result<_>>()?;
        for (index, metric) in CHANGES.into_iter().enumerate() {
            let times = Summary::of(rounds.iter().map(|round| round[index]));
            samples.add(metric, &self.swarm.name, times.median);
        }
        Ok(())
    }

    /// Measures one turn of [`PUBLISH`] and [`NETWORK`].
    pub fn ports_and_networks(&self, samples: &mut Samples) -> Result<()> {
        let mut published = on_network("");
        published["EndpointSpec"] = json!({ "Ports": [{ "TargetPort": 80 }] });
        let network = json!({ "Driver": "overlay" });
        for (metric, kind, mut spec) in [
            (PUBLISH, "services", published),
            (NETWORK, "networks", network),
        ] {
            let times = (0..ROUNDS).map(|number| {
                let name = format!("more{number}");
                spec["Name"] = json!(name);
                let created = self.create(kind, &spec)?;
                self.remove(kind, &name).map(|_| created)
            });
            samples.add(metric, &self.swarm.name, median(times)?);
        }
        Ok(())
    }

    /// Creates and removes a service, each after a pause. Returns the creation's milliseconds.
    pub fn unbatched(&self) -> Result<f64> {
        thread::sleep(APART);
        let created = self.create("services", &on_network("alone"))?;
        thread::sleep(APART);
        self.remove("services", "alone").map(|_| created)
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

    /// Measures the time until a new small task runs on the worker.
    pub fn time_start(&self, metric: Metric, samples: &mut Samples) -> Result<()> {
        samples.add(metric, &self.swarm.name, self.start(service("starting"))?.1);
        self.remove("services", "starting")?;
        // Lets the engine remove this container, so that it does not slow the next start.
        thread::sleep(Duration::from_secs(1));
        Ok(())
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
    Ok(Summary::of(figures).median)
}
