//! The kinds of problems, and what identifies one. [`crate::monitoring::problems`] finds them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What is wrong. The names are stored, and users see them in metrics and notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(missing_docs, reason = "`Kind::describe` has the words for each")]
pub enum Kind {
    ServiceDown,
    PortRefusing,
    TasksMissing,
    JobFailed,
    CrashLoop,
    Unhealthy,
    UpdatePaused,
    RolledBack,
    StackRolledBack,
    DeploymentUnfinished,
    RestoreFailed,
    TaskStuck,
    NoPrimary,
    SeveralPrimaries,
    VolumeSwitched,
    JobRunSkipped,
    WakeRefused,
    NodeNotReady,
    NodeUnfit,
    NodeOutdated,
    NodeDiskFull,
    NodeDiskFilling,
    MemoryShortage,
    NetworkFilling,
    TableFilling,
    CertificateNotRenewed,
    EncryptionFault,
    LoopFailing,
    PlainNetworks,
    TooFewManagers,
    VolumeUnavailable,
    VolumeMoveFailed,
    VolumeRecovered,
    RecoveryAtRisk,
    BackupFailed,
    BackupOverdue,
    RetentionFailed,
    BackupPassedOver,
    VerificationFailed,
    SwarmBackupOverdue,
    SwarmBackupFailed,
    FloatingIpFailing,
    HttpRouteFailing,
    HttpRouteProblem,
    HttpCertificateFailing,
    HttpCertificateExpiring,
    ProxyHidesClients,
    ProxyImageOld,
    StoreExposed,
    PortKept,
    FirewallBypassed,
    TokenExpiring,
    TokenExpired,
    ReceiverFailing,
    Test,
}

/// The type of object that has a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "they are the objects of the same names")]
pub enum Subject {
    Cluster,
    Service,
    Stack,
    Node,
    Network,
    Volume,
    SwarmBackup,
    FloatingIp,
    Route,
    Certificate,
    Token,
    Receiver,
}

/// How urgent a problem is, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Clients are not served, or data is at risk.
    Critical,
    /// Everything else.
    Warning,
}

impl Severity {
    /// Its name for users.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

impl Kind {
    #[rustfmt::skip]
    fn describe(self) -> (Subject, Severity, &'static str) {
        use Severity::{Critical, Warning};
        use Subject::{
            Certificate, Cluster, FloatingIp, Network, Node, Receiver, Route, Service, Stack,
            SwarmBackup, Token, Volume,
        };
        match self {
            Self::ServiceDown => (Service, Critical, "is down"),
            Self::PortRefusing => (Service, Critical, "refuses connections"),
            Self::TasksMissing => (Service, Warning, "is missing tasks"),
            Self::JobFailed => (Service, Warning, "has failed"),
            Self::CrashLoop => (Service, Warning, "keeps crashing"),
            Self::Unhealthy => (Service, Warning, "fails its health check"),
            Self::UpdatePaused => (Service, Warning, "has a paused update"),
            Self::RolledBack => (Service, Warning, "was rolled back"),
            Self::StackRolledBack => (Stack, Warning, "was rolled back"),
            Self::DeploymentUnfinished => (Stack, Warning, "runs old code after a newer job"),
            Self::RestoreFailed => (Stack, Critical, "is stopped after a failed restore"),
            Self::TaskStuck => (Service, Warning, "has a task that does not come up"),
            Self::NoPrimary => (Service, Critical, "has no confirmed primary"),
            Self::SeveralPrimaries => (Service, Critical, "has more than one primary"),
            Self::VolumeSwitched => (Service, Critical, "runs without its data"),
            Self::JobRunSkipped => (Service, Warning, "has skipped a run"),
            Self::WakeRefused => (Service, Warning, "could not wake"),
            Self::NodeNotReady => (Node, Warning, "is not ready"),
            Self::NodeUnfit => (Node, Warning, "cannot run tasks"),
            Self::NodeOutdated => (Node, Warning, "has an older orchd than the cluster"),
            Self::NodeDiskFull => (Node, Critical, "has a full disk"),
            Self::NodeDiskFilling => (Node, Warning, "is low on disk space"),
            Self::MemoryShortage => (Node, Warning, "lacks memory for the stacks in use"),
            Self::NetworkFilling => (Network, Warning, "is running out of addresses"),
            Self::TableFilling => (Node, Warning, "has a nearly full BPF table"),
            Self::CertificateNotRenewed => (Node, Warning, "cannot renew its certificate"),
            Self::EncryptionFault => (Node, Warning, "has an encryption fault"),
            Self::LoopFailing => (Node, Warning, "has an internal error"),
            Self::PlainNetworks => (Cluster, Warning, "sends plain text over public addresses"),
            Self::TooFewManagers => (Cluster, Warning, "has only two managers"),
            Self::VolumeUnavailable => (Volume, Critical, "is unavailable"),
            Self::VolumeMoveFailed => (Volume, Warning, "cannot be moved"),
            Self::VolumeRecovered => (Volume, Critical, "was recovered from a backup"),
            Self::RecoveryAtRisk => (Volume, Warning, "would not be recovered automatically"),
            Self::BackupFailed => (Volume, Warning, "has a failed backup"),
            Self::BackupOverdue => (Volume, Critical, "is overdue for a backup"),
            Self::RetentionFailed => (Volume, Warning, "has old backups that cannot be removed"),
            Self::BackupPassedOver => (Volume, Critical, "has started without its backed-up data"),
            Self::VerificationFailed => (Volume, Critical, "has a backup that cannot be read back"),
            Self::SwarmBackupOverdue => (SwarmBackup, Critical, "is overdue"),
            Self::SwarmBackupFailed => (SwarmBackup, Warning, "has a problem"),
            Self::FloatingIpFailing => (FloatingIp, Critical, "cannot be announced"),
            Self::HttpRouteFailing => (Route, Critical, "responds with errors"),
            Self::HttpRouteProblem => (Route, Warning, "has a problem"),
            Self::HttpCertificateFailing => (Certificate, Warning, "cannot be issued or renewed"),
            Self::HttpCertificateExpiring => (Certificate, Critical, "has less than 3 days left"),
            Self::ProxyHidesClients => (Service, Warning, "takes IPv6 clients for nodes"),
            Self::ProxyImageOld => (Service, Warning, "has an old image"),
            Self::StoreExposed => (Service, Warning, "publishes a store to every client"),
            Self::PortKept => (Node, Warning, "does not serve a published port"),
            Self::FirewallBypassed => (Node, Warning, "has firewall rules that tasks bypass"),
            Self::TokenExpiring => (Token, Warning, "expires soon"),
            Self::TokenExpired => (Token, Warning, "has expired"),
            Self::ReceiverFailing => (Receiver, Warning, "gets no notifications"),
            Self::Test => (Receiver, Warning, "works. This is a test"),
        }
    }

    /// Whether it reports something that has happened, so that its end is no news.
    pub fn is_event(self) -> bool {
        matches!(self, Self::RolledBack | Self::StackRolledBack)
    }

    /// Whether it is a way in which a service fails its clients. One outage can take several.
    pub fn is_outage(self) -> bool {
        matches!(
            self,
            Self::ServiceDown | Self::PortRefusing | Self::HttpRouteFailing | Self::NoPrimary
        )
    }

    /// The type of its object.
    pub fn subject(self) -> Subject {
        self.describe().0
    }

    /// How urgent it is.
    pub fn severity(self) -> Severity {
        self.describe().1
    }

    /// What a sentence says after the object's name.
    pub fn predicate(self) -> &'static str {
        self.describe().2
    }

    /// A sentence without a period. It quotes no error.
    pub fn summary(self, object: &str) -> String {
        let noun = match self.subject() {
            Subject::Cluster => "The",
            Subject::Service => "Service",
            Subject::Stack => "Stack",
            Subject::Node => "Node",
            Subject::Network => "Network",
            Subject::Volume => "Volume",
            Subject::SwarmBackup => "The backup of the",
            Subject::FloatingIp => "Floating IP",
            Subject::Route => "HTTPS for",
            Subject::Certificate => "The certificate of",
            Subject::Token => "Token",
            Subject::Receiver => "Receiver",
        };
        format!("{noun} {object} {}", self.predicate())
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// What stays the same while a problem lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProblemKey {
    /// What is wrong.
    pub kind: Kind,
    /// The name of the object.
    pub object: String,
    /// The stack of the object.
    pub stack: Option<String>,
}

impl ProblemKey {
    /// The command that shows more.
    pub fn command(&self) -> String {
        let object = &self.object;
        match self.kind.subject() {
            Subject::Service => format!("orchctl why {object}"),
            Subject::Stack if self.kind == Kind::RestoreFailed => "orchctl volume ls".to_owned(),
            Subject::Stack => format!("orchctl stack history {object}"),
            Subject::Node if self.kind == Kind::MemoryShortage => "orchctl stack ls".to_owned(),
            Subject::Network => format!("orchctl network inspect {object}"),
            Subject::Node if matches!(self.kind, Kind::LoopFailing | Kind::TableFilling) => {
                "orchctl doctor".to_owned()
            }
            Subject::Cluster if self.kind == Kind::PlainNetworks => "orchctl network ls".to_owned(),
            Subject::Node | Subject::Cluster => "orchctl node ls".to_owned(),
            Subject::Volume => format!("orchctl volume inspect {object}"),
            Subject::SwarmBackup => "orchctl swarm backup-schedule show".to_owned(),
            Subject::FloatingIp => "orchctl address ls".to_owned(),
            Subject::Route => "orchctl http ls".to_owned(),
            Subject::Certificate => "orchctl certificate ls".to_owned(),
            Subject::Token => "orchctl token ls".to_owned(),
            Subject::Receiver => "orchctl notify ls".to_owned(),
        }
    }

    /// Whether it is about this object.
    pub fn is_about(&self, subject: Subject, object: &str) -> bool {
        self.kind.subject() == subject && self.object == object
    }
}
