//! Generates a week of ordinary work in healthy tenants, each with a shop and a replicated database.

use fastrand::Rng;
use serde_json::{Value, json};

use super::cluster::{Cluster, SITES};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::details::Writer;

pub const DATABASE: &str = "StatefulSet.apps/db";
pub const AUTOSCALER: &str = "HorizontalPodAutoscaler.autoscaling/db";
pub const INGRESS: &str = "Ingress.networking.k8s.io/shop";

pub fn key(site: &str, object: &str) -> ObjectKey {
    object.replace('/', &format!("/{site}/")).parse().unwrap()
}

fn workload(app: &str, track: &str) -> Value {
    let pod = json!({"metadata": {"labels": {"app": app, "track": track}}, "spec": {"containers": [{"name": "main", "image": app}]}});
    json!({"spec": {"replicas": 2, "template": pod}, "status": {"readyReplicas": 2}})
}

struct Team<'a> {
    cluster: &'a mut Cluster,
    site: &'a str,
}

impl Team<'_> {
    fn get(&self, object: &str) -> Value {
        self.cluster.objects.get(&key(self.site, object)).cloned().unwrap_or_default()
    }

    fn apply(&mut self, object: &str, patch: &Value) {
        let mut after = self.get(object);
        json_patch::merge(&mut after, patch);
        if after != self.get(object) {
            self.cluster.patch(
                &key(self.site, object),
                Some(patch),
                Some(Writer::Manager("helm".into())),
            );
        }
    }

    fn spec(&mut self, object: &str, spec: &Value) {
        self.apply(object, &json!({"spec": spec}));
    }

    fn delete(&mut self, object: &str) {
        if self.get(object).is_object() {
            self.cluster.patch(&key(self.site, object), None, Some(Writer::Unknown));
        }
    }

    fn release(&mut self, name: &str) {
        self.release_of(name, name);
    }

    fn release_of(&mut self, app: &str, name: &str) {
        self.apply(&format!("Deployment.apps/{name}"), &workload(app, name));
        self.spec(&format!("Service/{name}"), &json!({"selector": {"app": app, "track": name}}));
    }

    /// Some teams install everything at once, and others step by step.
    fn onboard(&mut self, random: &mut Rng) {
        let mut steps = [0, 1, 2, 3, 4, 5];
        random.shuffle(&mut steps);
        for step in steps {
            self.cluster.second += [0, 0, 600][random.usize(..3)];
            match step {
                0 => self.release("shop"),
                1 => self.spec("Service/db", &json!({"selector": {"app": "db"}})),
                2 => self.spec(INGRESS, &json!({"defaultBackend": {"service": {"name": "shop"}}})),
                3 => self.release("cache"),
                4 => self.apply("Deployment.apps/worker", &workload("shop", "worker")),
                _ => {
                    let policy =
                        json!({"whenScaled": if random.bool() { "Delete" } else { "Retain" }});
                    let mut set = workload("db", "db");
                    json_patch::merge(
                        &mut set["spec"],
                        &json!({"serviceName": "db", "volumeClaimTemplates": [{"metadata": {"name": "data"}}], "persistentVolumeClaimRetentionPolicy": policy}),
                    );
                    self.apply(DATABASE, &set);
                }
            }
        }
    }

    fn work(&mut self, random: &mut Rng) {
        let track = self.get("Service/shop")["spec"]["selector"]["track"].take();
        let shop = &format!("Deployment.apps/{}", track.as_str().unwrap());
        let members = self.get(DATABASE)["spec"]["replicas"].as_i64().unwrap();
        let name = &format!("v{}", self.cluster.second);

        match random.u8(..12) {
            0 => self.spec(shop, &json!({"template": {"spec": {"hostname": name}}})),
            1 => self.apply("ConfigMap/settings", &json!({"data": {"release": name}})),
            2 => {
                self.apply(&format!("Deployment.apps/preview-{name}"), &workload("shop", "preview"))
            }
            3 => self.release(&format!("billing-{name}")),
            4 if self.get(AUTOSCALER).is_null() => {
                self.spec(DATABASE, &json!({"replicas": members + 1}))
            }
            4 | 5 => {
                self.spec(AUTOSCALER, &json!({"scaleTargetRef": {"kind": "StatefulSet", "name": "db"}, "minReplicas": members + 1, "maxReplicas": 50}));
                self.cluster.patch(
                    &key(self.site, DATABASE),
                    Some(&json!({"spec": {"replicas": members + 1}})),
                    None,
                );
            }
            6 => self.delete(&format!("PersistentVolumeClaim/data-db-{}", random.i64(0..members))),
            7 => {
                for replicas in [0, 2] {
                    self.cluster.second += 600;
                    self.spec(shop, &json!({"replicas": replicas}));
                }
            }
            8 => {
                self.apply(&format!("Deployment.apps/{name}"), &workload("shop", name));
                self.cluster.second += 600;
                self.spec("Service/shop", &json!({"selector": {"track": name}}));
                self.cluster.second += 600;
                self.delete(shop);
            }
            9 => self.release(&format!("shop-api-{name}")),
            10 => self.release_of("shop", &format!("preview-{name}")),
            _ => self.delete("ConfigMap/settings"),
        }
    }

    /// Acts as the StatefulSet's controller and the provisioner.
    fn provide_claims(&mut self) {
        for ordinal in 0..self.get(DATABASE)["spec"]["replicas"].as_i64().unwrap() {
            let claim = key(self.site, &format!("PersistentVolumeClaim/data-db-{ordinal}"));
            let bound = json!({"spec": {"volumeName": format!("pv-{}", self.cluster.revision)}, "status": {"phase": "Bound"}});
            if !self.cluster.objects.contains_key(&claim) {
                self.cluster.patch(
                    &claim,
                    Some(&bound),
                    Some(Writer::Manager("kube-controller-manager".into())),
                );
            }
        }
    }
}

/// Also returns the objects of a backup from the middle of the week.
pub fn generate(seed: u64) -> (Cluster, Vec<Value>) {
    let random = &mut Rng::with_seed(seed);
    let mut cluster = Cluster::default();
    let mut backup = vec![];
    for day in 0..=7 {
        for site in SITES {
            let mut team = Team { cluster: &mut cluster, site };
            if day == 0 {
                team.onboard(random)
            } else {
                team.work(random)
            }
            team.provide_claims();
        }
        backup.extend(cluster.objects.values().filter(|_| day == 3).cloned());
        cluster.second += 86_400;
    }
    (cluster, backup)
}
