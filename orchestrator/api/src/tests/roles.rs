//! Every route with every role, on a real manager without an engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use axum::body::{Body, to_bytes};
use http::{Request, StatusCode};
use orch_core::objects::token::Role;
use regex::Regex;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::nonsense::Host;
use crate::access::gate::guard_with_ui;
use crate::access::identify::{Entrance, revocation};
use crate::access::identity::Identity;
use crate::access::table::{self, Route};
use crate::context::Api;
use crate::page;
use crate::routes;
use crate::wire::version::ClientVersion;

/// `METHOD PATH` of each route. axum has no list of them, except in its debug output.
fn patterns(router: &dyn std::fmt::Debug) -> BTreeSet<String> {
    let text = format!("{router:?}");
    let text = text.split("fallback_router").next().unwrap();
    let methods =
        Regex::new(r#"RouteId\((\d+)\): MethodRouter.*?allow_header: Bytes\(b"([A-Z,]+)""#)
            .unwrap();
    let mut found = BTreeSet::new();
    for route in methods.captures_iter(text) {
        let (_, path) = text
            .split_once(&format!("RouteId({}): \"", &route[1]))
            .unwrap();
        let (path, _) = path.split_once('"').unwrap();
        let path = path.replace("{*rest}", "{*rest}/json");
        let methods = route[2].split(',').filter(|method| *method != "HEAD");
        found.extend(methods.map(|method| format!("{method} {path}")));
    }
    found
}

#[tokio::test]
async fn each_of_our_routes_has_an_entry_in_the_table() {
    let api = Host::start().await.api();
    let of_api = patterns(&routes::of_the_cluster().merge(routes::of_the_host()));
    let of_ui = patterns(&page::after_login(&api));
    assert!(
        of_api.len() > 100 && of_ui.len() > 10,
        "{of_api:?} {of_ui:?}"
    );
    for (served, listed) in [
        (of_api, Vec::from_iter(table::api())),
        (of_ui, table::web_ui().collect()),
    ] {
        for pattern in served {
            let (method, path) = pattern.split_once(' ').unwrap();
            let found = table::find(listed.iter().copied(), &method.parse().unwrap(), path);
            assert!(found.is_some(), "{pattern} is missing in access/table");
        }
    }
}

/// A client of the API over TLS, without the TLS.
pub(super) struct Client(axum::Router, String);

impl Client {
    pub(super) async fn with(host: &Host, api: &Api, name: &str, rights: Value) -> Self {
        let created = host
            .want(
                "POST",
                "/orch/tokens",
                json!({"Name": name, "Rights": rights}),
            )
            .await;
        let ui = page::after_login(api);
        let router = guard_with_ui(api, &Entrance::Remote, routes::router(api.clone()), &ui);
        Self(router, created["Secret"].as_str().unwrap().to_owned())
    }

    pub(super) async fn send(&self, request: &str, body: &str) -> http::Response<Body> {
        let (method, path) = request.split_once(' ').unwrap();
        let request = Request::builder()
            .method(method)
            .uri(path)
            .extension(ClientVersion(None));
        let request = request.header("authorization", format!("Bearer {}", self.1));
        let request = request.header("content-type", "application/json");
        let request = request.header("sec-fetch-site", "same-origin");
        self.0
            .clone()
            .oneshot(request.body(Body::from(body.to_owned())).unwrap())
            .await
            .unwrap()
    }

    pub(super) async fn ask(&self, request: &str, body: Value) -> (StatusCode, String) {
        let response = self.send(request, &body.to_string()).await;
        let status = response.status();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, String::from_utf8_lossy(&body).into_owned())
    }
}

pub(super) async fn enabled() -> (Host, Api) {
    with_remote_api(Host::start().await).await
}

pub(super) async fn with_remote_api(host: Host) -> (Host, Api) {
    let next = Box::new(orch_core::objects::token::RemoteApi {
        is_enabled: true,
        port: 0,
        names: Vec::new(),
        ca: orch_core::objects::cluster::RootCa {
            certificate_pem: String::new(),
            key_pem: None,
        },
    });
    let enabling = host.manager.handle.write(|tx| {
        let mut cluster = orch_core::objects::Cluster::clone(tx.cluster().unwrap());
        cluster.remote_api = Some(next);
        tx.put(cluster);
        Ok(())
    });
    enabling.await.unwrap();
    let api = host.api();
    (host, api)
}

/// The roles that may call a route, written down independently of the table.
fn lowest_role(route: &Route) -> Role {
    // An unoptimised build needs a tenth of a second to compile one.
    static COMPILED: Mutex<BTreeMap<String, Regex>> = Mutex::new(BTreeMap::new());
    let is = |pattern: &str| {
        let compile = || Regex::new(&format!("^({pattern})$")).unwrap();
        let mut compiled = COMPILED.lock().unwrap();
        let regex = compiled.entry(pattern.to_owned()).or_insert_with(compile);
        regex.is_match(route.pattern)
    };
    let objects = "(services|tasks|networks|secrets|configs|nodes)";
    if is(&format!(
        r"\w+ /_ping|GET /(version|info|events|{objects}(/\{{id\}})?)|POST /orch/page/links|GET /orch/(caller|why|usage|versions|addresses|networks/warnings)"
    )) || is(
        "GET /orch/(ready|sleep|http/.*|certificates.*|problems|metrics/targets|nodes/.*/metrics)",
    ) || is("GET /orch/(swarm/rehearsal|stacks/.*/history)")
    {
        Role::Viewer
    } else if is(".* /orch/bans.*") {
        Role::Bouncer
    } else if is(r".* /(swarm|orch/(swarm|api|tokens|audit|receivers))(/.*)?")
        || is("POST /orch/volume-snapshots/prune|DELETE /orch/stacks/.*/backups/.*")
    {
        Role::Admin
    } else if is("GET /orch/stacks/.*/backups|POST /orch/stacks/.*/restore.*") {
        Role::Operator
    } else if is(concat!(
        r".* (/orch)?/(services|tasks|secrets|configs|exec|distribution)/.*|POST /networks/create|DELETE /networks/.*|.*/only",
        r"|.* /orch/(artifacts|images|logs|ports/check|(blobs|files|stacks|containers)/.*)",
        r"|GET /orch/volumes(/\{name\})?|POST /orch/volumes/.*/(backup|clone)",
        r"|.* /containers/\{id\}/(json|logs|top|stats|resize|wait|archive|exec|attach|attach/ws|kill)",
    )) {
        Role::Deployer
    } else {
        Role::Operator
    }
}

#[tokio::test]
async fn every_route_admits_exactly_its_roles_and_unlisted_ones_only_admins() {
    let (host, api) = enabled().await;
    let parameter = Regex::new(r"\{[^}]*\}").unwrap();
    let listed = table::api().map(|it| {
        (
            parameter.replace_all(it.pattern, "none").into_owned(),
            lowest_role(it),
        )
    });
    let unlisted = [
        "GET /plugins",
        "POST /plugins/pull",
        "GET //containers/json",
        "PUT /services",
        "GET /debug/vars",
    ];
    let all = Vec::from_iter(listed.chain(unlisted.map(|it| (it.to_owned(), Role::Admin))));
    for role in Role::ALL {
        let stacks = Vec::from_iter((role == Role::Deployer).then_some("*"));
        let rights = json!({"Role": role.as_str(), "Stacks": stacks});
        let client = Client::with(&host, &api, role.as_str(), rights).await;
        for (request, needed) in &all {
            // The body is invalid, so that no handler changes anything.
            let status = client
                .send(&format!("{request}?name=shop-web"), "{")
                .await
                .status();
            assert_eq!(
                status == StatusCode::FORBIDDEN,
                !role.includes(*needed)
                    && !request.ends_with("/_ping")
                    && !request.ends_with("/ready"),
                "{role}: {request}: {status}"
            );
            assert_ne!(status, StatusCode::UNAUTHORIZED);
        }
    }
}

pub(super) async fn create_stacks(host: &Host) {
    for stack in ["shop", "blog"] {
        let (name, labels) = (
            format!("{stack}_x"),
            json!({"com.docker.stack.namespace": stack}),
        );
        host.want(
            "POST",
            "/networks/create",
            json!({"Name": name, "Labels": labels, "Driver": "overlay"}),
        )
        .await;
        for path in ["/secrets/create", "/configs/create"] {
            host.want(
                "POST",
                path,
                json!({"Name": name, "Labels": labels, "Data": "eA=="}),
            )
            .await;
        }
        let task = json!({"ContainerSpec": {"Image": "a", "Env": ["A=swordfish"]}, "Networks": [{"Target": name}]});
        host.want(
            "POST",
            "/services/create",
            json!({"Name": name, "Labels": labels, "TaskTemplate": task}),
        )
        .await;
    }
}

#[tokio::test]
async fn caller_with_a_stack_learns_nothing_about_others_from_any_route() {
    let (host, api) = enabled().await;
    create_stacks(&host).await;
    let state = host
        .manager
        .wait_for(|state| state.tasks().count() == 2)
        .await;
    let task = state
        .tasks_of(Some(&state.service_by_name("blog_x").unwrap().id))
        .next()
        .unwrap()
        .id
        .to_string();
    let parameter = Regex::new(r"\{[^}]*\}").unwrap();
    for role in ["viewer", "deployer"] {
        let client =
            Client::with(&host, &api, role, json!({"Role": role, "Stacks": ["shop"]})).await;
        let mut seen = String::new();
        for route in table::api() {
            let name = if route.pattern.contains("/tasks/") {
                &task
            } else {
                "blog_x"
            };
            let path = parameter.replace_all(route.pattern, name);
            let (status, body) = client
                .ask(
                    &format!("{path}?until=9999999&since=1&of=blog_x&tasks=1"),
                    json!({}),
                )
                .await;
            let is_about_it = route.target.is_some() || route.action == "service.why";
            assert!(
                !is_about_it || [403, 404].contains(&status.as_u16()),
                "{path}: {status} {body}"
            );
            seen.extend(status.is_success().then_some(body));
        }
        assert!(
            seen.contains("shop_x") && !seen.contains("blog"),
            "{role}: {seen}"
        );
        assert_eq!(seen.contains("swordfish"), role == "deployer");
    }
    assert_eq!(host.state().services().count(), 2);
}

#[tokio::test]
async fn refusal_names_the_field_and_is_audited_without_its_value() {
    let (host, api) = enabled().await;
    let rights = json!({"Role": "deployer", "Stacks": ["*"]});
    let client = Client::with(&host, &api, "ci", rights).await;
    let container = json!({"Image": "web", "Mounts": [{"Type": "bind", "Source": "/swordfish", "Target": "/x"}]});
    let spec = json!({"Name": "a_b", "Labels": {"com.docker.stack.namespace": "a"}, "TaskTemplate": {"ContainerSpec": container}});
    let (status, body) = client.ask("POST /services/create", spec).await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert!(
        body.contains("TaskTemplate.ContainerSpec.Mounts: a bind mount of /swordfish"),
        "{body}"
    );
    let (status, _) = client
        .ask(
            "POST /networks/create",
            json!({"Name": "a_b", "Driver": "macvlan"}),
        )
        .await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    api.audit.flush().await;
    let audit = host.want("GET", "/orch/audit?caller=ci", Value::Null).await;
    let record = &audit["Records"][0];
    let expected = json!([
        "service.create",
        "a_b",
        "refused",
        ["TaskTemplate.ContainerSpec.Mounts", "TaskTemplate.Networks"]
    ]);
    assert_eq!(
        json!(["Action", "Object", "Result", "Fields"].map(|it| &record[it])),
        expected
    );
    assert!(!audit.to_string().contains("swordfish"));
}

#[tokio::test]
async fn wrong_secrets_are_throttled_while_the_right_one_keeps_working() {
    let (host, api) = enabled().await;
    let client = Client::with(&host, &api, "ci", json!({"Role": "viewer"})).await;
    assert!(!format!("{:?}", host.state()).contains(&client.1[client.1.len() - 64..]));
    let wrong = Client(client.0.clone(), format!("{}0", client.1));
    let mut statuses = Vec::new();
    for _ in 0..21 {
        statuses.push(wrong.send("GET /nodes", "").await.status().as_u16());
    }
    assert_eq!(statuses[19..], [401, 429]);
    assert_eq!(client.send("GET /nodes", "").await.status(), StatusCode::OK);
    host.manager
        .wait_for(|state| state.tokens().all(|it| it.last_used.is_some()))
        .await;
    host.want("DELETE", "/orch/tokens/ci", Value::Null).await;
    assert!(
        client
            .send("GET /nodes", "")
            .await
            .status()
            .is_client_error()
    );
}

#[tokio::test]
async fn grant_for_logs_opens_only_the_routes_for_logs_and_only_for_tasks() {
    let (host, api) = enabled().await;
    let client = Client::with(&host, &api, "dev", json!({"Role": "viewer"})).await;
    host.want("POST", "/orch/tokens/dev", json!({"Add": {"Logs": true}}))
        .await;
    let parameter = Regex::new(r"\{[^}]*\}").unwrap();
    for route in table::api().filter(|route| route.role != Role::Viewer) {
        let request = parameter.replace_all(route.pattern, "none");
        let is_open = request.ends_with("logs")
            || ["GET /containers/none/json", "GET /orch/containers/none"].contains(&&*request);
        // There is no engine here, so a request that is passed on to it would not get a 404.
        let status = client.send(&request, "{").await.status();
        let admitted = if request == "POST /orch/logs" {
            200
        } else {
            404
        };
        assert_eq!(status, if is_open { admitted } else { 403 }, "{request}");
    }
}

#[tokio::test]
async fn streams_follow_the_updated_expiry_and_end_when_a_grant_is_removed() {
    use futures_util::FutureExt as _;

    let (host, api) = enabled().await;
    let spec = json!({"Name": "dev", "Rights": {"Role": "viewer"}, "Lifetime": 3600});
    host.want("POST", "/orch/tokens", spec).await;
    let open = || {
        let identity = Identity::of_token(host.state().tokens().next().unwrap());
        Box::pin(revocation(&api, &Entrance::Remote, &identity).unwrap())
    };
    let update = |body| host.want("POST", "/orch/tokens/dev", body);
    let mut first = open();
    update(json!({"Add": {"Logs": true}, "NeverExpires": true})).await;
    let mut second = open();
    assert!((&mut second).now_or_never().is_none());
    update(json!({"Remove": {"Logs": true}})).await;
    assert!(second.now_or_never().is_some());
    assert!((&mut first).now_or_never().is_none());
    update(json!({"Lifetime": 1})).await;
    tokio::time::timeout(std::time::Duration::from_secs(20), first)
        .await
        .unwrap();
}
