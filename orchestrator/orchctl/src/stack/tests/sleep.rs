//! What a deployment says about a stack that sleeps.

use orch_api_types::ServiceSpec;
use orch_common::labels::sleep::AFTER;

use super::read_text;
use crate::stack::sleep::Risks;

/// The specs of these services, which sleep.
fn specs(services: &str) -> Vec<ServiceSpec> {
    let stack = read_text(&format!(
        "services: {{{services}}}\nvolumes: {{data: {{}}}}"
    ))
    .unwrap();
    let mut specs = Vec::from_iter(stack.services.into_iter().map(|service| service.spec));
    for spec in &mut specs {
        spec.labels.insert(AFTER.to_owned(), "1h".to_owned());
    }
    specs
}

fn added(planned: &[ServiceSpec], deployed: &[ServiceSpec]) -> Risks {
    Risks::added(&Vec::from_iter(planned), &Vec::from_iter(deployed))
}

#[test]
fn service_needs_a_check_if_nothing_else_tells_when_it_is_ready() {
    for (keys, is_named) in [
        ("image: app", true),
        ("image: app, healthcheck: {test: 'true'}", false),
        ("image: app, healthcheck: {disable: true}", false),
        ("image: 'nginx:1'", false),
        ("image: 'mirror:5000/library/postgres:17'", false),
        ("image: postgres, command: -c fsync=off", false),
        ("image: postgres, command: postgres -c port=5433", true),
        ("image: postgres, environment: [PGPORT=5433]", true),
        ("image: valkey/valkey", false),
        ("image: redis, command: redis-server --port 6379", false),
        ("image: redis, command: --requirepass secret", true),
        (
            "image: bitnami/redis, environment: [REDIS_PASSWORD=x]",
            true,
        ),
        ("image: 'elasticsearch:8'", true),
    ] {
        let planned = specs(&format!("a: {{{keys}, ports: ['81:80']}}"));
        let unchecked = added(&planned, &[]).unchecked;
        assert_eq!(!unchecked.is_empty(), is_named, "{keys}");
    }
}

#[test]
fn only_services_with_clients_need_a_check() {
    let planned = specs(
        "web: {image: x, environment: ['API=http://api:80/', ROLE=worker], deploy: {labels: {
           orch.http.80.hosts: shop.test, orch.sleep.depends-on: 'auth,seed'}}},
         api: {image: x}, auth: {image: x}, worker: {image: x},
         seed: {image: x, deploy: {mode: replicated-job}},
         db: {image: own-postgres, ports: ['15432:5432']}, dns: {image: x, ports: ['53:53/udp']}",
    );
    let unchecked = Vec::from_iter(added(&planned, &[]).unchecked);
    assert_eq!(unchecked, ["shop_api", "shop_auth", "shop_web"]);
}

#[test]
fn data_outside_of_named_volumes_is_lost_unless_it_is_temporary() {
    let database = "the database shop_a";
    for (keys, lost) in [
        ("image: postgres", database),
        ("image: postgres, tmpfs: [/run, /tmp]", database),
        (
            "image: mysql, volumes: ['./a:/docker-entrypoint-initdb.d']",
            database,
        ),
        ("image: redis, command: sh -c 'exec redis-server'", database),
        ("image: postgres, volumes: ['data:/pg']", ""),
        ("image: postgres, command: psql -U postgres", ""),
        ("image: redis, command: [redis-server, --save, '']", ""),
        ("image: redis, command: --maxmemory-policy allkeys-lru", ""),
        (
            "image: redis, volumes: [/data]",
            "the anonymous volume /data of shop_a",
        ),
        (
            "image: x, tmpfs: [/uploads]",
            "the tmpfs /uploads of shop_a",
        ),
        ("image: x, tmpfs: [/var/run, /app/.cache, /var/logs]", ""),
    ] {
        let losses = added(&specs(&format!("a: {{{keys}}}")), &[]).losses;
        assert_eq!(String::from_iter(losses), lost, "{keys}");
    }
}

#[test]
fn risk_is_reported_only_by_the_deployment_that_brings_it() {
    let sleeping = specs("web: {image: x, ports: ['81:80']}, db: {image: postgres}");
    let mut awake = sleeping.clone();
    for spec in &mut awake {
        spec.labels.remove(AFTER);
    }
    assert_eq!(added(&awake, &[]), Risks::default());
    assert_eq!(added(&sleeping, &awake).lines().len(), 2);
    assert_eq!(added(&sleeping, &sleeping), Risks::default());
    assert_eq!(added(&sleeping[..1], &sleeping), Risks::default());
}
