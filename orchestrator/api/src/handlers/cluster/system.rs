//! `/_ping`, `/version`, `/info`, `/orch/doctor`: what this host reports about itself.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header::CACHE_CONTROL;
use http::{HeaderMap, HeaderName, HeaderValue};
use orch_api_types::orch;
use orch_core::control::encryption_warnings;
use orch_core::objects::node::Role as NodeRole;
use orch_core::store::State as Store;
use orch_dataplane::{Check, VXLAN_PORT};
use orchd_daemon::preflight::{self, Role};
use orchd_daemon::{Member, Membership};
use orchd_link::{ClockOffset, PORT};
use orchd_loops::{Status, Statuses, panics};
use orchd_node::volumes::check_programs;
use orchd_node::{agent, doctor};
use orchd_trust::seal::SealError;
use serde_json::{Value, json};

use crate::context::Api;
use crate::convert::cluster;
use crate::engine::upstream::OPTIONAL_TIMEOUT;
use crate::error::ApiError;
use crate::wire::extract::Params;
use crate::wire::version::{ApiVersion, ClientVersion};

/// Time that a manager has to answer a host that has just started, so that `doctor` can compare
/// their clocks.
const CLOCK_PATIENCE: Duration = Duration::from_secs(5);

/// `HEAD` and `GET /_ping`. Answers even if the engine does not, because orchd is running.
pub async fn ping(State(api): State<Api>) -> Response {
    let mut headers = HeaderMap::new();
    headers.insert(
        CACHE_CONTROL,
        HeaderValue::from_static("no-cache, no-store, must-revalidate"),
    );
    let swarm = match api.daemon.membership() {
        Membership::Inactive => "inactive",
        Membership::Pending => "pending",
        Membership::Locked => "locked",
        Membership::Error(_) => "error",
        Membership::Member(member) => match member.role {
            NodeRole::Manager => "active/manager",
            NodeRole::Worker => "active/worker",
        },
    };
    headers.insert("swarm", HeaderValue::from_static(swarm));
    // The engine's builder, by which clients choose how to build.
    const BUILDER: HeaderName = HeaderName::from_static("builder-version");
    if let Ok(Some(builder)) = api.upstream.ping_header(&BUILDER).await {
        headers.insert(BUILDER, builder);
    }
    (headers, "OK").into_response()
}

/// `GET /version`: the engine's version, which scripts check, with orchd as a component.
pub async fn version(State(api): State<Api>) -> Result<Json<Value>, ApiError> {
    let (engine, _) = api.describe_engine(None, "/version").await?;
    let newest = api.upstream.newest_version().await.to_string();
    let mut components = vec![json!({
        "Name": "orchd",
        "Version": env!("CARGO_PKG_VERSION"),
        "Details": {
            "ApiVersion": newest,
            "MinAPIVersion": ApiVersion::MIN.to_string(),
        },
    })];
    components.extend(engine["Components"].as_array().cloned().unwrap_or_default());
    let mut out = engine;
    out["Platform"] = json!({ "Name": "orchd" });
    out["Components"] = json!(components);
    out["ApiVersion"] = json!(newest);
    out["MinAPIVersion"] = json!(ApiVersion::MIN.to_string());
    Ok(Json(out))
}

/// `GET /info`: the engine's answer, with this host's membership.
pub async fn info(State(api): State<Api>, client: ClientVersion) -> Result<Json<Value>, ApiError> {
    let (mut info, outage) = api.describe_engine(client.0, "/info").await?;
    let membership = api.daemon.membership();
    info["Swarm"] = swarm_info(&membership);
    let of_host = match outage {
        Some(error) => Some(format!(
            "the engine's details are outdated or missing: {error}"
        )),
        None => {
            let full_disk = agent::full_disk(api.daemon.options());
            tokio::time::timeout(OPTIONAL_TIMEOUT, full_disk)
                .await
                .unwrap_or_default()
        }
    };
    let faults = fault(&membership).map(str::to_owned).into_iter();
    let manager = api.manager().ok();
    let is_rehearsal = manager.iter().any(|manager| manager.state().is_rehearsal());
    let rehearsal = is_rehearsal.then(|| orch_api_types::orch::Rehearsal::NOTICE.to_owned());
    let unencrypted = manager.map(|manager| encryption_warnings(&manager.state()));
    let faults = faults.chain(of_host).chain(rehearsal);
    let faults: Vec<_> = faults.chain(unencrypted.into_iter().flatten()).collect();
    if !faults.is_empty() {
        let known = info["Warnings"].as_array().cloned().unwrap_or_default();
        let faults = faults
            .iter()
            .map(|fault| json!(format!("WARNING: {fault}")));
        info["Warnings"] = known.into_iter().chain(faults).collect();
    }
    Ok(Json(info))
}

/// `GET /orch/doctor?port=4789`: the results of all checks of this host. A member is checked for
/// its role, another host for becoming a manager with Docker's defaults.
pub async fn doctor(
    State(api): State<Api>,
    params: Params,
) -> Result<Json<Vec<orch::CheckResult>>, ApiError> {
    let mut role = role(&api).await?;
    if !params.text("port").is_empty() {
        let text = params.text("port");
        role.data_path_port = text.parse().map_err(|_| {
            ApiError::bad_request(format!("invalid port \"{text}\": expected 1024 to 49151"))
        })?;
    }
    let port = role.data_path_port;
    let mut checks = preflight::checks(api.daemon.options(), role).await?;
    checks.extend(preflight::membership(&api.daemon.membership()));
    checks.push(doctor::table_sizes(api.daemon.options(), api.daemon.plane().as_ref()).await);
    let loops = orchd_loops::statuses();
    checks.push(internal_errors(&loops));
    checks.extend(hanging_loops(&loops));
    let state = api.manager().ok().map(|manager| manager.state());
    let volumes = api.daemon.volumes();
    checks.extend(check_programs(api.daemon.options(), volumes.as_ref(), state.as_ref()).await);
    if let Some(state) = &state {
        checks.extend(preflight::unfit_nodes(state));
        checks.extend(crate::handlers::networking::addresses::checks(state));
        checks.push(full_sockets(&api, state));
    }
    if let Some(plane) = api.daemon.plane() {
        let prober = plane.look(|plane| Ok(plane.prober())).await?;
        let (tunnels, encrypted, paths) = tokio::join!(
            preflight::tunnels(prober, port),
            preflight::encrypted_tunnels(&plane, api.daemon.options().encryption_port),
            doctor::paths(plane.clone())
        );
        checks.extend(tunnels?);
        checks.extend(encrypted?);
        // The other checks may show why the paths cannot be tested.
        checks.extend(paths.unwrap_or_else(|error| {
            let fix = "see `journalctl -u orchd`";
            vec![Check::new("ways of packets", Err(error.to_string()), fix)]
        }));
    }
    Ok(render_checks(checks))
}

/// A loop that keeps panicking is a failure, and any other panic a warning.
fn internal_errors(loops: &Statuses) -> Check {
    let panics = panics::so_far();
    let failing = loop_names(loops, |status| status.failing_for.is_some());
    let running = loops.values().filter(|status| status.is_running).count();
    let summary = format!(
        "{} since orchd started, the last at {}",
        panics.count, panics.last
    );
    let fix = "report the lines with \"panicked at\" in `journalctl -u orchd`";
    let check = |found| Check::new("internal errors", found, fix);
    match (panics.count, failing.is_empty()) {
        (_, false) => check(Err(format!(
            "{summary}; these loops keep failing: {failing}"
        ))),
        (0, true) => check(Ok(format!("none; {running} loops run"))),
        (_, true) => check(Err(summary)).at_most_warning(),
    }
}

fn hanging_loops(loops: &Statuses) -> Option<Check> {
    let hanging = loop_names(loops, |status| status.hangs);
    (!hanging.is_empty()).then(|| {
        let found = Err(format!("these loops hang: {hanging}"));
        let fix = "if the engine and the disks work, restart orchd, and report its log";
        Check::new("background loops", found, fix)
    })
}

fn loop_names(loops: &Statuses, is_wanted: fn(&Status) -> bool) -> String {
    let wanted = loops.iter().filter(|(_, status)| is_wanted(status));
    Vec::from_iter(wanted.map(|(name, _)| *name)).join(", ")
}

/// The services whose tasks are root on their node, and on a manager control the cluster.
fn full_sockets(api: &Api, state: &Store) -> Check {
    let sockets = agent::DockerSocket::of(api.daemon.options());
    let holders = state
        .services()
        .filter(|it| sockets.is_exposed_to(&it.spec.task.container));
    let mut names = Vec::from_iter(holders.map(|service| service.spec.name.as_str()));
    names.sort_unstable();
    let found = match names.is_empty() {
        true => Ok("no service has one with full access".to_owned()),
        false => Err(format!(
            "these services have one with full access: {}",
            names.join(", ")
        )),
    };
    let fix = "if a service only reads, give it the container label orch.api-role=viewer, and \
               mount the socket itself instead of its directory";
    Check::new("Docker sockets in tasks", found, fix).at_most_warning()
}

/// `GET /orch/doctor/firewall`: only the check for firewall rules that tasks bypass.
pub async fn firewall() -> Result<Json<Vec<orch::CheckResult>>, ApiError> {
    let check = tokio::task::spawn_blocking(orch_dataplane::docker_user).await;
    let check = check
        .map_err(|error| ApiError::unavailable(format!("cannot check the firewall: {error}")))?;
    Ok(render_checks(vec![check]))
}

fn render_checks(checks: Vec<Check>) -> Json<Vec<orch::CheckResult>> {
    let shown = checks.into_iter().map(|check| orch::CheckResult {
        name: check.name,
        severity: check.severity.word().to_owned(),
        detail: check.detail,
        fix: check.fix,
    });
    Json(shown.collect())
}

/// The role that this host is checked for.
async fn role(api: &Api) -> Result<Role, ApiError> {
    let clock = match api.daemon.membership() {
        Membership::Member(member) => clock(*member).await,
        Membership::Inactive | Membership::Pending | Membership::Locked | Membership::Error(_) => {
            None
        }
    };
    let networks = api.daemon.known_networks();
    let subnets = networks.iter().flat_map(|network| &network.subnets);
    let ranges = subnets.map(|subnet| subnet.range).collect();
    if let Some(plane) = api.daemon.plane() {
        return Ok(Role {
            data_path_port: plane.look(|plane| Ok(plane.vxlan_port())).await?,
            manager_port: None,
            ranges,
            clock,
        });
    }
    Ok(Role {
        data_path_port: VXLAN_PORT,
        manager_port: match api.daemon.membership() {
            Membership::Inactive => Some(PORT),
            Membership::Pending
            | Membership::Locked
            | Membership::Error(_)
            | Membership::Member(_) => None,
        },
        ranges,
        clock,
    })
}

/// How far a manager's clock is from this host's. Just after a start of orchd, this waits for the
/// first answer of a manager.
async fn clock(member: Member) -> Option<ClockOffset> {
    let mut clock = member.clock.filter(|_| member.fault.is_none())?;
    let known = clock.wait_for(Option::is_some);
    let known = tokio::time::timeout(CLOCK_PATIENCE, known).await;
    *known.ok()?.ok()?
}

fn fault(membership: &Membership) -> Option<&'static str> {
    match membership {
        Membership::Member(member) => member.manager.as_ref()?.manager().fault(),
        Membership::Inactive | Membership::Pending | Membership::Locked | Membership::Error(_) => {
            None
        }
    }
}

/// `Swarm` of `/info`.
fn swarm_info(membership: &Membership) -> Value {
    let outside = |state: &str, error: &str| {
        json!({
            "NodeID": "",
            "NodeAddr": "",
            "LocalNodeState": state,
            "ControlAvailable": false,
            "Error": error,
            "RemoteManagers": null,
        })
    };
    match membership {
        Membership::Inactive => outside("inactive", ""),
        Membership::Pending => outside("pending", ""),
        Membership::Locked => outside("locked", &SealError::Locked.to_string()),
        Membership::Error(reason) => outside("error", reason),
        Membership::Member(member) => member_info(member),
    }
}

fn member_info(member: &Member) -> Value {
    let managers: Vec<_> = member
        .remote_managers
        .iter()
        .map(|(id, address)| json!({ "NodeID": id.as_str(), "Addr": address.to_string() }))
        .collect();
    let mut info = json!({
        "NodeID": member.node_id.as_str(),
        "NodeAddr": member.node_address.to_string(),
        "LocalNodeState": "active",
        "ControlAvailable": member.manager.is_some(),
        "Error": member.fault.as_deref().unwrap_or_default(),
        "RemoteManagers": managers,
    });
    if let Some(manager) = &member.manager {
        let state = manager.state();
        info["Nodes"] = json!(state.nodes().count());
        info["Managers"] = json!(state.nodes().filter(|node| node.manager.is_some()).count());
        info["Cluster"] = state
            .cluster()
            .map_or(Value::Null, |found| cluster::render(found));
    }
    info
}
