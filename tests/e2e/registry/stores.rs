//! What containerd's image store means by an image's ID, its digests and its export.

use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Daemon, Host, Options};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::engines::Engine;

use super::{ADDRESS, log_in, start};
use crate::support::harness::in_lab;

/// `build NAME TEXT` makes an image with that text in `/www/build`. `layer NAME` makes one of a
/// single layer that no other image has.
const PRELUDE: &str = r#"
engine() { docker -H $ENGINE_HOST "$@"; }
build() { echo $2 >web/build; engine build -q -t $1 web; }
layer() {
    mkdir -p tree/bin; cp $BUSYBOX tree/bin/sleep; echo $1 >tree/name
    tar -cf layer.tar -C tree .
    engine import -c 'CMD ["/bin/sleep", "1d"]' -c 'VOLUME /kept' layer.tar $1
}
saved() { engine save $1 | wc -c; }
create() {
    timeout 120 docker service create -q --no-resolve-image --with-registry-auth \
        --stop-signal KILL --update-monitor 1ms "$@"
}"#;

/// Loads `layer.tar` uncompressed, as orchd 0.5.0 did.
const LOAD_PLAIN: &str = r#"
mkdir -p oci/blobs/sha256; cd oci
blob() {
    sum=$(sha256sum <$2 | cut -c-64); cp $2 blobs/sha256/$sum
    printf '{"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%s", "size": %s}' \
        $1 $sum $(wc -c <$2)
}
printf '{"os": "linux", "architecture": "%s",
    "rootfs": {"type": "layers", "diff_ids": ["sha256:%.64s"]}}' \
    $(engine version -f '{{.Server.Arch}}') "$(sha256sum ../layer.tar)" >config
printf '{"schemaVersion": 2, "config": %s, "layers": [%s]}' \
    "$(blob config.v1+json config)" "$(blob layer.v1.tar ../layer.tar)" >manifest
printf '{"schemaVersion": 2, "manifests": [%s]}' "$(blob manifest.v1+json manifest)" >index.json
echo '{"imageLayoutVersion": "1.0.0"}' >oci-layout
tar -c blobs index.json oci-layout | engine load"#;

struct Scene<'a> {
    stage: &'a Stage,
    n1: Host,
    project: Project,
}

/// Only n1 ever reaches the registry.
#[test]
fn containerd_store_keeps_built_pulled_and_pushed_images_apart() -> Result<()> {
    let options = Options {
        engines: &Engine::all()[..1],
        ..Options::swarm(2)
    };
    in_lab(options, |stage| {
        let n1 = stage.host(1)?;
        let project = Project::copy(n1, "tests/e2e/compose/projects/site")?;
        fs::write(
            n1.path("/run/prelude.sh")?,
            format!(
                "REG={ADDRESS} BUSYBOX={}{PRELUDE}",
                xtask_base::busybox::program().display()
            ),
        )?;
        let scene = Scene { stage, n1, project };
        scene.says("engine info", &["io.containerd.snapshotter"])?;
        let registry = start(n1, n1)?;
        log_in(n1)?;
        scene.run("engine login -u pull -p letmein $REG")?;
        scene.pushed_image_spoils_no_pull()?;
        scene.pull_incomplete_image()?;
        scene.update_falls_back_to_a_local_build()?;
        drop(registry);
        scene.incomplete_image_is_exported()?;
        scene.local_build_is_not_pulled()?;
        scene.cached_build_is_the_same_version()
    })
}

impl Scene<'_> {
    fn says(&self, script: &str, wanted: &[&str]) -> Result<()> {
        contains(&self.run(script)?, wanted)
    }

    fn run(&self, script: &str) -> Result<String> {
        let script = format!(". /run/prelude.sh; {script}");
        self.stage.typed(self.n1, &self.project, &script)
    }

    fn pushed_image_spoils_no_pull(&self) -> Result<()> {
        self.run(
            "layer $REG/base:1; engine push -q $REG/base:1; engine tag $REG/base:1 own:1
             orchctl image push own:1
             create --name own --constraint node.hostname==n1 own:1
             engine rmi own:1 $REG/base:1; engine pull -q $REG/base:1
             test $(saved $REG/base:1) -gt 500000",
        )?;
        // The loaded image is still the one that was pushed.
        self.says(
            "engine tag $(engine images -q orchd.internal/own) again:1; orchctl image push again:1
             echo \"[$(orchctl image ls --format '{{.ID}}' | sort -u | wc -l)]\"",
            &["[1]"],
        )
    }

    fn pull_incomplete_image(&self) -> Result<()> {
        self.run("layer $REG/old:1; engine push -q $REG/old:1; engine rmi $REG/old:1")?;
        self.run(LOAD_PLAIN)?;
        self.says(
            "engine pull -q $REG/old:1; test $(saved $REG/old:1) -lt 50000",
            &[],
        )
    }

    fn incomplete_image_is_exported(&self) -> Result<()> {
        self.run("create --name old --constraint node.hostname==n2 $REG/old:1")?;
        self.says(
            "echo \"services: {db: {image: '$REG/old:1', stop_signal: SIGKILL}}\" >old.yaml
             orchctl compose -p old -f old.yaml up -d; orchctl service inspect old_db",
            &["/kept"],
        )?;
        self.says(
            "printf 'FROM %s\\nENV A=b\\n' $REG/old:1 | DOCKER_BUILDKIT=0 engine build -t child:1 -
             orchctl image push child:1",
            &["Pushed child:1"],
        )
    }

    /// The manager resolves the tag, but no node can supply that digest to n2.
    fn update_falls_back_to_a_local_build(&self) -> Result<()> {
        let tag = ["tag", "busybox:1.35", &format!("{ADDRESS}/app:1")];
        ensure!(self.stage.engine(self.stage.host(2)?, &tag)?.success());
        self.run(
            "build $REG/app:1 published; engine push -q $REG/app:1; engine rmi $REG/app:1
             create --name edge --constraint node.hostname==n2 busybox:1.35 sleep 1d
             docker service update -q --no-resolve-image --with-registry-auth \
                 --image $REG/app:1 edge",
        )?;
        let service = self.stage.cluster.service("edge")?;
        ensure!(service["ImageDigest"].is_string(), "{service}");
        Ok(())
    }

    fn local_build_is_not_pulled(&self) -> Result<()> {
        self.run(
            "build $REG/app:1 local; create --name app --constraint node.hostname==n1 $REG/app:1",
        )?;
        let _registry = start(self.n1, self.n1)?;
        log_in(self.n1)?;
        self.run("orchctl service scale app=2")?;
        for task in self.stage.running("app", 2)? {
            contains(
                &self.stage.inside(&task, "cat /www/build")?.stdout,
                &["local"],
            )?;
        }
        let log = fs::read_to_string(self.n1.log(Daemon::Orchd))?;
        let is_pull = |line: &str| line.contains("pulling") && line.contains("/app:1");
        ensure!(!log.lines().any(is_pull), "{log}");
        Ok(())
    }

    /// Each build has a new attestation, and with it a new ID.
    fn cached_build_is_the_same_version(&self) -> Result<()> {
        self.run(
            "first=$(build site-web cached); orchctl compose up -d web
             test $first != $(build site-web cached); engine tag site-web keep",
        )?;
        let output = self.run("orchctl compose up -d --dry-run web; orchctl compose up -d web")?;
        ensure!(!output.to_lowercase().contains("push"), "{output}");
        self.says(
            "echo 'ENV A=b' >>web/Dockerfile; build site-web cached; orchctl compose up -d web
             engine tag keep site-web; ! orchctl compose up -d web",
            &["is older than"],
        )
    }
}
