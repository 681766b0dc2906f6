//! Options that give containers access to their host. Docker's API of services has no fields for
//! it, so it is written as labels of the container, which a host's operator has to allow
//! (docs/guide/service-options.md). The daemon judges the values.

use orch_api_types::Labels;
use orch_common::labels::container::DEVICES;
use orch_common::labels::container::PRIVILEGED;
use orch_common::labels::container::SECURITY_OPT;
use orch_common::labels::container::SHM_SIZE;

use crate::args::HostFlags;

/// Writes what was typed. A value that equals docker's default gets no label.
pub(crate) fn put(labels: &mut Labels, flags: &HostFlags) {
    let list = |given: &[String]| (!given.is_empty()).then(|| Some(given.join(",")));
    let privileged = flags.privileged.map(|on| on.then(|| "true".to_owned()));
    let shm_size = flags.shm_size.as_ref();
    let shm_size = shm_size.map(|size| (size.0 > 0).then(|| size.0.to_string()));
    let values = [
        (PRIVILEGED, privileged),
        (SHM_SIZE, shm_size),
        (DEVICES, list(&flags.device)),
        (SECURITY_OPT, list(&flags.security_opt)),
    ];
    for (label, value) in values {
        match value {
            Some(Some(value)) => drop(labels.insert(label.to_owned(), value)),
            Some(None) => drop(labels.remove(label)),
            None => {}
        }
    }
}
