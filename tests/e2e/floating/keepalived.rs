//! An address that the real keepalived moves.

use anyhow::Result;
use orch_lab::floating::{Clients, Habit, await_address, start_keepalived, stop_keepalived};
use orch_lab::lab::{self, Options};

use super::all_survive;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

#[test]
fn connections_move_with_keepalived_while_a_task_restarts_on_the_new_holder() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::MovedFloatingIp], |stage| {
        let [manager, n2, n3] = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let (operator, address) = (&Operator { stage, manager }, &lab::address(50));
        start_keepalived(n2, address, 200)?;
        operator.run(&format!(
            "orchctl service create -q --name db --mode global -p {address}:6379:6379 redis:7
             orchctl service create -d --name crash --constraint node.hostname==n3 \
                 --restart-delay 100ms busybox:1.35 true"
        ))?;
        await_address(n2, address)?;
        start_keepalived(n3, address, 100)?;
        // By then, n3 waits seconds between two looks at its devices.
        operator.will_say("orchctl service ps -q crash | wc -l", &["5"])?;

        let clients = Clients::connect(address, 270, &Habit::ALL)?;
        clients.during(|| stop_keepalived(n2).and_then(|()| await_address(n3, address)))?;
        all_survive(operator, clients, None)?;
        let pong = stage
            .on("n3", &format!("redis-cli -h {address} ping"))?
            .shown();
        stage.says("the holder reaches the service too", &pong, &["PONG"])?;

        let clients = Clients::connect(address, 270, &Habit::ALL)?;
        start_keepalived(n2, address, 200)?;
        clients.during(|| await_address(n2, address))?;
        all_survive(operator, clients, None)
    })
}
