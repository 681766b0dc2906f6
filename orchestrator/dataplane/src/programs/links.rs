//! How programs stay attached while no daemon runs, and how the next daemon takes them over.
//!
//! | Where | Kernel | What is pinned | Taken over by |
//! |---|---|---|---|
//! | sockets | all | the cgroup's link | replacing the link's program |
//! | devices | with tcx (6.6 on) | the device's link | the same |
//! | devices | before | the program, as a note | replacing the filter's program |
//!
//! The kernel replaces a program in one step, so no packet passes without one. A filter of the
//! `clsact` queueing discipline lasts as long as its device, with or without a pin. orchd knows its
//! filters by their priority and handle, and leaves all others as they are.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::ErrorKind;
use std::os::fd::AsFd as _;
use std::path::Path;

use aya::programs::links::{FdLink, Link as _, LinkError};
use aya::programs::tc::{self, NlOptions, SchedClassifierLink, TcAttach, TcError, TcHandle};
use aya::programs::{
    CgroupAttachMode, CgroupSockAddr, LinkOrder, Program, ProgramError, ProgramFd, ProgramInfo,
    SchedClassifier, TcAttachType,
};

use crate::error::Error;
use crate::maps::pins::Pins;
use crate::netlink::{Device, Netlink};
use crate::programs::DeviceProgram;
use crate::system::kernel;

/// Priority of orchd's filters: before those whose priority the kernel chooses, from 49152 on.
const PRIORITY: u16 = 100;
/// Handle of orchd's filters, "orch" in ASCII.
const HANDLE: TcHandle = TcHandle::new(0x6f72, 0x6368);

/// The result of taking over a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Adopted {
    /// The link has the new program.
    Taken,
    /// There is a pin, but another program has detached the link, or its device is gone.
    Detached,
    /// There is no pin.
    Missing,
}

/// The attached programs of one host.
pub(crate) struct Links {
    pins: Pins,
    has_tcx: bool,
}

impl Links {
    /// Finds out how programs are attached to devices here.
    pub fn probe(pins: &Pins) -> Self {
        Self {
            pins: pins.clone(),
            has_tcx: has_tcx(),
        }
    }

    /// Attaches a program to the packets that come in through a device, or replaces an earlier
    /// daemon's with the same `pin`. Returns whether another program had detached it.
    pub fn attach_device(
        &self,
        program: &mut SchedClassifier,
        name: &'static str,
        pin: &str,
        device: &Device,
    ) -> Result<bool, Error> {
        if !self.has_tcx {
            return self.attach_filter(program, name, pin, device.index);
        }
        let failed = attach_failed(name);
        let was_there = match self.adopt(program.fd().map_err(&failed)?, pin)? {
            Adopted::Taken => return Ok(false),
            Adopted::Detached => true,
            Adopted::Missing => false,
        };
        let place = TcAttach::Tcx {
            attach_type: TcAttachType::Ingress,
            order: LinkOrder::default(),
        };
        let id = program.attach(device.index, place).map_err(&failed)?;
        let link = FdLink::try_from(program.take_link(id).map_err(&failed)?);
        self.pin(name, pin, link)?;
        Ok(was_there)
    }

    /// Attaches a socket program for every process below `cgroup`, or replaces an earlier daemon's.
    /// Returns whether another program had detached it.
    pub fn attach_cgroup(
        &self,
        program: &mut Program,
        name: &'static str,
        cgroup: &File,
    ) -> Result<bool, Error> {
        let failed = attach_failed(name);
        let was_there = match self.adopt(program.fd().map_err(&failed)?, name)? {
            Adopted::Taken => return Ok(false),
            Adopted::Detached => true,
            Adopted::Missing => false,
        };
        let mode = CgroupAttachMode::Single;
        let link = if let Program::SockOps(program) = program {
            let id = program.attach(cgroup, mode).map_err(&failed)?;
            FdLink::try_from(program.take_link(id).map_err(&failed)?)
        } else {
            let program: &mut CgroupSockAddr = program.try_into().map_err(&failed)?;
            let id = program.attach(cgroup, mode).map_err(&failed)?;
            FdLink::try_from(program.take_link(id).map_err(&failed)?)
        };
        self.pin(name, name, link)?;
        Ok(was_there)
    }

    /// Detaches the program that is pinned as `pin`; one that is gone already is fine.
    pub fn detach(&self, pin: &str) -> Result<(), Error> {
        if !self.has_tcx {
            remove_filter(pin)?;
        }
        self.pins.unpin_link(pin).map(drop)
    }

    /// Detaches all programs that are not in `used`, also those of other layouts. Their device is
    /// gone or is no longer an uplink, or an earlier daemon's program has no successor.
    pub fn retain(&self, used: &BTreeSet<String>) -> Result<(), Error> {
        for pin in self.pins.all_link_names()? {
            if !used.contains(&pin) {
                self.detach(&pin)?;
            }
        }
        Ok(())
    }

    /// Detaches everything that any daemon pinned under `base`, and removes the pins.
    pub fn remove_all(base: &Path) -> Result<(), Error> {
        Self::probe(&Pins::at(base)).retain(&BTreeSet::new())?;
        Pins::remove_all(base)
    }

    /// Puts a program into the link that is pinned as `pin`, in any layout.
    fn adopt(&self, program: &ProgramFd, pin: &str) -> Result<Adopted, Error> {
        // Every link is looked at every few seconds, and then it is in this layout.
        let mut result = adopt_from(&self.pins.link(pin), program)?;
        if result == Adopted::Taken {
            return Ok(result);
        }
        for path in self.pins.links_elsewhere(pin)? {
            match adopt_from(&path, program)? {
                Adopted::Taken => {
                    self.pins.claim_link(&path, pin)?;
                    return Ok(Adopted::Taken);
                }
                Adopted::Detached => result = Adopted::Detached,
                Adopted::Missing => {}
            }
        }
        Ok(result)
    }

    fn pin(&self, name: &str, pin: &str, link: Result<FdLink, LinkError>) -> Result<(), Error> {
        let program = || name.to_owned();
        let link = link.map_err(|source| Error::Link {
            program: program(),
            source,
        })?;
        link.pin(self.pins.link(pin))
            .map(drop)
            .map_err(|source| Error::Pin {
                program: program(),
                source,
            })
    }

    /// Attaches a program on kernels without tcx. It is pinned first, so that every filter has a
    /// pin.
    fn attach_filter(
        &self,
        program: &mut SchedClassifier,
        name: &'static str,
        pin: &str,
        device: u32,
    ) -> Result<bool, Error> {
        let failed = attach_failed(name);
        let had_note = self.pins.unpin_link(pin)?;
        program
            .pin(self.pins.link(pin))
            .map_err(|source| Error::Pin {
                program: name.to_owned(),
                source,
            })?;
        let replaced = filter(device).and_then(|filter| program.attach_to_link(filter));
        let (id, was_missing) = match replaced {
            Err(error) if is_nothing(&error) => (add_filter(program, device), true),
            other => (other, false),
        };
        let link = id.and_then(|id| program.take_link(id)).map_err(failed)?;
        // Dropping it would remove the filter.
        std::mem::forget(link);
        Ok(had_note && was_missing)
    }
}

/// Puts a program into the link that is pinned at `path`.
fn adopt_from(path: &Path, program: &ProgramFd) -> Result<Adopted, Error> {
    let action = || format!("take over link {}", path.display());
    let link = match kernel::open_pin(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Adopted::Missing),
        link => link.map_err(Error::io(action()))?,
    };
    match kernel::update_link(link.as_fd(), program.as_fd()) {
        Ok(()) => Ok(Adopted::Taken),
        Err(error) if error.raw_os_error() == Some(libc::ENOLINK) => {
            Pins::unpin(path)?;
            Ok(Adopted::Detached)
        }
        Err(error) => Err(Error::io(action())(error)),
    }
}

/// Whether programs are attached to devices through links that can be pinned. Kernels without such
/// links refuse the query itself.
pub(crate) fn has_tcx() -> bool {
    match SchedClassifier::query_tcx(c"lo", TcAttachType::Ingress) {
        Ok(_) => true,
        // Linux 6.6 also returns this error if nothing is attached.
        Err(ProgramError::SyscallError(error)) => {
            error.io_error.raw_os_error() == Some(libc::ENOENT)
        }
        Err(_) => false,
    }
}

/// The filters that get a device's packets before orchd's does, on kernels without links: those
/// with a lower priority than all that the kernel chooses. Each may end the way of a packet.
pub(crate) async fn filters_ahead(
    netlink: &Netlink,
    device: &Device,
) -> Result<Vec<String>, Error> {
    if has_tcx() {
        return Ok(Vec::new());
    }
    let filters = netlink.filters(device.index).await?;
    let ahead = filters.range(..PRIORITY);
    let shown = ahead.map(|(priority, kind)| format!("a {kind} filter (priority {priority})"));
    Ok(shown.collect())
}

/// The programs of others that get the packets of an uplink before orchd's does, if that is
/// attached. Each may end the way of a packet. Kernels without links have
/// [filters](filters_ahead) instead.
pub(crate) fn programs_ahead(device: &Device) -> Vec<String> {
    /// The kernel keeps this many characters of a name.
    const NAME: usize = 15;
    let own = [DeviceProgram::Uplink, DeviceProgram::RawUplink].map(|program| {
        let name = program.name();
        &name[..name.len().min(NAME)]
    });
    let Ok((_, programs)) = SchedClassifier::query_tcx(device.index, TcAttachType::Ingress) else {
        return Vec::new();
    };
    let is_own = |program: &ProgramInfo| program.name_as_str().is_some_and(|n| own.contains(&n));
    let Some(position) = programs.iter().position(is_own) else {
        return Vec::new();
    };
    let ahead = programs.iter().take(position);
    let shown = |program: &ProgramInfo| {
        let name = program.name_as_str().filter(|name| !name.is_empty());
        format!("{} (id {})", name.unwrap_or("a program"), program.id())
    };
    ahead.map(shown).collect()
}

/// orchd's filter on the device with this index, whether it exists or not.
fn filter(device: u32) -> Result<SchedClassifierLink, ProgramError> {
    SchedClassifierLink::attached(device, TcAttachType::Ingress.into(), PRIORITY, HANDLE, None)
        .map_err(ProgramError::IOError)
}

fn add_filter(
    program: &mut SchedClassifier,
    device: u32,
) -> Result<tc::SchedClassifierLinkId, ProgramError> {
    match tc::qdisc_add_clsact(device) {
        Err(TcError::NetlinkError(error)) if error.raw_os_error() == Some(libc::EEXIST) => {}
        other => other?,
    }
    let options = NlOptions {
        priority: PRIORITY,
        handle: HANDLE,
        classid: None,
    };
    let parent = TcAttachType::Ingress.into();
    program.attach(device, TcAttach::Netlink { parent, options })
}

/// Removes orchd's filter from the device in the name of a pin; one that is gone is fine.
fn remove_filter(pin: &str) -> Result<(), Error> {
    let device = pin
        .rsplit_once('-')
        .and_then(|(program, index)| Some((program, index.parse().ok()?)));
    let Some((program, index)) = device else {
        return Ok(());
    };
    let removed = filter(index).and_then(|filter| filter.detach());
    match removed {
        Err(error) if !is_nothing(&error) => Err(Error::Program {
            action: "detach",
            program: program.to_owned(),
            source: error,
        }),
        _ => Ok(()),
    }
}

/// Whether the kernel said that there is no such filter, queueing discipline or device.
fn is_nothing(error: &ProgramError) -> bool {
    let code = os_error(error);
    matches!(code, Some(libc::ENOENT | libc::EINVAL | libc::ENODEV))
}

/// Whether a program could not be attached because its device does not exist any more.
pub fn is_of_missing_device(error: &Error) -> bool {
    matches!(error, Error::Program { source, .. } if os_error(source) == Some(libc::ENODEV))
}

fn os_error(error: &ProgramError) -> Option<i32> {
    if let ProgramError::NetlinkError(error) | ProgramError::TcError(TcError::NetlinkError(error)) =
        error
    {
        error.raw_os_error()
    } else if let ProgramError::IOError(error) | ProgramError::TcError(TcError::IoError(error)) =
        error
    {
        error.raw_os_error()
    } else if let ProgramError::SyscallError(error) = error {
        error.io_error.raw_os_error()
    } else {
        None
    }
}

fn attach_failed(name: &'static str) -> impl Fn(ProgramError) -> Error {
    move |source| Error::Program {
        action: "attach",
        program: name.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_that_is_gone_counts_as_missing_and_a_lack_of_privileges_does_not() {
        let unused_index = i32::MAX.cast_unsigned();
        let of_filter = filter(unused_index).unwrap().detach().unwrap_err();
        let of_qdisc = tc::qdisc_add_clsact(unused_index).unwrap_err();
        for error in [of_filter, of_qdisc.into()] {
            let is_permitted = os_error(&error) != Some(libc::EPERM);
            let error = attach_failed("uplink_ingress")(error);
            assert_eq!(is_of_missing_device(&error), is_permitted, "{error:?}");
        }
    }
}
