//! Passes loaded programs from one data plane to the next. Tests open hundreds of data planes, and
//! would spend most of their time in the verifier.

use aya::Ebpf;

use super::DataPlane;
use crate::config::Config;
use crate::error::Error;

impl DataPlane {
    /// Like [`Self::open`], with the result of [`Self::into_programs`]. The caller has pinned its
    /// maps in this host's directory. They keep their sizes.
    ///
    /// # Errors
    ///
    /// As for [`Self::open`], and when a map is not pinned.
    pub async fn open_with_programs(config: Config, programs: Ebpf) -> Result<Self, Error> {
        Self::open_with(config, Some(programs)).await
    }

    /// Drops all but the programs and their maps. The programs stay attached.
    pub fn into_programs(self) -> Ebpf {
        self.programs.into_loaded()
    }
}
