//! Random specs for tests.

use std::time::Duration;

use orch_core::base::ids::NetworkId;
use orch_core::networking::network::Protocol;
use orch_core::objects::mount::{Mount, MountSource, Propagation, Submounts};
use orch_core::objects::{Labels, service as model, task};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;

use crate::convert::words;

fn text() -> impl Strategy<Value = String> {
    "[a-z]{1,6}"
}

fn span() -> impl Strategy<Value = Duration> {
    (1..=i64::MAX as u64).prop_map(Duration::from_nanos)
}

fn map() -> impl Strategy<Value = Labels> {
    btree_map(text(), "[a-z]{0,4}", 0..3)
}

fn texts() -> impl Strategy<Value = Vec<String>> {
    vec("[a-z]{0,4}", 0..3)
}

fn mount() -> impl Strategy<Value = Mount> {
    let submounts = [
        Submounts::ReadOnlyIfPossible,
        Submounts::ReadOnly,
        Submounts::Writable,
    ];
    let source = prop_oneof![
        (
            text(),
            option::of(prop::sample::select(&Propagation::ALL[..])),
            any::<bool>(),
            any::<bool>(),
            prop::sample::select(submounts.to_vec()),
        )
            .prop_map(|(path, propagation, non_recursive, create, submounts)| {
                MountSource::Bind {
                    path,
                    propagation,
                    non_recursive,
                    create,
                    submounts,
                }
            }),
        (
            option::of(text()),
            map(),
            option::of(text()),
            map(),
            any::<bool>(),
            option::of(text()),
        )
            .prop_map(|(name, labels, driver, options, no_copy, subpath)| {
                MountSource::Volume {
                    name,
                    labels,
                    driver,
                    options,
                    no_copy,
                    subpath,
                }
            }),
        (
            option::of(1_u64..),
            option::of(1_u32..),
            vec("[a-z]{1,4}(=[a-z=]{0,4})?", 0..3),
        )
            .prop_map(|(size_bytes, mode, options)| MountSource::Tmpfs {
                size_bytes,
                mode,
                options,
            }),
    ];
    (text(), source, any::<bool>()).prop_map(|(target, source, read_only)| Mount {
        target,
        source,
        read_only,
    })
}

fn healthcheck() -> impl Strategy<Value = task::Healthcheck> {
    let spans = (
        option::of(span()),
        option::of(span()),
        option::of(span()),
        option::of(span()),
    );
    (texts(), spans, any::<u64>()).prop_map(|(test, spans, retries)| task::Healthcheck {
        test,
        interval: spans.0,
        timeout: spans.1,
        retries,
        start_period: spans.2,
        start_interval: spans.3,
    })
}

fn dns() -> impl Strategy<Value = task::DnsConfig> {
    (vec(any::<std::net::IpAddr>(), 0..3), texts(), texts()).prop_map(
        |(nameservers, search, options)| task::DnsConfig {
            nameservers,
            search,
            options,
        },
    )
}

fn container() -> impl Strategy<Value = task::ContainerSpec> {
    let words = (
        option::of(text()),
        option::of(text()),
        option::of(text()),
        option::of(text()),
    );
    let lists = (
        texts(),
        texts(),
        texts(),
        texts(),
        texts(),
        texts(),
        texts(),
    );
    let flags = (
        any::<bool>(),
        any::<bool>(),
        any::<bool>(),
        option::of(any::<bool>()),
    );
    let parts = (
        option::of(span()),
        option::of(healthcheck()),
        dns(),
        vec(mount(), 0..3),
        map(),
        vec((text(), -1_i64.., -1_i64..), 0..2),
    );
    (text(), map(), words, lists, flags, parts).prop_map(
        |(image, labels, words, lists, flags, parts)| task::ContainerSpec {
            image,
            labels: labels.into(),
            hostname: words.0,
            dir: words.1,
            user: words.2,
            stop_signal: words.3,
            command: lists.0,
            args: lists.1,
            env: lists.2,
            groups: lists.3,
            hosts: lists.4,
            capability_add: lists.5,
            capability_drop: lists.6,
            tty: flags.0,
            open_stdin: flags.1,
            read_only: flags.2,
            init: flags.3,
            stop_grace_period: parts.0,
            healthcheck: parts.1,
            dns: parts.2,
            mounts: parts.3,
            sysctls: parts.4,
            no_new_privileges: flags.0,
            seccomp: flags.1.then_some(task::Seccomp::Default),
            apparmor: flags.2.then_some(task::AppArmor::Disabled),
            oom_score_adj: -5,
            ulimits: parts
                .5
                .into_iter()
                .map(|(name, soft, hard)| task::Ulimit { name, soft, hard })
                .collect(),
            ..task::ContainerSpec::default()
        },
    )
}

fn amounts() -> impl Strategy<Value = task::ResourceAmounts> {
    (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(nano_cpus, memory_bytes, pids)| {
        task::ResourceAmounts {
            nano_cpus,
            memory_bytes,
            pids,
        }
    })
}

fn restart() -> impl Strategy<Value = task::RestartPolicy> {
    let condition = prop::sample::select(
        words::RESTART_CONDITIONS
            .iter()
            .map(|(_, meaning)| *meaning)
            .collect::<Vec<_>>(),
    );
    (
        condition,
        option::of(span()),
        any::<u64>(),
        option::of(span()),
    )
        .prop_map(
            |(condition, delay, max_attempts, window)| task::RestartPolicy {
                condition,
                delay,
                max_attempts,
                window,
            },
        )
}

fn networks() -> impl Strategy<Value = Vec<task::NetworkAttachmentConfig>> {
    let network = (any::<u128>(), texts(), map()).prop_map(|(bits, aliases, driver_options)| {
        task::NetworkAttachmentConfig {
            target: NetworkId::from_random(bits),
            aliases,
            driver_options,
        }
    });
    vec(network, 0..3)
}

fn task_spec() -> impl Strategy<Value = task::TaskSpec> {
    let placement = (texts(), texts(), any::<u64>(), vec((text(), text()), 0..3)).prop_map(
        |(constraints, preferences, max_replicas, platforms)| task::Placement {
            constraints: constraints.into(),
            preferences,
            max_replicas,
            platforms,
        },
    );
    let log_driver = (text(), map()).prop_map(|(name, options)| task::LogDriver { name, options });
    (
        container(),
        (
            amounts(),
            amounts(),
            option::of(any::<i64>()),
            option::of(any::<i64>()),
        ),
        option::of(restart()),
        placement,
        networks(),
        option::of(log_driver),
        any::<u64>(),
    )
        .prop_map(
            |(container, amounts, restart, placement, networks, log_driver, force_update)| {
                task::TaskSpec {
                    container,
                    resources: task::Resources {
                        limits: amounts.0,
                        reservations: amounts.1,
                        generic: orch_core::objects::GenericAmounts::new(),
                        swap_bytes: amounts.2,
                        memory_swappiness: amounts.3,
                    },
                    restart,
                    placement,
                    networks,
                    log_driver,
                    force_update,
                }
            },
        )
}

fn update_config() -> impl Strategy<Value = model::UpdateConfig> {
    use model::{FailureAction as A, UpdateOrder as O};
    (
        any::<u64>(),
        prop_oneof![Just(Duration::ZERO), span()],
        prop::sample::select(vec![A::Pause, A::Continue, A::Rollback]),
        option::of(span()),
        0..=1_000_000_u32,
        prop::sample::select(vec![O::StopFirst, O::StartFirst]),
    )
        .prop_map(
            |(parallelism, delay, failure_action, monitor, millionths, order)| {
                model::UpdateConfig {
                    parallelism,
                    delay,
                    failure_action,
                    monitor,
                    max_failure_millionths: millionths,
                    order,
                }
            },
        )
}

fn endpoint_spec() -> impl Strategy<Value = model::EndpointSpec> {
    use model::{EndpointMode as M, PublishMode as P};
    let port = (
        "[a-z]{0,4}",
        prop::sample::select(vec![Protocol::Tcp, Protocol::Udp, Protocol::Sctp]),
        1..=u16::MAX,
        option::of(1..=u16::MAX),
        prop::sample::select(vec![P::Ingress, P::Host]),
    )
        .prop_map(
            |(name, protocol, target, published, mode)| model::PortConfig {
                name,
                protocol,
                target,
                published,
                mode,
            },
        );
    (
        prop::sample::select(vec![M::Vip, M::DnsRoundRobin]),
        vec(port, 0..3),
    )
        .prop_map(|(mode, ports)| model::EndpointSpec { mode, ports })
}

pub fn service_spec() -> impl Strategy<Value = model::ServiceSpec> {
    (
        text(),
        map(),
        task_spec(),
        any::<u64>(),
        networks(),
        option::of(update_config()),
        option::of(update_config()),
        endpoint_spec(),
    )
        .prop_map(
            |(name, labels, task, replicas, networks, update, rollback, endpoint)| {
                model::ServiceSpec {
                    name,
                    labels: labels.into(),
                    task,
                    mode: model::ServiceMode::Replicated { replicas },
                    networks,
                    update,
                    rollback,
                    endpoint,
                }
            },
        )
}
