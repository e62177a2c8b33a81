//! The components of the control plane: what each is told. Every one listens on loopback only.

pub(super) mod api_server;
pub(super) mod egress;
pub(super) mod operator;

use std::ffi::OsString;
use std::io;
use std::path::Path;

use anyhow::Result;

use super::binaries::{Binaries, Program};
use super::certs::{Authority, key_pair, write_private};
use super::kubeconfig::{Credential, Endpoint};
use super::layout::Layout;
use super::ports::free_address;
use super::process::{Spec, flag};

/// What the authority of users and servers is called.
pub(super) const AUTHORITY: &str = "reprieve-sandbox";
/// The user that kwok is.
pub(super) const KWOK_USER: &str = "kwok";

/// The addresses of Services: a part of loopback, so that no program that dials one leaves the
/// machine. The default of a /24 would run out at 254 of them.
const SERVICES: &str = "127.64.0.0/16";
/// The address of the Service `kubernetes`.
const FIRST_SERVICE: &str = "127.64.0.1";
/// The addresses of pods and nodes may not be on loopback, says the API server. These are set aside
/// for benchmarks (RFC 2544): no network has them.
const PODS: &str = "198.18.0.0/16";
const NODE: &str = "198.19.0.1";

/// The ports of one start, free a moment ago.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    pub etcd: u16,
    pub etcd_http: u16,
    pub etcd_peer: u16,
    pub api_server: u16,
}

impl Ports {
    /// Ports that are free now.
    pub fn free() -> io::Result<Self> {
        let port = || Ok::<u16, io::Error>(free_address()?.port());
        Ok(Self { etcd: port()?, etcd_http: port()?, etcd_peer: port()?, api_server: port()? })
    }
}

/// The keys and certificates of the components; gives the authority that signs users.
pub(super) fn write_pki(layout: &Layout) -> Result<Authority> {
    let pki = layout.pki();
    let authority = Authority::new(AUTHORITY)?;
    authority.write(&pki, "ca")?;
    let names = [
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
        "localhost",
        "127.0.0.1",
        FIRST_SERVICE,
    ];
    authority.server("kube-apiserver", &names)?.write(&pki, "apiserver")?;
    // An authority of its own: a user of the cluster must not be one of etcd. And an API server
    // that meets the etcd of another sandbox, on a port that changed hands, is turned away.
    let etcd = Authority::new("reprieve-sandbox-etcd")?;
    etcd.write(&pki, "etcd-ca")?;
    etcd.server("etcd", &["localhost", "127.0.0.1"])?.write(&pki, "etcd")?;
    etcd.client("kube-apiserver", &[])?.write(&pki, "etcd-client")?;
    let (private, public) = key_pair()?;
    write_private(&pki.join("service-accounts.key"), &private)?;
    write_private(&pki.join("service-accounts.pub"), &public)?;
    Ok(authority)
}

/// The administrator's user name.
pub(super) const ADMIN: &str = "admin";

/// The kubeconfigs of the administrator and the components, each with a user of its own.
pub(super) fn write_kubeconfigs(
    layout: &Layout,
    authority: &Authority,
    endpoint: &Endpoint,
) -> Result<()> {
    let users: [(&str, &str, &[&str]); 4] = [
        ("admin", ADMIN, &["system:masters"]),
        ("kube-controller-manager", "system:kube-controller-manager", &[]),
        ("kube-scheduler", "system:kube-scheduler", &[]),
        ("kwok", KWOK_USER, &[]),
    ];
    for (file, user, groups) in users {
        let identity = authority.client(user, groups)?;
        endpoint.write(&layout.kubeconfig(file), user, &Credential::Certificate(&identity))?;
    }
    Ok(())
}

/// How to start a component with these ports. kubectl is none.
pub(super) fn spec(program: Program, binaries: &Binaries, layout: &Layout, ports: Ports) -> Spec {
    let args = match program {
        Program::Etcd => etcd(layout, ports),
        Program::ApiServer => api_server(layout, ports),
        Program::ControllerManager => controller_manager(layout),
        Program::Scheduler => scheduler(layout),
        Program::Kwok => kwok(layout),
        Program::Kubectl => Vec::new(),
    };
    Spec { name: program.name().to_owned(), program: binaries.path(program), args }
}

fn path(name: &str, folder: &Path, file: &str) -> OsString {
    flag(name, folder.join(file))
}

fn etcd(layout: &Layout, ports: Ports) -> Vec<OsString> {
    let pki = layout.pki();
    let client = format!("https://127.0.0.1:{}", ports.etcd);
    let peer = format!("https://127.0.0.1:{}", ports.etcd_peer);
    vec![
        path("data-dir", &layout.root, "etcd"),
        flag("name", "sandbox"),
        flag("listen-client-urls", &client),
        // With HTTP on a port of its own gRPC has its own server, which costs less.
        flag("listen-client-http-urls", format!("https://127.0.0.1:{}", ports.etcd_http)),
        flag("advertise-client-urls", &client),
        flag("listen-peer-urls", &peer),
        flag("initial-advertise-peer-urls", &peer),
        flag("initial-cluster", format!("sandbox={peer}")),
        path("cert-file", &pki, "etcd.crt"),
        path("key-file", &pki, "etcd.key"),
        path("trusted-ca-file", &pki, "etcd-ca.crt"),
        flag("client-cert-auth", "true"),
        path("peer-cert-file", &pki, "etcd.crt"),
        path("peer-key-file", &pki, "etcd.key"),
        path("peer-trusted-ca-file", &pki, "etcd-ca.crt"),
        flag("peer-client-cert-auth", "true"),
        // The machine may crash and take the sandbox with it: nobody will miss it.
        flag("unsafe-no-fsync", "true"),
        flag("quota-backend-bytes", (4_i64 << 30).to_string()),
        flag("log-level", "warn"),
    ]
}

fn api_server(layout: &Layout, ports: Ports) -> Vec<OsString> {
    let pki = layout.pki();
    let mut args = vec![
        flag("bind-address", "127.0.0.1"),
        flag("advertise-address", "127.0.0.1"),
        flag("secure-port", ports.api_server.to_string()),
        // Loopback is no valid endpoint of the service `kubernetes`, and nothing here needs it.
        flag("endpoint-reconciler-type", "none"),
        flag("etcd-servers", format!("https://127.0.0.1:{}", ports.etcd)),
        path("etcd-cafile", &pki, "etcd-ca.crt"),
        path("etcd-certfile", &pki, "etcd-client.crt"),
        path("etcd-keyfile", &pki, "etcd-client.key"),
        path("tls-cert-file", &pki, "apiserver.crt"),
        path("tls-private-key-file", &pki, "apiserver.key"),
        path("client-ca-file", &pki, "ca.crt"),
        flag("cert-dir", &pki),
        flag("authorization-mode", "Node,RBAC"),
        flag("service-account-issuer", "https://kubernetes.default.svc.cluster.local"),
        path("service-account-signing-key-file", &pki, "service-accounts.key"),
        path("service-account-key-file", &pki, "service-accounts.pub"),
        flag("service-cluster-ip-range", SERVICES),
        flag("egress-selector-config-file", layout.egress()),
        // A node's name, the first choice by default, would be looked up.
        flag("kubelet-preferred-address-types", "InternalIP"),
        flag("allow-privileged", "true"),
        flag("max-requests-inflight", "3000"),
        flag("max-mutating-requests-inflight", "1500"),
        flag("audit-policy-file", layout.audit_policy()),
        flag("audit-log-path", layout.audit_log()),
        // One file, never rotated: tests read it whole.
        flag("audit-log-maxsize", "0"),
        flag("profiling", "false"),
    ];
    // Only where there is one: API servers before 1.37 don't know it.
    if layout.admission_configuration().is_file() {
        args.push(admission(layout));
    }
    args
}

/// Tells the API server where its admission policies lie.
pub(super) fn admission(layout: &Layout) -> OsString {
    flag("admission-control-config-file", layout.admission_configuration())
}

fn controller_manager(layout: &Layout) -> Vec<OsString> {
    let pki = layout.pki();
    vec![
        flag("kubeconfig", layout.kubeconfig("kube-controller-manager")),
        // Each controller is its own service account, as in a real cluster: what the guard lets
        // the garbage collector and the namespace controller do is then tested, not assumed.
        flag("use-service-account-credentials", "true"),
        path("service-account-private-key-file", &pki, "service-accounts.key"),
        path("root-ca-file", &pki, "ca.crt"),
        // No server: nothing asks it.
        flag("secure-port", "0"),
        flag("bind-address", "127.0.0.1"),
        // There is one, and one that lost its lease to a suspended laptop or a paused API server
        // would end, with nobody to start it again.
        flag("leader-elect", "false"),
        // Hundreds of sites are deleted and restored at once; the defaults take minutes.
        flag("concurrent-namespace-syncs", "50"),
        flag("concurrent-deployment-syncs", "50"),
        flag("concurrent-replicaset-syncs", "50"),
        flag("kube-api-qps", "2000"),
        flag("kube-api-burst", "4000"),
    ]
}

fn scheduler(layout: &Layout) -> Vec<OsString> {
    vec![
        flag("kubeconfig", layout.kubeconfig("kube-scheduler")),
        flag("secure-port", "0"),
        flag("bind-address", "127.0.0.1"),
        flag("leader-elect", "false"),
        flag("kube-api-qps", "1000"),
        flag("kube-api-burst", "2000"),
    ]
}

fn kwok(layout: &Layout) -> Vec<OsString> {
    vec![
        flag("kubeconfig", layout.kubeconfig("kwok")),
        flag("config", layout.stages()),
        flag("manage-all-nodes", "true"),
        // Without leases the node lifecycle controller calls the nodes dead after 40 s. Short ones,
        // because each kwok is another holder: one that was killed and started again does nothing
        // until the leases of the former one end.
        flag("node-lease-duration-seconds", "10"),
        flag("cidr", PODS),
        flag("node-ip", NODE),
    ]
}
