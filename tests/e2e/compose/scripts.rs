//! What installation scripts and CI jobs read from Compose is the same under orchd.

use anyhow::Result;

use super::compare;

#[test]
fn attached_and_followed_output_is_complete_as_under_docker_compose() -> Result<()> {
    compare(&["output"])
}

#[test]
fn running_and_stopped_tasks_are_inspected_as_under_docker_compose() -> Result<()> {
    compare(&["inspection"])
}

#[test]
fn create_wait_images_and_named_runs_behave_as_under_docker_compose() -> Result<()> {
    compare(&["installer"])
}

#[test]
fn links_and_modes_of_files_behave_as_under_docker_compose() -> Result<()> {
    compare(&["links"])
}

#[test]
fn flags_of_scripts_behave_as_under_docker_compose_5() -> Result<()> {
    compare(&["flags"])
}
