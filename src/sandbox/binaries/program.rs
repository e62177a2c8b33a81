//! The programs of the control plane.

/// A control plane binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// etcd, the API server's storage.
    Etcd,
    /// kube-apiserver.
    ApiServer,
    /// kube-controller-manager, which runs the garbage collector and the built-in controllers.
    ControllerManager,
    /// kube-scheduler.
    Scheduler,
    /// kwok, which simulates nodes and marks Pods Ready without running them.
    Kwok,
    /// kubectl.
    Kubectl,
}

impl Program {
    /// All binaries.
    pub const ALL: [Self; 6] = [
        Self::Etcd,
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Kubectl,
        Self::Kwok,
    ];

    /// The Kubernetes servers, which must all have the same version.
    pub(super) const SERVERS: [Self; 3] =
        [Self::ApiServer, Self::ControllerManager, Self::Scheduler];

    /// Returns the file name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Kwok => "kwok",
            Self::Kubectl => "kubectl",
        }
    }

    /// Returns the Go package, which is a `tool` directive in `tools/go.mod`.
    pub(super) fn package(self) -> &'static str {
        match self {
            Self::Etcd => "go.etcd.io/etcd/server/v3",
            Self::ApiServer => "k8s.io/kubernetes/cmd/kube-apiserver",
            Self::ControllerManager => "k8s.io/kubernetes/cmd/kube-controller-manager",
            Self::Scheduler => "k8s.io/kubernetes/cmd/kube-scheduler",
            Self::Kwok => "sigs.k8s.io/kwok/cmd/kwok",
            Self::Kubectl => "k8s.io/kubernetes/cmd/kubectl",
        }
    }
}
