//! The keys of orchd's labels. The guide describes them in service-options.md.

/// Labels of the swarm.
pub mod cluster {
    /// How long to wait before the tasks of an unreachable host are replaced.
    pub const HOST_LOSS_DELAY: &str = "orch.host-loss-delay";
    /// Whether new networks are encrypted unless their option `encrypted` says otherwise.
    pub const ENCRYPT_NETWORKS: &str = "orch.encrypt-networks";
    /// The time zone of scheduled jobs that name none.
    pub const CRON_ZONE: &str = "orch.cron-zone";
    /// Whether an admin has accepted that tasks bypass the nodes' rules for forwarded packets.
    pub const BYPASS_FIREWALL: &str = "orch.bypass-firewall";
    /// Whether TCP connections inside the cluster have short timers.
    pub const SHORT_TIMERS: &str = "orch.short-timers";
}

/// Labels of a node.
pub mod node {
    /// Whether a task on a drained node stops first, or its replacement starts first.
    pub const DRAIN_ORDER: &str = "orch.drain.order";
    /// How many tasks of a service may be missing at once because of drained nodes.
    pub const DRAIN_MAX_UNAVAILABLE: &str = "orch.drain.max-unavailable";
    /// The address at which API clients reach a node that advertises a private one.
    pub const PUBLIC_ADDRESS: &str = "orchctl.public-address";
}

/// Labels of a service's virtual IP and published ports.
pub mod endpoint {
    /// What the key of every option begins with.
    pub const OPTION_PREFIX: &str = "orch.endpoint.";
    /// How long a stopping task keeps its connections.
    pub const DRAIN: &str = "orch.endpoint.drain";
    /// For how long the address of an ended task leads to another task.
    pub const RETIRED: &str = "orch.endpoint.retired";
    /// The check that only the task passes which gets the service's clients.
    pub const PRIMARY: &str = "orch.endpoint.primary";
}

/// Options of a published port. Their labels begin with `orch.endpoint.publish.TARGET/PROTOCOL.`.
pub mod port {
    /// The host addresses that answer: see [`Bindings`](crate::bindings::Bindings).
    pub const ADDRESS: &str = "address";
    /// The allowlist.
    pub const ALLOW: &str = "allow";
    /// The allowlist that applies without [`ALLOW`]. orchctl has chosen it, and not the user.
    pub const DEFAULT_ALLOW: &str = "default-allow";
    /// In an allowlist: the private ranges and the nodes.
    pub const PRIVATE: &str = "private";
    /// Whether outside IPv6 clients reach tasks that have only IPv4.
    pub const TRANSLATE_IPV6: &str = "translate-ipv6";
    /// Whether the port may be one of sshd or orchd.
    pub const TAKE_OVER: &str = "take-over";
}

/// Labels of a service's load balancing.
pub mod balancing {
    /// The load balancing `Algorithm`.
    pub const BALANCE: &str = "orch.endpoint.balance";
    /// Which tasks the clients of a virtual IP prefer: see `Locality`.
    pub const PREFER: &str = "orch.endpoint.prefer";
    /// Whether published ports prefer the tasks of the node at which a connection enters.
    pub const LOCAL_INGRESS: &str = "orch.endpoint.local-ingress";
}

/// Labels of a service's updates.
pub mod update {
    /// How long an update may continue without another new task that runs.
    pub const PROGRESS_DEADLINE: &str = "orch.update.progress-deadline";
    /// Makes updates start with one extra task, which gets this share of new connections.
    pub const CANARY: &str = "orch.update.canary";
    /// Whether the old and the new task of a Compose service may write to its data at once.
    pub const TWO_WRITERS: &str = "orch.update.two-writers";
}

/// Labels of a service's rebalancing.
pub mod rebalance {
    /// Whether tasks are spread again after hosts have come or returned.
    pub const REBALANCE: &str = "orch.rebalance";
}

/// Labels of a service's placement.
pub mod placement {
    /// The name of a group of services whose tasks all run on one node.
    pub const GROUP: &str = "orch.placement.group";
    /// With `always`, the restart policy applies only when a task's process exits by itself.
    pub const FAILOVER: &str = "orch.failover";
}

/// Labels of a job's schedule.
pub mod cron {
    /// The schedule. The other labels begin with it.
    pub const CRON: &str = "orch.cron";
    /// The time zone of the schedule.
    pub const ZONE: &str = "orch.cron.zone";
    /// What happens to a run while the one before still works.
    pub const OVERLAP: &str = "orch.cron.overlap";
    /// How much later than its time a run may still begin.
    pub const WINDOW: &str = "orch.cron.window";
}

/// Labels of network policy.
pub mod policy {
    /// Who may connect to a service.
    pub const FROM: &str = "orch.policy.from";
    /// What a service may connect to.
    pub const TO: &str = "orch.policy.to";
    /// Whether a service's rules are enforced, or only audited.
    pub const MODE: &str = "orch.policy.mode";
    /// The label of a network: one end of each connection must be listed.
    pub const ONLY: &str = "orch.only";
}

/// Labels of HTTPS by host name.
pub mod http {
    /// A service's routes are in `PORT.hosts`, `PORT.middlewares` and `PORT.protocol` below this.
    pub const PREFIX: &str = "orch.http.";
    /// The label of a container that gets all routes and keys in [`DIRECTORY`].
    pub const PROXY: &str = "orch.http.proxy";
    /// A label of that container: the address ranges of a load balancer or CDN in front of it.
    pub const BALANCER: &str = "orch.http.balancer";
    /// How that passes on the visitor's address: `headers` or `proxy`.
    pub const BALANCER_PROTOCOL: &str = "orch.http.balancer.protocol";
    /// Whether it terminates TLS, and sends the requests to port 80.
    pub const BALANCER_HTTP: &str = "orch.http.balancer.http";
    /// The directory for Traefik's file provider.
    pub const DIRECTORY: &str = "/run/orch-http";
    /// The name of the proxy's service, and of its network.
    pub const NAME: &str = "orch-http";
    /// The beginning of the Traefik flags that turn on its metrics.
    pub const METRICS_FLAG: &str = "--metrics.prometheus";
}

/// Labels of a service's volumes.
pub mod volumes {
    /// The `Policy` of a service, and the default of a swarm. The other labels begin with it.
    pub const POLICY: &str = "orch.volumes";
    /// Whether replicas stay with the host paths and shared storage that they write to: `wait` or
    /// `prefer`. A swarm has a default for it too.
    pub const MOUNTS: &str = "orch.volumes.mounts";
    /// The schedule of backups.
    pub const BACKUP: &str = "orch.volumes.backup";
    /// The name of the secret that describes the repository.
    pub const REPOSITORY: &str = "orch.volumes.backup.to";
    /// Which snapshots retention keeps.
    pub const KEEP: &str = "orch.volumes.backup.keep";
    /// The schedule on which the newest snapshot is read back.
    pub const VERIFY: &str = "orch.volumes.backup.verify";
    /// The command that runs in the task before a backup.
    pub const HOOK: &str = "orch.volumes.backup.hook";
    /// How long a backup may pause or stop the tasks.
    pub const MAX_PAUSE: &str = "orch.volumes.backup.max-pause";
    /// How a backup gets a consistent copy.
    pub const CONSISTENCY: &str = "orch.volumes.consistency";
    /// The longest period of writes that an automatic recovery may lose. It turns that on.
    pub const RECOVER_MAX_LOSS: &str = "orch.volumes.recover.max-loss";
    /// How long a node must be gone before an automatic recovery. Also the length of its lease.
    pub const RECOVER_AFTER: &str = "orch.volumes.recover.after";
}

/// Labels of a container.
pub mod container {
    /// Whether containers may do everything that the host's root may.
    pub const PRIVILEGED: &str = "orch.privileged";
    /// Devices of the host: `HOST[:CONTAINER[:PERMISSIONS]]`, separated by commas.
    pub const DEVICES: &str = "orch.devices";
    /// Size of `/dev/shm`, with a unit or in bytes.
    pub const SHM_SIZE: &str = "orch.shm-size";
    /// The engine's security options, separated by commas.
    pub const SECURITY_OPT: &str = "orch.security-opt";
    /// Whether a container that mounts the engine's socket gets the engine's own, instead of the
    /// swarm's.
    pub const ENGINE_SOCKET: &str = "orch.engine-socket";
    /// The GPUs that the engine gives to the container: `all`, a number, or `device=ID[,ID...]`,
    /// optionally followed by `;driver=NAME` and `;capabilities=NAME[,NAME...]`.
    pub const GPUS: &str = "orch.gpus";
    /// Whether the container waits until a client has attached to it and starts it. Its standard
    /// input ends with that client's.
    pub const ATTACHED: &str = "orch.attached";
    /// Whether the container has only a loopback interface.
    pub const NO_NETWORK: &str = "orch.no-network";
    /// What a failed health check does: `replace` the task, or only `report` it.
    pub const HEALTH: &str = "orch.health";
    /// Names that lead to the task's own address in its `/etc/hosts`, separated by commas.
    pub const OWN_NAMES: &str = "orch.own-names";
    /// Ports that the engine lists as exposed: `PORT[-PORT][/PROTOCOL]`, separated by commas.
    pub const EXPOSE: &str = "orch.expose";
    /// With the value `NAME`, the DNS name `NAME-SLOT` leads to the task.
    pub const REPLICA_NAME: &str = "orch.replica-name";
    /// The role of the socket that a container gets where it mounts the engine's.
    pub const API_ROLE: &str = "orch.api-role";
    /// The [hooks](crate::hook::Hook) that run after the container's start, as a JSON list.
    pub const POST_START: &str = "orch.post-start";
    /// Those that run before its stop signal.
    pub const PRE_STOP: &str = "orch.pre-stop";
    /// How long the latter may take together.
    pub const PRE_STOP_TIMEOUT: &str = "orch.pre-stop.timeout";
    /// The engine's runtime for the container, such as `nvidia` or `runsc`.
    pub const RUNTIME: &str = "orch.runtime";
    /// The container's domain name.
    pub const DOMAIN_NAME: &str = "orch.domainname";
    /// The container's weight when containers compete for a CPU.
    pub const CPU_SHARES: &str = "orch.cpu-shares";
}

/// Fixed addresses.
pub mod address {
    /// Driver option of a service's network: the IPv4 address of its task.
    pub const IPV4: &str = "orch.ipv4-address";
    /// The same for IPv6.
    pub const IPV6: &str = "orch.ipv6-address";
    /// Label of a network: addresses that services will ask for, separated by commas.
    pub const RESERVED: &str = "orch.reserved-addresses";
}

/// Driver options of a service's network.
pub mod network {
    /// The names that only its tasks have for other services of its Compose project:
    /// `SERVICE:ALIAS`, separated by commas.
    pub const LINKS: &str = "orch.links";
}

/// Labels of a container's namespaces, and their values.
pub mod namespace {
    /// What the key of each label begins with.
    pub const PREFIX: &str = "orch.namespace.";
    /// The network namespace: `service:NAME`.
    pub const NETWORK: &str = "orch.namespace.network";
    /// The PID namespace: `host` or `service:NAME`.
    pub const PID: &str = "orch.namespace.pid";
    /// The IPC namespace: `host`, `shareable` or `service:NAME`.
    pub const IPC: &str = "orch.namespace.ipc";
    /// The UTS namespace: `host`.
    pub const UTS: &str = "orch.namespace.uts";
    /// The cgroup namespace: `host`.
    pub const CGROUP: &str = "orch.namespace.cgroup";
    /// The user namespace: `host`.
    pub const USER: &str = "orch.namespace.user";
    /// The value for the node's own namespace.
    pub const HOST: &str = "host";
    /// The value for an IPC namespace that other containers may join.
    pub const SHAREABLE: &str = "shareable";
    /// What comes before the name of a service in a value.
    pub const SERVICE_PREFIX: &str = "service:";
}

/// Labels of a volume mount.
pub mod files {
    /// The digest of the archive with the files.
    pub const FILES: &str = "orch.files";
    /// What happens when the archive changes.
    pub const FILES_MODE: &str = "orch.files.mode";
    /// A number whose increase copies the files into the volume once, whatever its mode.
    pub const FILES_SYNC: &str = "orch.files.sync";
}

/// Labels of a service that sleeps while it has no clients.
pub mod sleep {
    /// The time without outside connections after which its stack falls asleep.
    pub const AFTER: &str = "orch.sleep.after";
    /// The services that wake before it, separated by commas.
    pub const DEPENDS_ON: &str = "orch.sleep.depends-on";
}
