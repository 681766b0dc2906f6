//! `compose backup`, and what a restore then chooses.

use orch_project::labels::NO_BACKUP;

use super::data_world::{Shop, TO};
use super::*;
use crate::base::ids::CopyId;
use crate::control::VolumeCommand;
use crate::control::stack::data::{Moment, check_removal, checkpoints};
use crate::objects::mount::MountSource;
use crate::objects::operation::Work;
use crate::objects::options::volumes::Consistency;
use crate::testing::fixture::faults::with_mount;
use crate::volumes::snapshots::{Retention, Rules};

fn named(name: &str) -> Moment {
    Moment::Named(name.to_owned())
}

/// The times of the chosen snapshots, and the notices.
fn chosen(shop: &Shop, moment: &Moment) -> Result<(Vec<u64>, String), String> {
    shop.with_choice(moment, false, |choice| {
        let times = choice
            .snapshots
            .values()
            .map(|(_, own)| own.time.as_nanos());
        (times.collect(), choice.notices.join("\n"))
    })
}

#[test]
fn backup_saves_each_group_at_once_and_outlasts_an_election() {
    let mut shop = Shop::new();
    let id = shop.begin_backup("first").unwrap();
    shop.work(&[0]);
    shop.world.elect();
    shop.finish(&id);
    let contents = shop.contents();
    let found = checkpoints(&shop.world.bench.state, SHOP, &contents);
    assert!(found.len() == 1 && found[0].is_complete());
    assert_eq!(found[0].deployment().unwrap().number, 1);
    let companions = found[0].snapshots.iter().map(|own| own.companions.len());
    assert_eq!(Vec::from_iter(companions), [1; 4]);
}

#[test]
fn volume_without_a_repository_makes_the_backup_incomplete_unless_its_service_opts_out() {
    let mut shop = Shop::new();
    let mut cache = with_mount(
        shop.service("cache", 0),
        MountSource::bind("/srv".to_owned()),
    );
    cache.labels.remove(TO.0);
    shop.deploy(vec![cache.clone()]);
    let id = shop.begin_backup("").unwrap();
    shop.work(&[0, 1]);
    let plan = format!("{:?}", shop.world.plan(&id));
    assert!(
        shop.world.plan(&id).has_failed() && plan.contains("no repository is set"),
        "{plan}"
    );
    let contents = shop.contents();
    let saved = &checkpoints(&shop.world.bench.state, SHOP, &contents)[0];
    assert_eq!((saved.is_complete(), saved.volumes().len()), (false, 4));
    shop.deploy(vec![with_labels(cache, &[(NO_BACKUP, "true")])]);
    shop.back_up("");
    let notices = shop.backup("").notices(&shop.world.bench.state).join("\n");
    assert!(notices.contains("/srv: shop_cache opts out"), "{notices}");
    assert!(
        notices.contains("shop_cache.a: shop_cache opts out"),
        "{notices}"
    );
}

#[test]
fn stopped_service_is_saved_without_its_hook() {
    let mut shop = Shop::new();
    // Otherwise it would wait for the backup that creates the repository.
    shop.back_up("");
    let hook = [
        ("orch.volumes.consistency", "hook"),
        ("orch.volumes.backup.hook", "dump"),
    ];
    shop.deploy(vec![with_labels(shop.service("db", 0), &hook)]);
    finish(&mut shop.world, |world| {
        world.request(Operation::Stop(names(&["db"])), Graph::default())
    });
    let id = shop.begin_backup("").unwrap();
    let mut operations = shop.world.bench.state.operations();
    assert!(operations.any(|operation| {
        operation.volumes.contains("shop_db.a")
            && matches!(&operation.work, Work::Backup(of)
                if of.method.consistency == Consistency::Pause)
    }));
    drop(operations);
    shop.finish(&id);
}

#[test]
fn name_means_its_newest_complete_backup_and_earlier_ones_stay() {
    let mut shop = Shop::new();
    let first = shop.back_up("safe");
    let early = shop.world.bench.now.as_nanos();
    shop.back_up("safe");
    let late = shop.world.bench.now.as_nanos();
    for name in ["safe", "half"] {
        let id = shop.begin_backup(name).unwrap();
        shop.work(&[0]);
        let cancel = VolumeCommand::Cancel("shop_web.a".to_owned());
        shop.world.run(Command::Volume(cancel)).unwrap();
        shop.world.settle();
        assert!(shop.world.plan(&id).has_failed());
    }
    let (times, notices) = chosen(&shop, &named("safe")).unwrap();
    assert_eq!(times, [late; 4]);
    assert!(notices.contains("several backups"), "{notices}");
    assert_eq!(
        chosen(&shop, &named(&first.as_str()[..12])).unwrap().0,
        [early; 4]
    );
    assert!(
        chosen(&shop, &named("half"))
            .unwrap_err()
            .contains("no complete backup")
    );
    assert!(
        shop.begin_backup("a,b")
            .unwrap_err()
            .contains("invalid backup name")
    );
}

#[test]
fn retention_spares_a_named_backup_and_its_removal_spares_the_last_one() {
    let mut shop = Shop::new();
    shop.back_up("safe");
    let may_remove = |shop: &Shop| {
        let (contents, state) = (shop.contents(), &shop.world.bench.state);
        check_removal(state, SHOP, &checkpoints(state, SHOP, &contents)[0]).is_ok()
    };
    assert!(!may_remove(&shop));
    shop.back_up("");
    shop.world.wait(30 * 24 * 3600);
    shop.back_up("");
    assert!(may_remove(&shop));
    let ([contents], state) = (shop.contents(), &shop.world.bench.state);
    let all = contents.catalog.of("shop_db.a");
    let retention = Retention {
        checkpoint_rules: None,
        operation: CopyId::LOWEST,
        rules: Rules::from([("last".to_owned(), 1)]),
        latest: all[2].id.clone(),
        now: all[2].time,
    };
    let record = state.volume_by_name("shop_db.a").unwrap();
    let expired = retention.expired(&contents.catalog, all[0].writer().unwrap(), record);
    assert_eq!(expired, [&all[1]]);
    let timeline = |index: usize| &all[index].timeline.as_ref().unwrap().id;
    assert_eq!(timeline(0), timeline(1));
}

#[test]
fn time_takes_each_last_backup_and_names_a_newer_volume_and_deployment() {
    let mut shop = Shop::new();
    let before = shop.world.bench.now;
    shop.back_up("");
    let then = shop.world.bench.now;
    shop.world.wait(60);
    let mut specs = shop.version("v2");
    specs.push(shop.service("search", 0));
    shop.deploy(specs);
    shop.back_up("");
    let (times, notices) = chosen(&shop, &Moment::At(then)).unwrap();
    assert_eq!(times, [then.as_nanos(); 4]);
    for notice in [
        "shop_search.a keeps its present data",
        "from deployment 1, but",
    ] {
        assert!(notices.contains(notice), "{notices}");
    }
    let (times, notices) = chosen(&shop, &Moment::Last).unwrap();
    assert_eq!((times.len(), notices.as_str()), (6, ""));
    let refusal = chosen(&shop, &Moment::At(before)).unwrap_err();
    assert!(refusal.contains("no backup from that time"), "{refusal}");
}

#[test]
fn time_takes_all_of_a_slow_backup_or_nothing_of_it() {
    let mut shop = Shop::new();
    shop.back_up("");
    let first = shop.world.bench.now;
    shop.world.wait(60);
    let id = shop.begin_backup("slow").unwrap();
    shop.work(&[0]);
    let during = shop.world.bench.now;
    shop.world.wait(5);
    shop.finish(&id);
    let (times, _) = chosen(&shop, &Moment::At(during)).unwrap();
    assert_eq!(times, [first.as_nanos(); 4]);
    let listed = checkpoints(&shop.world.bench.state, SHOP, &shop.contents())[1].time();
    let (times, _) = chosen(&shop, &Moment::At(listed)).unwrap();
    assert!(times.iter().all(|time| *time > first.as_nanos()));
}

#[test]
fn deployer_backs_up_without_a_grant_but_neither_restores_nor_cancels_a_restore() {
    let mut shop = Shop::new();
    let mut specs = shop.version("v1");
    specs
        .iter_mut()
        .for_each(|spec| spec.task.placement.constraints.clear());
    shop.deploy(specs);
    let operator = shop.world.actor.clone();
    shop.world.actor.rights = Rights {
        stacks: [SHOP.to_owned()].into(),
        ..Rights::of(Role::Deployer)
    };
    shop.back_up("ci");
    assert!(
        shop.begin_restore("ci", false)
            .unwrap_err()
            .contains("role operator")
    );
    let deployer = std::mem::replace(&mut shop.world.actor, operator);
    let id = shop.begin_restore("ci", false).unwrap();
    shop.world.actor = deployer;
    let stack = SHOP.to_owned();
    let refusal = shop.begin(control::stack::StackCommand::Cancel { stack, id });
    assert!(refusal.unwrap_err().contains("canceling a restore"));
}

#[test]
fn deployer_cannot_shorten_the_retention_of_existing_backups_even_with_a_new_service() {
    let mut shop = Shop::new();
    let keeping = |shop: &Shop, rules: &str| {
        let db = shop.service("db", 0);
        with_labels(db, &[("orch.volumes.backup.keep", rules)])
    };
    shop.deploy(vec![keeping(&shop, "daily=7")]);
    shop.back_up("");
    let mut deployer = shop.world.actor.clone();
    deployer.rights = Rights {
        stacks: [SHOP.to_owned()].into(),
        ..Rights::of(Role::Deployer)
    };
    let check = |shop: &Shop| {
        for (rules, is_refused) in [
            ("daily=7", false),
            ("daily=8,last=1", false),
            ("daily=6", true),
            ("last=100", true),
        ] {
            let verdict = deployer.authorize_draft(&shop.world.bench.state, &keeping(shop, rules));
            let refusal = verdict.err().map(|error| error.to_string());
            let refusal = refusal.unwrap_or_default();
            assert_eq!(refusal.contains("fewer backups"), is_refused, "{rules}");
        }
    };
    check(&shop);
    let name = keeping(&shop, "daily=7").name;
    let bench = &mut shop.world.bench;
    let id = bench.state.service_by_name(&name).unwrap().id.clone();
    bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    check(&shop);
}

#[test]
fn anonymous_volume_gets_the_data_of_its_earlier_generation_until_it_has_a_backup() {
    const OLD: &str = "shop_cache_d-4823e769_1";
    const NEW: &str = "shop_cache_d-4823e769_1a2de983aee_1";
    let deploy = |shop: &mut Shop, volume: &str| {
        let mut cache = shop.service("cache", 0);
        if let MountSource::Volume { name, .. } = &mut cache.task.container.mounts[1].source {
            *name = (volume.strip_suffix('1')).map(|prefix| format!("{prefix}{{{{.Task.Slot}}}}"));
        }
        shop.deploy(vec![cache]);
    };
    let source = |shop: &Shop, moment| {
        let saved_volume = shop.with_choice(&moment, false, |choice| {
            let (_, snapshot) = choice.snapshots[NEW];
            snapshot.volume.clone()
        });
        saved_volume.unwrap()
    };
    let mut shop = Shop::new();
    deploy(&mut shop, OLD);
    shop.back_up("");
    let before = shop.world.bench.now;
    shop.world.wait(1);
    deploy(&mut shop, NEW);
    assert_eq!(source(&shop, Moment::Last), OLD);
    shop.back_up("");
    assert_eq!(source(&shop, Moment::Last), NEW);
    assert_eq!(source(&shop, Moment::At(before)), OLD);
}
