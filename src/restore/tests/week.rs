//! Generates a week of ordinary work in healthy tenants, each with a shop and a replicated database.

use fastrand::Rng;
use serde_json::{Value, json};

use super::cluster::{Cluster, SITES};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::details::Writer;

pub const DATABASE: &str = "StatefulSet.apps/db";
pub const AUTOSCALER: &str = "HorizontalPodAutoscaler.autoscaling/db";
pub const INGRESS: &str = "Ingress.networking.k8s.io/shop";
pub const RESET: &str = "CronJob.batch/reset";
pub const POLICY: &str = "NetworkPolicy.networking.k8s.io/shop";
pub const OPERATED: &str = "CassandraDatacenter.cassandra.datastax.com/events";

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

    fn route(&mut self, object: &str, host: &str, service: &str) {
        let paths = json!([{"path": "/", "backend": {"service": {"name": service}}}]);
        self.spec(object, &json!({"rules": [{"host": host, "http": {"paths": paths}}]}));
    }

    /// Returns the host and the Service of the shop's route.
    fn entrance(&self) -> [String; 2] {
        let rule = &self.get(INGRESS)["spec"]["rules"][0];
        [&rule["host"], &rule["http"]["paths"][0]["backend"]["service"]["name"]]
            .map(|it| it.as_str().unwrap().to_owned())
    }

    /// A product has its own route, unlike a preview.
    fn launch(&mut self, app: &str, name: &str) {
        self.release_of(app, name);
        self.route(
            &format!("Ingress.networking.k8s.io/{name}"),
            &format!("{name}.{}", self.site),
            name,
        );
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
                2 => self.route(INGRESS, self.site, "shop"),
                3 => {
                    self.release("cache");
                    self.spec(RESET, &json!({"schedule": "@daily", "suspend": false}));
                    self.spec(POLICY, &json!({"ingress": [{"from": "anywhere"}]}));
                    self.spec(OPERATED, &json!({"size": 1, "stopped": true}));
                }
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

    fn work(&mut self, random: &mut Rng, moves_routes: bool) {
        let [host, service] = &self.entrance();
        let service = &format!("Service/{service}");
        let track = self.get(service)["spec"]["selector"]["track"].take();
        let shop = &format!("Deployment.apps/{}", track.as_str().unwrap());
        let members = self.get(DATABASE)["spec"]["replicas"].as_i64().unwrap();
        let name = &format!("v{}", self.cluster.second);

        match random.u8(..19) {
            0 => self.spec(shop, &json!({"template": {"spec": {"hostname": name}}})),
            1 => self.apply("ConfigMap/settings", &json!({"data": {"release": name}})),
            2 => {
                self.apply(&format!("Deployment.apps/preview-{name}"), &workload("shop", "preview"))
            }
            3 => self.launch("billing", &format!("billing-{name}")),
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
                self.spec(service, &json!({"selector": {"track": name}}));
                self.cluster.second += 600;
                self.delete(shop);
            }
            9 => self.launch("shop", &format!("store-{name}")),
            10 => self.release_of("shop", &format!("preview-{name}")),
            // The old pool is gone afterwards.
            11 => self
                .spec(DATABASE, &json!({"template": {"spec": {"nodeSelector": {"pool": name}}}})),
            12 | 13 if !moves_routes => {}
            12 => {
                self.release_of("shop", name);
                self.cluster.second += 600;
                self.route(INGRESS, host, name);
                self.cluster.second += 600;
                self.spec(shop, &json!({"replicas": 0}));
            }
            13 => {
                self.route(INGRESS, name, &service["Service/".len()..]);
                let other = SITES.into_iter().find(|it| *it != self.site).unwrap();
                let mut buyer = Team { cluster: self.cluster, site: other };
                let bought = &format!("bought-{name}");
                buyer.cluster.second += 600;
                buyer.release_of("billing", bought);
                buyer.route(&format!("Ingress.networking.k8s.io/{bought}"), host, bought);
            }
            14 => self.spec(RESET, &json!({"suspend": true})),
            15 => self.spec(POLICY, &json!({"ingress": [{"from": name}]})),
            16 => self.spec(OPERATED, &json!({"stopped": false})),
            17 => {
                let size = self.get(OPERATED)["spec"]["size"].as_i64().unwrap();
                self.spec(OPERATED, &json!({"size": size + 1}));
            }
            _ => self.delete("ConfigMap/settings"),
        }
    }

    /// Acts as the operator of the custom resource.
    fn operate(&mut self) {
        let spec = &self.get(OPERATED)["spec"];
        let owner = json!({"apiVersion": "cassandra.datastax.com/v1", "kind": "CassandraDatacenter", "name": "events", "controller": true});
        let mut set = workload("events", "events");
        let patch = json!({"metadata": {"ownerReferences": [owner]}, "spec": {
            "replicas": if spec["stopped"] == true { Some(0) } else { spec["size"].as_i64() },
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
        }});
        json_patch::merge(&mut set, &patch);
        self.cluster.patch(&key(self.site, "StatefulSet.apps/events"), Some(&set), None);
    }

    /// Acts as the StatefulSet's controller and the provisioner.
    fn provide_claims(&mut self, set: &str) {
        for ordinal in
            0..self.get(&format!("StatefulSet.apps/{set}"))["spec"]["replicas"].as_i64().unwrap()
        {
            let claim = key(self.site, &format!("PersistentVolumeClaim/data-{set}-{ordinal}"));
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

/// Also returns the objects of a backup from the middle of the week. Without `moves_routes`, the Service `shop` stays the entrance.
pub fn generate(seed: u64, moves_routes: bool) -> (Cluster, Vec<Value>) {
    let random = &mut Rng::with_seed(seed);
    let mut cluster = Cluster { is_healthy: true, ..Cluster::default() };
    let mut backup = vec![];
    for day in 0..=7 {
        for site in SITES {
            let mut team = Team { cluster: &mut cluster, site };
            if day == 0 {
                team.onboard(random)
            } else {
                team.work(random, moves_routes)
            }
            team.operate();
            ["db", "events"].into_iter().for_each(|it| team.provide_claims(it));
        }
        backup.extend(cluster.objects.values().filter(|_| day == 3).cloned());
        cluster.second += 86_400;
    }
    (cluster, backup)
}
