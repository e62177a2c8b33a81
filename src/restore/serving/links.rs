//! Reads from an object where it sends a request, and what its Pods need. Pure.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;
use serde_json::Value;

use crate::cluster::objects::disks::volumes::claim_templates;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::last_write;
use crate::cluster::objects::request_path::items;
use crate::kinds::Time;

/// cert-manager adds a route with this label while it orders a certificate.
const LABEL_SOLVER: &str = "acme.cert-manager.io/http01-solver";
/// With this name of a port, an annotation tells the AWS load balancer what to do.
const PORT_OF_ANNOTATION: &str = "use-annotation";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(untagged)]
pub enum Port {
    Number(i64),
    Name(String),
}

impl Port {
    pub fn of(value: &Value) -> Option<Self> {
        Self::deserialize(value).ok()
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

pub struct Route {
    pub key: ObjectKey,
    /// When its spec or its metadata last changed.
    pub written: Option<Time>,
    /// Empty if it leads to no Service of its own namespace, or if its kind is not followed.
    pub backends: Vec<Backend>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Backend {
    pub service: ObjectKey,
    pub port: Option<Port>,
    /// Whether the Service has had a ready endpoint, even if it is gone now.
    pub has_served: bool,
}

impl Route {
    pub fn of(live: &Value) -> Option<Self> {
        let key = ObjectKey::of(live)?;
        if live["metadata"]["labels"][LABEL_SOLVER].is_string() {
            return None;
        }

        let namespace = key.namespace.as_deref();
        let backend = |name: &Value, port: Option<Port>| {
            let service = ObjectKey::new("", "Service", namespace, name.as_str()?);
            Some(Backend { service, port, has_served: false })
        };
        let rules = items(&live["spec"]["rules"]);

        let paths = rules.clone().flat_map(|rule| items(&rule["http"]["paths"]));
        let of_ingress = paths
            .map(|path| &path["backend"]["service"])
            .chain([&live["spec"]["defaultBackend"]["service"]])
            .filter(|it| it["port"]["name"] != PORT_OF_ANNOTATION)
            .filter_map(|it| {
                let port = Port::of(&it["port"]["number"]).or(Port::of(&it["port"]["name"]));
                backend(&it["name"], port)
            });
        let of_gateway = rules
            .flat_map(|rule| items(&rule["backendRefs"]))
            .filter(|it| it["kind"].as_str().is_none_or(|kind| kind == "Service"))
            .filter(|it| it["namespace"].as_str().is_none_or(|name| Some(name) == namespace))
            .filter(|it| it["weight"] != 0)
            .filter_map(|it| backend(&it["name"], Port::of(&it["port"])));

        let backends = Vec::from_iter(BTreeSet::from_iter(of_ingress.chain(of_gateway)));
        Some(Self { key, written: last_write(live), backends })
    }
}

pub struct ServicePort {
    pub number: i64,
    pub name: Option<String>,
    pub target: Port,
}

impl ServicePort {
    pub fn of(port: &Value) -> Option<Self> {
        let number = port["port"].as_i64()?;
        Some(Self {
            number,
            name: port["name"].as_str().map(str::to_owned),
            target: Port::of(&port["targetPort"]).unwrap_or(Port::Number(number)),
        })
    }

    pub fn is(&self, port: &Port) -> bool {
        match port {
            Port::Number(number) => self.number == *number,
            Port::Name(name) => self.name.as_ref() == Some(name),
        }
    }
}

/// Returns the ports that the containers of a Pod declare or probe.
pub fn ports_of(pod_spec: &Value) -> Vec<Port> {
    let mut all = vec![];
    for container in items(&pod_spec["containers"]).chain(items(&pod_spec["initContainers"])) {
        let declared =
            items(&container["ports"]).flat_map(|it| [&it["containerPort"], &it["name"]]);
        let probes = ["readinessProbe", "livenessProbe", "startupProbe"].map(|it| &container[it]);
        let probed = probes.into_iter().flat_map(|probe| {
            ["httpGet", "tcpSocket", "grpc"].map(|handler| &probe[handler]["port"])
        });
        all.extend(declared.chain(probed).filter_map(Port::of));
    }
    all
}

/// An object, or one of its keys, without which a Pod cannot start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodNeed {
    pub object: ObjectKey,
    pub key: Option<String>,
}

pub fn needs_of(workload: &Value) -> Vec<PodNeed> {
    let namespace = workload["metadata"]["namespace"].as_str();
    let spec = &workload["spec"]["template"]["spec"];
    let mut all = BTreeSet::new();
    let mut add = |kind: &str, source: &Value, name_field: &str| {
        let Some(name) = source[name_field].as_str() else { return };
        if source["optional"] == true {
            return;
        }
        let object = ObjectKey::new("", kind, namespace, name);
        let keys = items(&source["items"]).chain([source]).filter_map(|it| it["key"].as_str());
        all.extend(keys.map(|key| PodNeed { object: object.clone(), key: Some(key.to_owned()) }));
        all.insert(PodNeed { object, key: None });
    };

    add("ServiceAccount", spec, "serviceAccountName");
    for container in items(&spec["containers"]).chain(items(&spec["initContainers"])) {
        for variable in items(&container["env"]) {
            add("ConfigMap", &variable["valueFrom"]["configMapKeyRef"], "name");
            add("Secret", &variable["valueFrom"]["secretKeyRef"], "name");
        }
        for source in items(&container["envFrom"]) {
            add("ConfigMap", &source["configMapRef"], "name");
            add("Secret", &source["secretRef"], "name");
        }
    }

    // A StatefulSet replaces the volume that has the name of one of its templates.
    let templates = claim_templates(workload);
    let volumes = items(&spec["volumes"]).filter(|it| templates.iter().all(|of| it["name"] != *of));
    for volume in volumes {
        add("ConfigMap", &volume["configMap"], "name");
        add("Secret", &volume["secret"], "secretName");
        add("PersistentVolumeClaim", &volume["persistentVolumeClaim"], "claimName");
        for source in items(&volume["projected"]["sources"]) {
            add("ConfigMap", &source["configMap"], "name");
            add("Secret", &source["secret"], "name");
        }
    }
    Vec::from_iter(all)
}
