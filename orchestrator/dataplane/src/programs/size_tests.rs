//! The sizes that the compiled programs' maps get on different hosts.

use super::*;

const MB: u64 = 1_000_000;
const MIB: u64 = 1 << 20;

fn cpus(online: u32, possible: u32) -> Cpus {
    Cpus { possible, online }
}

fn for_memory(mebibytes: u64) -> TableSizes {
    TableSizes {
        memory: Some(mebibytes * MIB),
        ..TableSizes::default()
    }
}

fn entries(object: &Object) -> BTreeMap<String, u32> {
    let maps = object.maps.iter();
    BTreeMap::from_iter(maps.map(|(name, map)| (name.clone(), map.max_entries())))
}

fn allocated(sizes: TableSizes, cpus: Cpus) -> Allocation {
    Allocation::of(&sized(&sizes, cpus).unwrap(), cpus)
}

#[test]
fn tables_follow_the_memory_that_servers_report() {
    for (mebibytes, flows, most) in [
        (0, 32_768, 32),
        (960, 32_768, 32),
        (1024, 32_768, 32),
        (1950, 65_536, 46),
        (3900, 131_072, 78),
        (7700, 262_144, 141),
        (1 << 20, 262_144, 141),
    ] {
        let found = allocated(for_memory(mebibytes), cpus(2, 2));
        assert_eq!(found.flows, flows, "{mebibytes} MiB");
        assert!(found.bytes <= most * MB, "{mebibytes} MiB: {found:?}");
    }
}

#[test]
fn upgraded_nodes_and_large_ones_have_the_compiled_sizes() {
    let compiled = entries(&parse().unwrap());
    for sizes in [TableSizes::default(), for_memory(7700)] {
        assert_eq!(entries(&sized(&sizes, cpus(32, 32)).unwrap()), compiled);
    }
    let upgraded = entries(&sized(&TableSizes::default(), cpus(2, 128)).unwrap());
    assert_eq!(upgraded["SERVICES"], compiled["SERVICES"]);
    assert_eq!(upgraded["FRAGMENTS"], 128 * 256);
}

#[test]
fn small_node_keeps_the_clusters_limits() {
    let compiled = entries(&parse().unwrap());
    let small = entries(&sized(&for_memory(960), cpus(2, 2)).unwrap());
    for name in ["ENDPOINTS", "FRONTENDS", "NAMES", "PEERS", "RULES", "BANS"] {
        assert_eq!(small[name], compiled[name], "{name}");
    }
    assert!(small["BACKENDS"] >= small["ENDPOINTS"]);
}

#[test]
fn named_sizes_win_over_the_memory() {
    let sizes = TableSizes {
        flows: Some(1 << 20),
        opening: Some(2000),
        affinity: Some(3000),
        fragments: Some(4000),
        ..for_memory(960)
    };
    let found = allocated(sizes, cpus(2, 2));
    assert_eq!(
        [found.flows, found.opening, found.affinity, found.fragments],
        [1 << 20, 2000, 3000, 4000]
    );
}

#[test]
fn tables_stay_modest_and_usable_with_128_cpus() {
    let bytes = |mebibytes, cpus| allocated(for_memory(mebibytes), cpus).bytes;
    assert!(bytes(960, cpus(2, 128)) <= 37 * MB);
    assert!(bytes(960, cpus(128, 128)) <= 77 * MB);
    assert!(bytes(1 << 20, cpus(128, 128)) <= 173 * MB);
    let small = allocated(for_memory(960), cpus(128, 128));
    assert_eq!(small.fragments, 32_768);
    assert_eq!(cpus(128, 128).usable(small.opening), 16_384);
}
