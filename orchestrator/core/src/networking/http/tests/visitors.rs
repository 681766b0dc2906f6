//! What visitors get: counted responses, and names that lead elsewhere.

use std::sync::Arc;

use super::*;
use crate::monitoring::problems::Clients;
use crate::networking::http::names::{self, Found};
use crate::networking::http::traffic::{Counters, Counts, History};
use crate::usage::{NodeSample, PERIOD, Report, Reports};

fn counts(requests: u64, errors: u64) -> Counts {
    Counts {
        requests,
        errors,
        abandoned: 0,
    }
}

fn reading(proxy: &str, counts: Option<Counts>) -> BTreeMap<String, Option<Counters>> {
    let counters = counts.map(|counts| [("a.test".to_owned(), counts)].into());
    [(proxy.to_owned(), counters)].into()
}

#[test]
fn metrics_count_for_the_locations_of_our_own_routers() {
    let series = [
        (200, "route-*.a.test/!Api@file", "1.5e+06"),
        (502, "route-*.a.test/!Api@file", "2"),
        (5, "route-*.a.test/!Api@file", "10"),
        (503, "fallback-route-*.a.test/!Api@file", "1"),
        (500, "route-a.test@swarm", "1"),
        (500, "orch-challenge@file", "1"),
    ];
    let text = series.map(|(code, router, value)| {
        let labels = format!(r#"code="{code}",method="GET",router="{router}",service="a@file""#);
        format!("traefik_router_requests_total{{{labels}}} {value}")
    });
    let expected = Counters::from([("*.a.test/Api".to_owned(), counts(1_500_013, 3))]);
    assert_eq!(traefik::counters(&text.join("\n")), expected);
}

#[test]
fn history_survives_failed_readings_resets_and_new_proxies_for_five_minutes() {
    let mut history = History::default();
    for (proxy, read) in [
        ("old", Some(counts(900, 900))),
        ("old", None),
        ("old", Some(counts(910, 901))),
        ("old", Some(counts(5, 1))),
        ("new", Some(counts(0, 0))),
        ("new", Some(counts(7, 0))),
    ] {
        history.record(reading(proxy, read), Duration::ZERO);
    }
    assert_eq!(
        history.sample(29 * PERIOD).unwrap()["a.test"].total(),
        counts(22, 2)
    );
    assert_eq!(history.sample(30 * PERIOD), None);
}

/// The seconds at which a route is failing, if each period has these responses.
fn failing(replicas: u64, responses: impl Fn(u64) -> Counts) -> Vec<u64> {
    let mut web = spec("web", &[(HOSTS, "a.test")]);
    web.mode = service_spec("web", replicas).mode;
    let mut scene = Scene::new();
    scene.run(create(web)).unwrap();
    let (bench, mut history, mut total) = (scene.bench, History::default(), Counts::default());
    let web = bench.state.service_by_name("web").unwrap();
    let seconds = (0..=600).step_by(10).filter(|&second| {
        let elapsed = Duration::from_secs(second);
        total += responses(second);
        history.record(reading("proxy", Some(total)), elapsed);
        let sample = NodeSample {
            routes: history.sample(elapsed),
            ..NodeSample::default()
        };
        let at = bench.now + elapsed;
        let report = Report {
            at,
            sample,
            other_memory: 0,
        };
        let reports = Reports::unit(bench.node(0), Arc::new(report));
        !Clients::new(&bench.state, &reports, at)
            .problems(web)
            .is_empty()
    });
    seconds.collect()
}

#[test]
fn only_a_lasting_high_share_of_errors_is_a_problem() {
    let broken = |second| {
        counts(
            100,
            if (301..=400).contains(&second) {
                100
            } else {
                0
            },
        )
    };
    assert_eq!(failing(1, broken), [370, 380, 390, 400, 410]);
    assert_eq!(failing(1, |_| counts(100, 100))[0], 70);
    let rare = |second| counts(u64::from(second % 60 == 0), u64::from(second % 60 == 0));
    assert_eq!(failing(1, rare)[0], 300);

    let burst = |second| {
        if second == 300 {
            counts(999, 999)
        } else {
            counts(0, 0)
        }
    };
    assert!(failing(1, burst).is_empty());
    assert!(failing(1, |_| counts(100, 10)).is_empty());
    assert!(failing(0, |_| counts(100, 100)).is_empty(), "it is stopped");
}

#[test]
fn name_is_a_problem_only_if_it_was_reached_and_has_moved() {
    let mut scene = Scene::new();
    scene.route("web", "a.test").unwrap();
    let (name, mut bench) = (scene.work(issued).name, scene.bench);
    for (host, reaches_proxy, writes, is_problem) in [
        (1, false, false, false),
        (1, true, true, false),
        (1, false, false, false),
        (2, true, false, false),
        (3, false, true, true),
        (4, false, false, true),
        (2, true, true, false),
    ] {
        let addresses = [[192, 0, 2, host].into()].into();
        let found = Found {
            addresses,
            reaches_proxy,
            description: String::new(),
        };
        let change = names::change(names::watched(&bench.state)[0], found);
        assert_eq!(change.is_some(), writes, "{host} {reaches_proxy}");
        if let Some(check) = change {
            bench.change(|tx| names::record(tx, &name, check));
        }
        assert_eq!(
            status::routes(&bench.state, bench.now)[0].problem.is_some(),
            is_problem
        );
    }
}

#[test]
fn abandoned_requests_are_errors_only_while_none_succeeds() {
    for (successes, errors) in [(0, 9), (1, 0)] {
        let lines = [(499, 9), (200, successes)].map(|(code, count)| {
            let labels = format!(r#"code="{code}",router="route-a.test@file""#);
            format!("traefik_router_requests_total{{{labels}}} {count}\n")
        });
        let mut history = History::default();
        for metrics in [String::new(), lines.concat()] {
            history.record(
                [("proxy".to_owned(), Some(traefik::counters(&metrics)))].into(),
                Duration::ZERO,
            );
        }
        assert_eq!(
            history.sample(Duration::ZERO).unwrap()["a.test"]
                .total()
                .errors,
            errors
        );
    }
}

#[test]
fn renamed_service_takes_over_the_frontend_that_the_proxy_uses() {
    for removed in [0, 1] {
        let mut bench = Scene::new().bench;
        let ids = ["shop_web", "shop_app"].map(|name| {
            bench.run_for(1);
            bench.create(spec(name, &[(HOSTS, "a.test")]))
        });
        let used = bench.service(&ids[0]).endpoint.routes[&80];
        bench
            .write(|tx| control::remove_service(tx, &ids[removed]))
            .unwrap();
        assert_eq!(bench.service(&ids[1 - removed]).endpoint.routes[&80], used);
    }
}
