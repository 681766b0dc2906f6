//! `LogDriver`, of services and of a cluster's `TaskDefaults`.

use orch_api_types::LogDriver;
use orch_core::objects::task as model;

pub fn decode(wire: LogDriver) -> model::LogDriver {
    model::LogDriver {
        name: wire.name,
        options: wire.options,
    }
}

pub fn encode(driver: &model::LogDriver) -> LogDriver {
    LogDriver {
        name: driver.name.clone(),
        options: driver.options.clone(),
    }
}
