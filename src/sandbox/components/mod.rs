//! The flags and credentials of the control plane components. All of them listen only on loopback.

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
use super::node::options as node;
use super::ports::free_address;
use super::process::{Spec, flag};

/// The common name of the CA for users and servers.
pub(super) const AUTHORITY: &str = "reprieve-sandbox";
pub(super) const KWOK_USER: &str = "kwok";

/// The Service CIDR. It is within loopback, so connections to a Service never leave the machine.
/// The default /24 would allow only 254 Services.
const SERVICES: &str = "127.64.0.0/16";
/// The address of the `kubernetes` Service.
const FIRST_SERVICE: &str = "127.64.0.1";
/// The API server rejects loopback addresses for Pods and nodes. This range is reserved for
/// benchmarks (RFC 2544) and is not routed.
const PODS: &str = "198.18.0.0/16";
const NODE: &str = "198.19.0.1";

/// The ports for one start attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    pub etcd: u16,
    pub etcd_http: u16,
    pub etcd_peer: u16,
    pub api_server: u16,
}

impl Ports {
    /// Picks ports that are currently free.
    pub fn free() -> io::Result<Self> {
        let port = || Ok::<u16, io::Error>(free_address()?.port());
        Ok(Self { etcd: port()?, etcd_http: port()?, etcd_peer: port()?, api_server: port()? })
    }
}

/// Writes the keys and certificates of the components, and returns the CA that signs users.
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
        node::FIRST_SERVICE,
    ];
    authority.server("kube-apiserver", &names)?.write(&pki, "apiserver")?;
    // etcd has its own CA, so that cluster users cannot access it. This also rejects the API server
    // of another sandbox if a port is reused.
    let etcd = Authority::new("reprieve-sandbox-etcd")?;
    etcd.write(&pki, "etcd-ca")?;
    etcd.server("etcd", &["localhost", "127.0.0.1"])?.write(&pki, "etcd")?;
    etcd.client("kube-apiserver", &[])?.write(&pki, "etcd-client")?;
    let (private, public) = key_pair()?;
    write_private(&pki.join("service-accounts.key"), &private)?;
    write_private(&pki.join("service-accounts.pub"), &public)?;
    Ok(authority)
}

pub(super) const ADMIN: &str = "admin";

/// Writes a kubeconfig with a separate user for the admin and for each component.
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

/// Returns the command line of a component.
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
        // A separate HTTP port gives gRPC its own server, which is cheaper.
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
        // A sandbox does not need to survive a crash of the machine.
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
        // A loopback address is not a valid endpoint for the `kubernetes` Service, and nothing
        // needs one.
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
        // The default is the node's host name, which would cause a DNS lookup.
        flag("kubelet-preferred-address-types", "InternalIP"),
        flag("allow-privileged", "true"),
        flag("max-requests-inflight", "3000"),
        flag("max-mutating-requests-inflight", "1500"),
        flag("audit-policy-file", layout.audit_policy()),
        flag("audit-log-path", layout.audit_log()),
        // Disable rotation, because tests read the whole file.
        flag("audit-log-maxsize", "0"),
        flag("profiling", "false"),
    ];
    // Set the flag only if needed, because API servers before 1.37 do not support static policies.
    if layout.admission_configuration().is_file() {
        args.push(admission(layout));
    }
    args
}

/// Returns the API server flags for a real node. They override the earlier ones.
pub(super) fn for_real_node() -> Vec<OsString> {
    vec![
        flag("advertise-address", node::ADDRESS),
        flag("endpoint-reconciler-type", "lease"),
        // Such a Pod gets a writable /proc/sys, and its root may be the machine's.
        flag("allow-privileged", "false"),
        flag("service-cluster-ip-range", node::SERVICES),
    ]
}

/// Returns the flag that points the API server at the static admission policies.
pub(super) fn admission(layout: &Layout) -> OsString {
    flag("admission-control-config-file", layout.admission_configuration())
}

fn controller_manager(layout: &Layout) -> Vec<OsString> {
    let pki = layout.pki();
    vec![
        flag("kubeconfig", layout.kubeconfig("kube-controller-manager")),
        // Give each controller its own ServiceAccount, as in a real cluster. This tests what the
        // guard allows the garbage collector and the namespace controller to do.
        flag("use-service-account-credentials", "true"),
        path("service-account-private-key-file", &pki, "service-accounts.key"),
        path("root-ca-file", &pki, "ca.crt"),
        // Disable the unused HTTPS server.
        flag("secure-port", "0"),
        flag("bind-address", "127.0.0.1"),
        // There is only one instance. With leader election, it would exit after a laptop suspend or
        // a paused API server, and nothing would restart it.
        flag("leader-elect", "false"),
        // Tests delete and restore hundreds of sites together, which takes minutes with the
        // defaults.
        flag("concurrent-namespace-syncs", "50"),
        flag("concurrent-deployment-syncs", "50"),
        flag("concurrent-replicaset-syncs", "50"),
        // After a conflict, a PVC is bound only at the next sync. The default period is 15 s.
        flag("pvclaimbinder-sync-period", "2s"),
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
        // Without leases, nodes become NotReady after 40 s. The leases are short because a
        // restarted kwok is idle until those of its predecessor expire.
        flag("node-lease-duration-seconds", "10"),
        flag("cidr", PODS),
        flag("node-ip", NODE),
    ]
}
