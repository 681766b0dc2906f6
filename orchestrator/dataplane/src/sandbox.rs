//! Network namespaces of containers, and those that orchd makes itself.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::{io, thread};

use nix::sched::{CloneFlags, setns, unshare};

use crate::attachment::Attachment;
use crate::error::Error;
use crate::netlink::{Netlink, remove_resolver_rules};
use crate::system::kernel;

/// A network namespace. It exists as long as this value, a socket in it, or a process in it.
#[derive(Debug)]
pub struct Namespace(File);

impl Namespace {
    /// The network namespace of the file at `path`.
    ///
    /// # Errors
    ///
    /// When there is no such file.
    pub fn at(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Makes a new network namespace.
    pub(crate) fn create() -> io::Result<Self> {
        on_own_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            Self::at(Path::new("/proc/thread-self/ns/net"))
        })
    }

    /// Runs `work` in the namespace. Sockets that it opens stay there.
    ///
    /// # Errors
    ///
    /// When the file is not a network namespace, or when `work` fails.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        on_own_thread(|| {
            setns(&self.0, CloneFlags::CLONE_NEWNET)?;
            work()
        })
    }

    /// Removes the tables in which the engine has the rules for its resolver, with all rules in
    /// them. Those of the older `iptables-legacy` stay.
    ///
    /// # Errors
    ///
    /// When the kernel refuses that.
    pub fn remove_resolver_rules(&self) -> io::Result<()> {
        self.within(remove_resolver_rules)
    }

    /// Another handle of the same namespace.
    ///
    /// # Errors
    ///
    /// When this process has too many open files.
    pub fn try_clone(&self) -> io::Result<Self> {
        self.0.try_clone().map(Self)
    }

    pub(crate) fn file(&self) -> &File {
        &self.0
    }
}

/// Runs `work` on a thread that ends with it, so that no other work is left in that namespace.
fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let joined = thread::scope(|scope| scope.spawn(work).join());
    joined.unwrap_or_else(|_| Err(io::Error::other("the work in the namespace panicked")))
}

/// The cookies of the containers' network namespaces, by the containers' ids.
#[derive(Debug, Default)]
pub(crate) struct Cookies(BTreeMap<String, u64>);

impl Cookies {
    /// Updates the cookies for the attached containers. Returns whether any has changed. Up to
    /// engine 27, a container gets its namespace only after its first endpoint. This is then called
    /// again when the container's device has moved there.
    pub fn follow<'a>(&mut self, attachments: impl Iterator<Item = &'a Attachment>) -> bool {
        // An id that is not a path has no namespace.
        let read = |id: &str| Namespace::at(Path::new(id))?.within(kernel::netns_cookie);
        let mut cookies = BTreeMap::new();
        for Attachment { sandbox_id: id, .. } in attachments {
            let known = self.0.get(id).copied();
            if !cookies.contains_key(id)
                && let Some(cookie) = known.or_else(|| read(id).ok())
            {
                cookies.insert(id.clone(), cookie);
            }
        }
        let is_new = self.0 != cookies;
        self.0 = cookies;
        is_new
    }

    /// The cookie of a container's namespace, once it has one.
    pub fn of(&self, sandbox_id: &str) -> Option<u64> {
        self.0.get(sandbox_id).copied()
    }
}

/// The numbers by which the kernel knows the containers' network namespaces on this host, by the
/// index of the host's end of each attachment. The programs need them to look for tasks' sockets.
#[derive(Debug, Default)]
pub(crate) struct NamespaceNumbers(BTreeMap<u32, i32>);

impl NamespaceNumbers {
    /// Asks for the attachments that have no number yet. An attachment gets one when the engine
    /// moves its device into the container. Returns whether any has got one.
    pub async fn follow(
        &mut self,
        netlink: &Netlink,
        attachments: &BTreeMap<u32, Attachment>,
    ) -> Result<bool, Error> {
        let mut numbers = BTreeMap::new();
        let mut has_new = false;
        for index in attachments.keys().copied() {
            if let Some(known) = self.of(index) {
                numbers.insert(index, known);
            } else if let Some(found) = netlink.peer_namespace(index).await? {
                numbers.insert(index, found);
                has_new = true;
            }
        }
        self.0 = numbers;
        Ok(has_new)
    }

    /// The number for the attachment whose host's end has this index.
    pub fn of(&self, index: u32) -> Option<i32> {
        self.0.get(&index).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_is_entered_by_the_path_of_its_file() {
        let own = Namespace::at(Path::new("/proc/self/ns/net")).unwrap();
        // Even entering one's own namespace needs privileges, and fails with this error without
        // them.
        match own.within(kernel::netns_cookie) {
            Ok(cookie) => assert_eq!(cookie, kernel::netns_cookie().unwrap()),
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::PermissionDenied),
        }
        assert!(Namespace::at(Path::new("/nowhere")).is_err());
        let file = Namespace::at(Path::new("/dev/null")).unwrap();
        assert!(file.within(|| Ok(())).is_err());
    }
}
