//! Responses of orchd's own routes, below `/orch/`.
//!
//! Scripts read this JSON, so released fields keep their names, their order and their `null`s. A
//! new field goes last and needs a default, because orchctl also reads from a daemon
//! that is about to be upgraded.

mod access;
mod address;
mod artifact;
mod backup_schedule;
mod cluster;
mod failed_logs;
mod http;
mod logs;
mod net;
mod node_loss;
mod plan;
mod policy;
mod ports;
mod problem;
mod service;
mod sleep;
mod stack;
mod stack_data;
#[cfg(test)]
mod tests;
mod usage;
mod volume;

pub use access::{
    ApiListener, Audit, AuditRecord, Caller, FileDraft, MissingRight, NewToken, RemoteApi,
    RemoteApiSpec, Rights, StackDraft, Token, TokenContext, TokenSpec, TokenUpdate,
};
pub use address::{Address, AddressSpec};
pub use artifact::{Artifact, ArtifactCopy, CopyState, NodeVolume, Pushed, StackVolumes};
pub use backup_schedule::{
    BackupSchedule, BackupScheduleSpec, ListedSwarmSnapshot, PruneSwarmSnapshots, Rehearsal,
    RestoredSwarm, StoppedService, SwarmSnapshot, SwarmSnapshotOwner,
};
pub use cluster::{
    Backup, CheckResult, EncryptionSwitched, InForce, NodeVersion, PageLink, Replaced, Versions,
};
pub use failed_logs::{FailedLine, FailedLogs, FailedTask};
pub use http::{
    Acme, AcmeSpec, Certificate, CertificateSpec, Http, HttpCa, HttpRotation, HttpRoute, HttpSpec,
    HttpTraffic, Middleware, MiddlewareSpec,
};
pub use logs::{LogEvent, LogLine, LogOrigin, LogRequest, LogSource};
pub use net::{
    Counters, Difference, DropCount, Entry, Flow, FlowEvent, FlowLine, Hop, MapSummary, Outcome,
    ServiceCounters, Tables, Trace,
};
pub use node_loss::{ExposedData, LossOutcome, NodeLoss, ServiceLoss};
pub use plan::{
    EjectedTask, Ejections, PlannedStep, PlannedVolume, Reasons, StackService, Stuck, Suitability,
};
pub use policy::{
    Ban, BanOwner, BanSpec, PolicyCheck, Restriction, SuggestedPolicy, Suggestion, Unbanned,
};
pub use ports::{PlannedPort, PortCheck, PortHolder, PortHolders};
pub use problem::{Alert, Notification, Problem, Receiver, ReceiverSpec};
pub use service::{Iteration, Located, Move, RebalanceStarted, Rebalancing, Run};
pub use sleep::{Sleep, SleepPhase};
pub use stack::{
    Deployment, ExternalNetwork, PlanAccepted, PlanRequest, PlanResources, PlanStatus, Preview,
    Refusal, RollbackAccepted, RollbackRequest, Stack,
};
pub use stack_data::{
    RestoredVolume, SavedDeployment, StackBackup, StackBackupRequest, StackBackups,
    StackRestorePreview, StackRestoreRequest,
};
pub use usage::{Fit, Forecast, NodeMemory, NodeUsage, ServiceUsage, TaskMemory, TaskUsage, Usage};
pub use volume::{
    LostVolume, PruneVolumeSnapshots, SkippedVolume, SurvivingCopy, VerifiedSnapshot, Volume,
    VolumeBackup, VolumeChanged, VolumeCopy, VolumeLoss, VolumeOperation, VolumeOutcome,
    VolumeRecovery, VolumeSnapshot, VolumeSnapshots, VolumeVerification, Volumes,
};
