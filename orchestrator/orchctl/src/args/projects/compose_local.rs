//! The verbs of `compose` that change no service: `pull`, `config`, `build` and `push`.

use clap::Args;

/// `compose pull`
#[derive(Debug, Args)]
pub struct ComposePull {
    /// Pull what can be pulled, and succeed
    #[arg(long)]
    pub ignore_pull_failures: bool,
    /// Also pull the images of the services that the named ones depend on
    #[arg(long)]
    pub include_deps: bool,
    /// Skip the images that can be built
    #[arg(long)]
    pub ignore_buildable: bool,
    /// Accepted for compatibility: a pull prints few lines
    #[arg(short, long, hide = true)]
    pub quiet: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `compose config`
#[derive(Debug, Args)]
pub struct ComposeConfig {
    /// Only validate the project
    #[arg(short, long)]
    pub quiet: bool,
    /// Only print the names of services
    #[arg(long = "services")]
    pub only_services: bool,
    /// Only print the names of volumes
    #[arg(long = "volumes", conflicts_with = "only_services")]
    pub only_volumes: bool,
    /// Format of the output
    #[arg(long, value_parser = ["yaml", "json"], default_value = "yaml")]
    pub format: String,
    /// Leave variables as they are written, and do not check the project for a cluster
    #[arg(long)]
    pub no_interpolate: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `compose build`
#[derive(Debug, Args)]
pub struct ComposeBuild {
    /// Set build-time variables
    #[arg(long, value_name = "KEY=VALUE")]
    pub build_arg: Vec<String>,
    /// Accepted for compatibility: Docker Compose ignores it too
    #[arg(long, hide = true)]
    pub force_rm: bool,
    /// Accepted for compatibility: images are always built in parallel
    #[arg(long, hide = true)]
    pub parallel: bool,
    /// Also push the images to their registries
    #[arg(long)]
    pub push: bool,
    /// Do not use the build cache
    #[arg(long)]
    pub no_cache: bool,
    /// Do not print the output of the build
    #[arg(short, long)]
    pub quiet: bool,
    /// Always attempt to pull newer base images
    #[arg(long)]
    pub pull: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `compose push`
#[derive(Debug, Args)]
pub struct ComposePush {
    /// Push what can be pushed, and succeed
    #[arg(long)]
    pub ignore_push_failures: bool,
    /// Also push the images of the services that the named ones depend on
    #[arg(long)]
    pub include_deps: bool,
    /// Do not print the progress
    #[arg(short, long)]
    pub quiet: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}
