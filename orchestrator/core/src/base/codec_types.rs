//! The types that other crates store or send. See [`crate::base::codec`].

use std::collections::BTreeSet;

use crate::base::codec::{self, Decode, DecodeError, Encode, EncodeError};
use crate::base::elements::Elements;
use crate::cluster::dispatch::{Acknowledgement, Assignment, AssignmentChange, TaskReport};
use crate::cluster::fitness::FitnessReport;
use crate::control::{Command, ControlError, Delegated};
use crate::objects::artifact::{Digest, Inventory, Standing};
use crate::objects::disk::DiskVolumes;
use crate::objects::encryption::EncryptionReport;
use crate::objects::floating::AddressReports;
use crate::objects::node::{HostIdentity, NodeDescription, TakenPort, TlsInfo};
use crate::objects::operation::VolumeReport;
use crate::objects::{HostRanges, HostRules, Task};
use crate::projects::sleep::ActivityReport;
use crate::tasks::agent::holdings::Holdings;
use crate::usage::{NodeSample, Reports};
use crate::volumes::lease::Grants;

/// `A => B` is for a value that is written as an `A`, and read as a `B`.
macro_rules! codec {
    ($written:ty => $read:ty) => {
        impl Encode for $written {
            #[inline(never)]
            fn to_bytes(&self) -> Result<Vec<u8>, EncodeError> {
                codec::append(Vec::new(), self)
            }
        }

        impl Decode for $read {
            #[inline(never)]
            fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
                rmp_serde::from_slice(bytes)
            }
        }
    };
    ($both:ty) => {
        codec!($both => $both);
    };
}

// In files.
codec!(Assignment);
codec!(AssignmentChange);
codec!(Holdings);

// Between managers.
codec!(Command);
codec!(Delegated);
codec!(Reports);
codec!(Result<Option<String>, ControlError>);

// From a node to the leader.
codec!(Acknowledgement);
codec!(ActivityReport);
codec!(AddressReports);
codec!(BTreeSet<TakenPort>);
codec!(DiskVolumes);
codec!(FitnessReport);
codec!(HostIdentity);
codec!(HostRanges);
codec!(HostRules);
codec!(Inventory);
codec!(NodeDescription);
codec!(NodeSample);
codec!(Option<&EncryptionReport> => Option<EncryptionReport>);
codec!([TaskReport] => Elements<TaskReport>);
codec!(TlsInfo);
codec!([VolumeReport] => Vec<VolumeReport>);

// The leader's responses.
codec!(BTreeSet<Digest>);
codec!(Grants);
codec!(Standing);
codec!(Task);
