//! What commands say and do where a cluster cannot be like a bind mount or a single engine.

use anyhow::{Result, ensure};
use orch_lab::lab::Options;
use orch_lab::story::stage::contains;

use super::{USE_COMPOSE_5, compare, compare_after, project};
use crate::support::harness::in_lab;

#[test]
fn run_leaves_new_files_in_its_directory_as_under_docker_compose() -> Result<()> {
    compare(&["backups"])
}

#[test]
fn variables_and_reverts_behave_as_under_docker_compose() -> Result<()> {
    compare(&["variables", "reverts"])
}

#[test]
fn installation_and_upgrade_scripts_behave_as_under_docker_compose() -> Result<()> {
    compare(&["install", "upgrade"])
}

#[test]
fn installation_and_upgrade_scripts_behave_as_under_docker_compose_5() -> Result<()> {
    compare_after(USE_COMPOSE_5, &["install", "upgrade"])
}

#[test]
fn edits_arrive_beside_writes_and_every_command_names_what_does_not() -> Result<()> {
    const LINE: &str = "x-orch: {data: [./config/app.conf]}";
    const READ: &str = "orchctl compose exec -T app grep -r . /config /static";
    in_lab(Options::swarm(2), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "edits")?;
        let typed =
            |script: &str| stage.typed(host, &project, &format!("exec </dev/null; {script}"));
        stage.orchctl(host, "node update --availability pause n1")?;
        typed("mkdir config static; echo old | tee config/app.conf static/key >static/page")?;
        typed("orchctl compose up -d --wait")?;
        let unedited = typed("orchctl compose exec -T app true; orchctl compose start")?;
        ensure!(!unedited.contains("Warning"), "{unedited}");

        typed("echo new | tee config/app.conf >static/page")?;
        for command in ["start", "scale app=1", "exec -T app true", "kill -s CONT"] {
            let said = typed(&format!("orchctl compose {command}"))?;
            contains(
                &said,
                &["./config/app.conf are not", "./static/page are not"],
            )?;
        }
        // Another checkout lacks one of the files.
        let other = "mkdir -p ci/edits; cp -r config static *.yml ci/edits; cd ci/edits";
        let said = typed(&format!(
            "{other}; rm static/key; orchctl compose up -d; {READ}"
        ))?;
        contains(
            &said,
            &["app.conf:new", "log:started", "page:new", "key:old"],
        )?;

        typed("orchctl compose exec -T app sh -c 'echo task >/config/app.conf'")?;
        typed("echo newer >config/app.conf")?;
        for command in ["--dry-run up", "up -d", "restart", "run --rm app true"] {
            contains(&typed(&format!("! orchctl compose {command}"))?, &[LINE])?;
        }
        contains(&typed(READ)?, &[LINE, "app.conf:task"])?;
        for (line, content) in [
            (LINE, "app.conf:task"),
            ("x-orch: {files: [./config]}", "app.conf:newer"),
        ] {
            let settled = typed(&format!(
                "sed -i /^x-orch/d *.yml; echo '{line}' >>docker-compose.yml
                orchctl compose restart; {READ}"
            ))?;
            ensure!(
                settled.contains(content) && !settled.contains("x-orch"),
                "{settled}"
            );
        }
        Ok(())
    })
}

#[test]
fn old_tasks_keep_their_files_in_a_directory_that_they_share_with_new_ones() -> Result<()> {
    in_lab(Options::swarm(3), |stage| {
        let host = stage.host(1)?;
        // Two nodes hold each archive, and the tasks must be able to run on the third.
        for node in ["n1", "n2"] {
            stage.orchctl(host, &format!("node update --availability pause {node}"))?;
        }
        let project = project(host, "edits")?;
        let script = r#"exec </dev/null
            export COMPOSE_FILE=docker-compose.yml:worker.yml
            inside() { orchctl compose exec -T "$@" 2>/dev/null; }
            show() {
                echo "$1: $(inside app cat /config/a/b /config/c | xargs)," \
                    "$(inside worker cat /work/a/b /work/c | xargs), $(inside worker cat /part/b)."
            }
            names() { echo "$1: $(inside app ls /config/a | xargs)."; }
            await_names() { until names "$1" | grep -F ": $2."; do sleep 0.2; done; }
            mkdir -p config/a static; echo 1 | tee config/a/b config/a/old config/c >static/page
            orchctl compose up -d
            mv config/a/old config/a/new
            orchctl compose run --rm -T test ls /work/a/new /work/a/old
            await_names "after run" "b old"
            echo 2 >config/a/b; orchctl compose up -d app; show second; names mixed
            inside worker sh -c 'echo lost >/work/a/b' || echo "a pin is read-only"
            inside worker sh -c 'echo shared >/work/upload'; inside app cat /config/upload
            echo 3 | tee config/a/b >config/c; orchctl compose restart app; show third
            orchctl compose rollback; show undone
            orchctl compose rollback 1; show back; names back
            inside worker sh -c ': >>/work/c' && echo "no pin is left"
            orchctl compose up -d; show all; names all"#;
        let said = stage.typed(host, &project, script)?;
        let versions = [
            "second: 2 1, 1 1, 1.",
            "third: 3 3, 1 1, 1.",
            "undone: 2 1, 1 1, 1.",
        ];
        contains(&said, &versions)?;
        contains(&said, &["back: 1 1, 1 1, 1.", "all: 3 3, 3 3, 3."])?;
        contains(&said, &["mixed: b new.", "back: b old.", "all: b new."])?;
        contains(&said, &["is read-only", "shared", "no pin"])
    })
}

#[test]
fn old_tasks_keep_links_modes_and_directories_of_code_beside_another_version() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "edits")?;
        let script = r#"exec </dev/null
            export COMPOSE_FILE=docker-compose.yml:worker.yml
            inside() { orchctl compose exec -T "$1" sh -c "cd $2; $3" 2>/dev/null; }
            look='cat top link pkg/x lib/k* lib/gone/y; ls lib; test -x tool && echo runs'
            show() { echo "$1: $(inside $2 $3 "$look" | xargs)."; }
            mkdir -p config/a config/lib/gone config/lib/data static; cd config
            echo 1 | tee a/b top other tool lib/keep lib/gone/y lib/data/z >../static/page
            chmod +x tool; ln -s top link; cd ..
            orchctl compose up -d; show first worker /work
            cd config; rm -r top lib/gone; mkdir pkg; chmod -x tool; ln -sf other link
            echo 2 | tee other new pkg/x lib/keep >lib/known; cd ..
            job=$(orchctl compose run -d --no-deps test sh -c 'echo formatted >>/work/other
                until [ -e /work/end ]; do sleep 0.1; done')
            show "during run" worker /work
            inside worker /work 'echo upload >lib/data/photo; touch end'; docker wait $job
            until inside worker /work 'touch lib/probe && rm lib/probe'; do sleep 0.2; done
            show "after run" worker /work; inside worker /work 'cat other other.conflict-*' | xargs
            orchctl compose up -d app; show old worker /work; show new app /config
            inside app /config 'echo generated >top; cat top; rm top'
            orchctl compose stop worker; orchctl compose start worker
            echo "restarted beside: $(inside app /config 'cat new lib/known' | xargs)."
            rm config/lib/keep; orchctl compose up -d app; show older worker /work
            inside app /config 'cat lib/data/photo'
            orchctl compose up -d
            show last worker /work"#;
        let said = stage.typed(host, &project, script)?;
        for moment in ["first", "during run", "after run"] {
            contains(&said, &[&format!("{moment}: 1 1 1 1 data gone keep runs.")])?;
        }
        // The deployed version has dropped `top`, and must be able to use that name.
        for moment in ["old", "older"] {
            contains(&said, &[&format!("{moment}: 1 1 data gone keep runs.")])?;
        }
        contains(
            &said,
            &["new: 2 2 2 2 data keep known.", "last: 2 2 2 data known."],
        )?;
        contains(&said, &["1 2 formatted", "upload", "generated"])?;
        contains(&said, &["restarted beside: 2 2."])
    })
}

#[test]
fn run_before_the_first_up_prints_the_command_that_fetches_its_files() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "edits")?;
        let said = stage.typed(
            host,
            &project,
            "exec </dev/null
            orchctl compose run --rm app sh -c 'echo port=1 >/config/app.ini' 2>said
            cat said; grep '^  mkdir ' said >advice; sh -e advice; grep -r . config",
        )?;
        contains(&said, &["written to ./config/app.ini", "app.ini:port=1"])
    })
}

#[test]
fn run_names_what_it_does_not_copy_back_and_keeps_that() -> Result<()> {
    const RUN: &str = "orchctl compose run --rm -T";
    in_lab(Options::swarm(2), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "edits")?;
        let typed =
            |script: &str| stage.typed(host, &project, &format!("exec </dev/null; {script}"));
        // Runs the commands that the last one has printed.
        let fetch = "grep '^  orchctl ' said >advice; sh -e advice
            rm -rf fetched; mkdir fetched; tar -xf *.tar -C fetched; rm *.tar; grep -r . fetched";
        stage.orchctl(host, "node update --availability pause n1")?;
        typed("mkdir config static out small; echo local >out/kept; ln -s ../static out/link")?;

        let script = "echo changed >kept; echo new >new; rm link; mkdir link; echo x >link/escaped";
        let said = typed(&format!(
            "if {RUN} -v ./out:/out -w /out app sh -c '{script}' 2>said; then exit 1; fi
            cat said; grep -r . out; test ! -e static/escaped"
        ))?;
        contains(
            &said,
            &[
                "  ./out/kept",
                "  ./out/link",
                "out/kept:local",
                "out/new:new",
            ],
        )?;
        contains(
            &typed(fetch)?,
            &["fetched/kept:changed", "fetched/link/escaped:x"],
        )?;

        let said = typed(&format!(
            "mount -t tmpfs -o size=64k small small; trap 'umount small' EXIT
            if {RUN} -v ./small:/out app sh -c 'seq 50000 >/out/dump' 2>said; then exit 1; fi
            cat said; test -z \"$(ls -A small)\""
        ))?;
        contains(&said, &["cannot copy", "No space left"])?;
        contains(
            &typed(&format!("{fetch} | tail -n 1"))?,
            &["fetched/dump:50000"],
        )?;

        let said = typed(&format!(
            "{RUN} -v ./config:/out app sh -c 'echo row >/out/table'; test ! -e config/table
            {RUN} app grep -H . /config/table"
        ))?;
        contains(&said, &["are not copied back", "/config/table:row"])?;
        let volumes = typed("orchctl volume ls -q")?;
        ensure!(!volumes.contains("-run-"), "{volumes}");
        Ok(())
    })
}

#[test]
fn run_with_a_path_of_this_machine_neither_moves_the_data_nor_loses_its_files() -> Result<()> {
    const RUN: &str = "orchctl compose run --rm -T";
    in_lab(Options::swarm(2), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "backups")?;
        let typed =
            |script: &str| stage.typed(host, &project, &format!("exec </dev/null; {script}"));
        let task = typed(
            "orchctl node update --availability pause n1 >/dev/null
            orchctl compose up -d --wait >/dev/null 2>&1
            orchctl node update --availability active n1 >/dev/null; orchctl compose ps -q",
        )?;
        let saved = typed(&format!(
            "{RUN} -v $PWD/saved:/saved db cp /data/table /saved; grep -H . saved/table"
        ))?;
        contains(&saved, &["saved/table:row"])?;
        let refused = typed(&format!("! {RUN} -v /srv/elsewhere:/saved db true"))?;
        contains(&refused, &["orchctl volume move backups_store --to n1"])?;

        let unmounted = typed(&format!(
            "mkdir -p /run/only-here
            placement='placement: {{constraints: [node.hostname==n2]}}'
            echo \"services: {{db: {{deploy: {{$placement}}}}}}\" >n2.yaml
            export COMPOSE_FILE=$(ls *compose.y*ml):n2.yaml
            ! {RUN} -v /run/only-here:/saved db rm /data/table"
        ))?;
        contains(&unmounted, &["is a path of the node", "does not exist"])?;

        // The next attached command brings what a detached one has left.
        let both = typed(&format!(
            "job=$(orchctl compose run -d -v ./late:/late db cp /data/table /late/first)
            docker wait $job
            {RUN} -v ./late:/late db cp /data/table /late/second; grep -r . late"
        ))?;
        contains(&both, &["late/first:row", "late/second:row"])?;
        contains(&typed("orchctl compose ps -q db")?, &[task.trim()])
    })
}

#[test]
fn revert_counts_only_until_it_is_deployed() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let host = stage.host(1)?;
        let project = project(host, "reverts")?;
        let said = stage.typed(
            host,
            &project,
            "deploy() { echo $1 >version; orchctl compose build; orchctl compose up -d; }
            tag() { docker -H $ENGINE_HOST tag $1 $2; }
            deploy 1; tag 127.0.0.1:5999/app first; deploy 2; deploy 1
            echo 2 >version; orchctl compose up -d --build
            tag first 127.0.0.1:5999/app; ! orchctl compose up -d",
        )?;
        contains(&said, &["is older than", "orchctl compose build app"])
    })
}
