//! Empties maps of any type. The data plane's tests use this too.

use std::os::fd::{AsFd as _, AsRawFd as _};

use aya::maps::{Map, MapData, MapType, Queue, RingBuf};
use aya_obj::generated::bpf_cmd;
use nix::errno::Errno;
use nix::libc;
use orch_ebpf_common::FlowKey;

/// Gives a map the content of a new one.
pub fn clear(map: &mut Map) {
    if let Map::Array(data)
    | Map::PerCpuArray(data)
    | Map::HashMap(data)
    | Map::LruHashMap(data)
    | Map::LpmTrie(data) = map
    {
        return clear_entries(data);
    }
    if let Map::Queue(_) = map {
        let mut queue = Queue::<_, FlowKey>::try_from(map).unwrap();
        while queue.pop(0).is_ok() {}
        return;
    }
    let mut ring = RingBuf::try_from(map).unwrap();
    while ring.next().is_some() {}
}

#[expect(
    unsafe_code,
    reason = "aya has no access to a map without its key and value types"
)]
fn clear_entries(map: &MapData) {
    let info = map.info().unwrap();
    let fd = u64::try_from(map.fd().as_fd().as_raw_fd()).unwrap();
    let call = |command: bpf_cmd, attribute: &mut [u64]| {
        // SAFETY: on little-endian CPUs, the words are `union bpf_attr` for the command. The
        // buffers below have the sizes that the kernel reports for this map.
        Errno::result(unsafe {
            libc::syscall(
                libc::SYS_bpf,
                command as u32,
                attribute.as_mut_ptr(),
                size_of_val(attribute),
            )
        })
    };
    if let MapType::Array | MapType::PerCpuArray = info.map_type().unwrap() {
        let cpus = aya::util::nr_cpus().unwrap().get() as usize;
        let indices: Vec<u32> = (0..info.max_entries()).collect();
        let zeros =
            vec![0_u8; info.value_size().next_multiple_of(8) as usize * cpus * indices.len()];
        let (keys, values) = (indices.as_ptr() as u64, zeros.as_ptr() as u64);
        let mut batch = [0, 0, keys, values, fd << 32 | indices.len() as u64];
        call(bpf_cmd::BPF_MAP_UPDATE_BATCH, &mut batch).unwrap();
        return;
    }
    let mut keys: Vec<Vec<u8>> = Vec::new();
    loop {
        let last = keys.last().map_or(std::ptr::null(), Vec::as_ptr);
        let mut key = vec![0; info.key_size() as usize];
        match call(
            bpf_cmd::BPF_MAP_GET_NEXT_KEY,
            &mut [fd, last as u64, key.as_mut_ptr() as u64],
        ) {
            Err(Errno::ENOENT) => break,
            found => found.map(|_| keys.push(key)).unwrap(),
        }
    }
    for key in keys {
        call(bpf_cmd::BPF_MAP_DELETE_ELEM, &mut [fd, key.as_ptr() as u64]).unwrap();
    }
}
