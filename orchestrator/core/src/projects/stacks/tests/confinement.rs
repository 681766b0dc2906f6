//! What the branch `shop` can reach, and what leads to it.

use orch_project::branch::{Branch, BranchRequest, Egress};
use orch_project::labels::NAMESPACE;

use super::data_from::{HOSTS, branch, db, from, label, with_staging};
use super::*;
use crate::control::stack::current_stack;
use crate::objects::options::policy::TO;
use crate::testing::fixture::service_spec;

#[test]
fn own_rules_keep_only_what_stays_in_the_project() {
    for (own, closed) in [
        ("192.0.2.9 25, dns:*, containers, stack:staging", "none"),
        ("staging_db, web 80, shop_job", "shop_web 80/tcp, shop_job"),
        ("any 53/udp, stack:shop", "stack:shop 53/udp, stack:shop"),
    ] {
        let mut world = with_staging(&[]);
        let mut spec = with_labels(db(&world), &[(TO, own)]);
        spec.task.container.dns.nameservers = vec!["192.0.2.53".parse().unwrap()];
        branch(&mut world, from("staging"), spec).unwrap();
        assert_eq!(label(&world, TO).unwrap(), closed);
        let stored = world.service("db").unwrap().spec.clone();
        assert!(stored.task.container.dns.nameservers.is_empty());
        let mut again = stored.clone();
        control::stack::adapt_to_branch(&world.bench.state, &mut again).unwrap();
        assert_eq!(again, stored);
    }
}

#[test]
fn closing_is_refused_while_it_would_leave_a_service_open() {
    let mut world = with_staging(&[]);
    let open = BranchRequest {
        egress: Egress::Open,
        ..from("staging")
    };
    let spec = db(&world);
    branch(&mut world, open, spec.clone()).unwrap();
    let mailer = with_labels(service_spec("shop_mailer", 0), &[(NAMESPACE, SHOP)]);
    world.bench.create(mailer);
    let refusal = branch(&mut world, from("staging"), spec).unwrap_err();
    assert!(refusal.contains("shop_mailer is not part"), "{refusal}");
}

#[test]
fn copy_of_a_copy_takes_no_name_of_the_original() {
    let backend = ("traefik.http.services.db.loadbalancer.server.port", "80");
    let routes = [(HOSTS, "live.example.com"), backend];
    let mut world = with_staging(&[]);
    let live = with_labels(service_spec("live_db", 0), &[(NAMESPACE, "live")]);
    world.bench.create(with_labels(live, &routes));
    let mut staging = current_stack(&world.bench.state, "staging");
    staging.record.branch = Some(Branch {
        checkpoint: None,
        source: "live".parse().unwrap(),
        earlier_sources: Names::new(),
        egress: Egress::Open,
        copies: [].into(),
    });
    world.bench.change(|tx| tx.put(staging));
    let spec = with_labels(db(&world), &routes);
    branch(&mut world, from("staging"), spec).unwrap();
    assert!(world.service("db").is_some());
    assert_eq!(routes.map(|(key, _)| label(&world, key)), [None, None]);
    let stored = current_stack(&world.bench.state, SHOP).record.branch;
    assert_eq!(
        stored.unwrap().earlier_sources,
        Names::from(["live".to_owned()])
    );
}
