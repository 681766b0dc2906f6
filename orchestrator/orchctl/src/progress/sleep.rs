//! Follows a stack while it falls asleep or wakes.

use anyhow::{Result, bail, ensure};
use orch_api_types::orch::{Sleep, SleepPhase};
use orch_common::labels::sleep::AFTER;
use orch_project::readiness;

use super::POLL;
use crate::client::{Client, segment};
use crate::model::Service;
use crate::{output, view};

async fn find(client: &Client, key: &str, name: &str) -> Result<Option<Sleep>> {
    let call = client.get_orch("/sleep").query(key, name);
    Ok(call.json::<Vec<Sleep>>().await?.pop())
}

/// The group of a service, unless that never sleeps or is a job.
pub async fn group_of(client: &Client, service: &Service) -> Result<Option<Sleep>> {
    match service.spec.labels.contains_key(AFTER) && !service.spec.mode.is_job() {
        true => find(client, "service", &service.spec.name).await,
        false => Ok(None),
    }
}

/// Whether sleep explains that a service has no tasks.
pub async fn is_resting(client: &Client, service: &Service) -> Result<bool> {
    let group = group_of(client, service).await?;
    Ok(group.is_some_and(|sleep| sleep.phase.is_stopped() || sleep.phase == SleepPhase::Waking))
}

/// For a service that was just deployed: why its stack has not begun to wake.
pub async fn obstacle(client: &Client, service: &Service) -> Result<Option<readiness::Sleep>> {
    let Some(sleep) = group_of(client, service).await? else {
        return Ok(None);
    };
    if let Err(error) = check_waking(&sleep) {
        return Ok(Some(readiness::Sleep::Asleep(error.to_string())));
    }
    Ok((sleep.phase == SleepPhase::Queued)
        .then(|| readiness::Sleep::Queued(view::sleep_status(&sleep))))
}

fn check_waking(sleep: &Sleep) -> Result<()> {
    let name = &sleep.name;
    match &sleep.setback {
        _ if !matches!(sleep.phase, SleepPhase::Asleep | SleepPhase::Refused) => Ok(()),
        Some(cause) => bail!("{name} could not wake: {cause}"),
        None => bail!("{name} has fallen asleep meanwhile: see \"orchctl why {name}\""),
    }
}

fn has_woken(sleep: &Sleep) -> Result<bool> {
    check_waking(sleep)?;
    let Some(service) = sleep.unready.first() else {
        return Ok(sleep.phase != SleepPhase::Queued);
    };
    let unready = || format!("service {service} is not ready");
    ensure!(
        sleep.phase != SleepPhase::Awake,
        "{} is awake, but {}: see \"orchctl why {service}\"",
        sleep.name,
        sleep.setback.clone().unwrap_or_else(unready)
    );
    Ok(false)
}

fn has_stopped(sleep: &Sleep) -> Result<bool> {
    match (sleep.phase, &sleep.setback) {
        (SleepPhase::Closing, _) => Ok(false),
        (SleepPhase::Asleep | SleepPhase::Refused, _) => Ok(sleep.tasks == 0),
        (SleepPhase::Awake, Some(cause)) => bail!("{} stays awake: {cause}", sleep.name),
        (SleepPhase::Awake | SleepPhase::Queued | SleepPhase::Waking, _) => {
            bail!("a client or a deployment has woken {} again", sleep.name)
        }
    }
}

/// The leader ends each phase in time, so this needs no timeout.
async fn follow(
    client: &Client,
    name: &str,
    is_done: impl Fn(&Sleep) -> Result<bool>,
) -> Result<()> {
    while let Some(sleep) = find(client, "name", name).await? {
        if is_done(&sleep)? {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
    bail!("{name} was removed meanwhile, or no longer has the label {AFTER}")
}

/// Returns when the stack's tasks have exited.
pub async fn fall_asleep(client: &Client, name: &str, is_forced: bool) -> Result<()> {
    let path = format!("/stacks/{}/sleep", segment(name));
    let mut call = client.post_orch(&path);
    if is_forced {
        call = call.query("force", "true");
    }
    call.done().await?;
    follow(client, name, has_stopped).await
}

async fn wake_until(
    client: &Client,
    name: &str,
    is_done: impl Fn(&Sleep) -> Result<bool>,
) -> Result<()> {
    let path = format!("/stacks/{}/wake", segment(name));
    client.post_orch(&path).done().await?;
    follow(client, name, is_done).await
}

/// Returns when the stack's services are ready.
pub async fn wake(client: &Client, name: &str) -> Result<()> {
    wake_until(client, name, has_woken).await
}

/// Whether a service has no tasks until a client connects.
pub async fn is_asleep(client: &Client, service: &str) -> bool {
    let group = find(client, "service", service).await.ok().flatten();
    group.is_some_and(|sleep| {
        sleep.phase.is_stopped() && sleep.services.iter().any(|name| name == service)
    })
}

/// If `SERVICE[.SLOT]` is asleep, wakes its stack and waits for that service.
pub async fn wake_for(client: &Client, task: &str) -> Result<()> {
    let service = task.split('.').next().unwrap_or(task).to_owned();
    let is_needed = |sleep: &Sleep| {
        sleep.services.contains(&service)
            && (sleep.phase.is_stopped() || sleep.phase == SleepPhase::Closing)
    };
    // Workers do not know, and the caller's next request reports other errors.
    let group = find(client, "service", &service).await.ok().flatten();
    let Some(Sleep { name, .. }) = group.filter(is_needed) else {
        return Ok(());
    };
    output::diagnostic(&format!("Waking {name}"));
    let is_ready = |sleep: &Sleep| {
        let mut own = sleep.clone();
        own.unready.retain(|name| *name == service);
        has_woken(&own)
    };
    wake_until(client, &name, is_ready).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_end_with_the_outcome_or_the_setback() {
        use SleepPhase::{Asleep, Awake, Closing, Queued, Refused, Waking};
        let shown = |outcome: Result<bool>| {
            outcome.map_or_else(|error| error.to_string(), |is_done| is_done.to_string())
        };
        for (phase, is_busy, setback, woken, stopped) in [
            (Awake, false, Some("in use"), "true", "in use"),
            (Awake, true, None, "web is not ready", "woken"),
            (Closing, false, None, "true", "false"),
            (Asleep, true, None, "fallen asleep", "false"),
            (Asleep, false, Some("memory"), "memory", "true"),
            (Refused, false, Some("memory"), "memory", "true"),
            (Queued, false, Some("memory"), "false", "woken"),
            (Waking, true, None, "false", "woken"),
            (Waking, false, None, "true", "woken"),
        ] {
            let sleep = Sleep {
                phase,
                setback: setback.map(str::to_owned),
                unready: Vec::from_iter(is_busy.then(|| "web".to_owned())),
                tasks: is_busy.into(),
                ..Sleep::default()
            };
            assert!(shown(has_woken(&sleep)).contains(woken), "{sleep:?}");
            assert!(shown(has_stopped(&sleep)).contains(stopped), "{sleep:?}");
        }
    }
}
