//! How the flags of `http enable` change the proxy.

use clap::Parser;

use super::*;

#[test]
fn labels_are_switched_on_and_off_without_touching_the_users_edits() {
    let mut edited = new();
    edited
        .task_template
        .placement
        .constraints
        .push("node.labels.edge==1".to_owned());
    set_flags(&mut edited, &["--accesslog".to_owned()]);
    let mut spec = edited.clone();
    follow_labels(&mut spec, "proxy", "id");
    let following = spec.clone();
    follow_labels(&mut spec, "proxy", "id");
    assert_eq!(spec, following);
    follow_labels(&mut spec, "other", "id");
    assert_eq!(label_network(&spec), Some("other"));
    ignore_labels(&mut spec);
    detach(&mut spec, "id");
    assert_eq!(spec, edited);
    assert_eq!(
        custom_settings(&spec),
        ["flag --accesslog", "constraint node.labels.edge==1"]
    );
}

#[test]
fn metrics_are_added_once_and_leave_the_users_own_where_they_are() {
    for (own, added) in [
        ("--accesslog", 5),
        ("--metrics.prometheus=true", 1),
        ("--metrics.prometheus=false", 0),
    ] {
        let mut spec = new();
        spec.task_template.container_spec.args = vec![own.to_owned()];
        add_new_flags(&mut spec);
        add_new_flags(&mut spec);
        assert_eq!(
            spec.task_template.container_spec.args.len(),
            1 + added,
            "{own}"
        );
    }
}

#[test]
fn users_own_constraint_to_managers_stays() {
    let mut spec = new();
    spec.task_template
        .placement
        .constraints
        .push(ON_MANAGERS.to_owned());
    ignore_labels(&mut spec);
    assert_eq!(spec.task_template.placement.constraints, [ON_MANAGERS]);
}

#[test]
fn additional_flag_overrides_a_default_until_the_list_is_cleared() {
    let mut spec = new();
    follow_labels(&mut spec, "proxy", "id");
    let (plain, own) = (spec.clone(), "--entrypoints.web.address=:81");
    set_flags(&mut spec, &[own.to_owned()]);
    let flags = spec.task_template.container_spec.args.iter();
    assert_eq!(
        Vec::from_iter(flags.filter(|flag| flag.contains(".web.address"))),
        [own]
    );
    set_flags(&mut spec, &[String::new()]);
    assert_eq!(spec, plain);
}

#[derive(Parser)]
struct Typed {
    #[command(flatten)]
    traefik: TraefikFlags,
    #[command(flatten)]
    front: BalancerFlags,
}

/// Returns the warnings.
fn enable(spec: &mut ServiceSpec, words: &str) -> Result<String> {
    let typed = Typed::try_parse_from(format!("enable {words}").split(' '))?;
    Ok(configure(spec, &typed.traefik, &typed.front)?.join("\n"))
}

#[test]
fn single_flags_keep_the_others_and_a_list_says_what_it_drops() {
    let mut spec = new();
    let timeout = |time| format!("{READ_TIMEOUT}={time}");
    assert!(
        spec.task_template
            .container_spec
            .args
            .contains(&timeout("10m"))
    );
    for words in [
        "--read-timeout 12h --arg-add --accesslog --arg-add=--log.level=INFO",
        "--arg-add=--LOG.level=WARN --arg-add=--api",
        "--arg-rm=--api",
    ] {
        assert_eq!(enable(&mut spec, words).unwrap(), "");
    }
    assert_eq!(additional_flags(&spec), ["--accesslog", "--LOG.level=WARN"]);
    let before = spec.clone();
    let warning = enable(&mut spec, "--arg-add=--accesslog --arg-rm=--api").unwrap();
    assert!(warning.ends_with("no additional flag --api"));
    assert_eq!(spec, before);
    let warning = enable(&mut spec, "--arg=--accesslog").unwrap();
    assert!(warning.contains("flag --LOG.level=WARN") && !warning.contains("accesslog"));
    assert!(
        spec.task_template
            .container_spec
            .args
            .contains(&timeout("12h"))
    );
}

#[test]
fn balancer_supersedes_hand_made_flags_outlasts_a_list_and_leaves_nothing_behind() {
    let mut spec = new();
    enable(
        &mut spec,
        "--arg=--entrypoints.web.proxyprotocol.trustedips=::1",
    )
    .unwrap();
    let words = "--balancer 10.0.0.1\n10.1.0.0/16 --balancer-protocol proxy --balancer-http";
    assert!(
        enable(&mut spec, words)
            .unwrap()
            .ends_with("trustedips=::1")
    );
    assert_eq!(
        enable(&mut spec, "--balancer 10.0.0.2 --read-timeout 1h").unwrap(),
        ""
    );
    assert_eq!(enable(&mut spec, "--arg=").unwrap(), "");
    let args = spec.task_template.container_spec.args.join(" ");
    assert_eq!(
        args.matches("proxyProtocol.trustedIPs=10.0.0.2/32").count(),
        2
    );
    assert_eq!(args.matches("readTimeout=1h").count(), 2);
    assert_eq!(
        spec.labels["orch.endpoint.publish.80/tcp.allow"],
        "10.0.0.2/32"
    );
    enable(&mut spec, "--no-balancer --read-timeout 10m").unwrap();
    assert_eq!(custom_settings(&spec), [""; 0]);
    for (words, refusal) in [
        ("--balancer-http", "add --balancer"),
        ("--balancer ::/0", "every client"),
        ("--balancer 10.0.0.1/8", "host bits"),
        ("--balancer=", "--no-balancer"),
        ("--read-timeout long", "duration"),
    ] {
        let error = enable(&mut spec, words).unwrap_err().to_string();
        assert!(error.contains(refusal), "{error}");
    }
}

#[test]
fn proxy_outlasts_the_idle_connections_of_a_balancer_with_headers() {
    let timeouts = |spec: &ServiceSpec| {
        let flags = spec.task_template.container_spec.args.iter();
        let times = flags.filter_map(|flag| Some(flag.split_once("idleTimeout=")?.1));
        Vec::from_iter(times).join(" ")
    };
    let mut spec = new();
    enable(&mut spec, "--balancer 10.0.0.1 --balancer-protocol proxy").unwrap();
    assert_eq!(timeouts(&spec), "");
    enable(&mut spec, "--balancer-protocol headers").unwrap();
    assert_eq!(timeouts(&spec), "620s 620s");
    let flags = &mut spec.task_template.container_spec.args;
    flags.retain(|flag| !flag.contains("idleTimeout"));
    add_new_flags(&mut spec);
    add_new_flags(&mut spec);
    assert_eq!(timeouts(&spec), "620s 620s");
    let own = "--arg-add=--entryPoints.websecure.transport.respondingTimeouts.idleTimeout=1h";
    enable(&mut spec, own).unwrap();
    enable(&mut spec, "--balancer 10.0.0.2").unwrap();
    assert_eq!(timeouts(&spec), "620s 1h");
}
