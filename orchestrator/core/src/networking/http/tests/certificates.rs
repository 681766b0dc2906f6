//! Issuing, renewing and removing certificates.

use super::*;

#[test]
fn certificate_is_renewed_early_or_as_advised_and_outlasts_its_route() {
    let mut scene = Scene::new();
    scene.route("web", "a.test").unwrap();
    scene.work(issued);
    scene.work(|_, now| Progress::Advised(Some(now + HOUR..now + 2 * HOUR), 6 * HOUR));
    assert!((HOUR..2 * HOUR).contains(&scene.next().unwrap().0));
    scene.work(issued);
    scene.work(|_, _| Progress::NoAdvice);
    scene.remove("web");
    assert!(scene.next().is_none() && scene.served().is_empty());
    scene.route("again", "a.test").unwrap();
    assert!((59 * DAY..60 * DAY).contains(&scene.next().unwrap().0));
    let (_, stale) = scene.next().unwrap();
    scene.run(enable("production")).unwrap();
    assert_eq!(
        (scene.next().unwrap().0, scene.served().len()),
        (Duration::ZERO, 1)
    );
    assert!(
        scene
            .bench
            .write(|tx| renewal::record(tx, &stale, Progress::NoAdvice))
            .is_err()
    );
    scene.remove("again");
    scene.bench.now = scene.bench.now + 90 * DAY;
    scene.tidy();
    assert_eq!(scene.bench.state.certificates().count(), 0);
}

#[test]
fn wildcard_takes_over_only_once_it_is_issued_and_spares_later_names_an_order() {
    let mut scene = Scene::new();
    scene.route("a", "a.test").unwrap();
    scene.work(issued);
    let (name, issuer) = ("*.test".parse().unwrap(), Issuer::Cluster);
    scene
        .run(Command::Http(HttpCommand::SetCertificate { name, issuer }))
        .unwrap();
    scene.route("b", "b.test").unwrap();
    assert_eq!(scene.served(), ["a.test"]);
    scene.work(issued);
    assert_eq!(scene.served(), ["*.test"]);
    assert_eq!(scene.bench.state.certificates().count(), 2);
}

#[test]
fn expired_certificate_gives_way_and_the_last_valid_one_is_removed_only_by_force() {
    let mut scene = Scene::new();
    for name in ["a.test", "*.test"] {
        let (name, issuer) = (name.parse().unwrap(), Issuer::Cluster);
        let command = HttpCommand::SetCertificate { name, issuer };
        scene.run(Command::Http(command)).unwrap();
        scene.work(issued);
        scene.bench.now = scene.bench.now + 50 * DAY;
    }
    scene.route("a", "a.test").unwrap();
    assert_eq!(scene.served(), ["*.test"]);
    let remove = |force| {
        let name = "*.test".parse().unwrap();
        Command::Http(HttpCommand::RemoveCertificate { name, force })
    };
    assert!(scene.run(remove(false)).unwrap_err().contains("--force"));
    scene.run(remove(true)).unwrap();
    assert_eq!(scene.served(), ["a.test"]);
}

#[test]
fn outage_keeps_the_order_and_no_command_gets_five_rejections_into_an_hour() {
    let mut scene = Scene::new();
    scene.route("web", "a.test").unwrap();
    let order = Order {
        url: "order".to_owned(),
        key: Content(Vec::new()),
    };
    let name = scene.work(|_, _| Progress::Ordered(order)).name;
    scene.work(|_, _| Progress::Failed(Setback::Interrupted, "CA\u{1b} down".to_owned()));
    assert!(
        scene
            .bench
            .state
            .certificate(&name)
            .unwrap()
            .order
            .is_some()
    );
    let problem = status::routes(&scene.bench.state, scene.bench.now)
        .remove(0)
        .problem;
    assert_eq!(problem.unwrap(), "no certificate yet: CA  down");
    let mut times = Vec::new();
    for round in 0..30 {
        let setback = Setback::Rejected {
            awaits_name: round % 2 == 0,
        };
        scene.work(|_, _| Progress::Failed(setback, String::new()));
        times.push(scene.bench.now);
        if round < 15 {
            scene
                .run(Command::Http(HttpCommand::RenewCertificate(name.clone())))
                .unwrap();
        }
    }
    assert!(times.windows(5).all(|five| five[4].since(five[0]) >= HOUR));
    assert_eq!(scene.next().unwrap().0, 6 * HOUR);
}
