//! Runs `reprieve check-files` on a scratch PVC, with the operator's own image.

use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::files::Task;
use super::run::{Run, Stop};
use crate::cluster::objects::disks::warnings::{says_not_found, volume_warnings};
use crate::cluster::objects::untyped;
use crate::cluster::runtime::schedule::hash;
use crate::hooks::job::{pod_problem, pod_summary};
use crate::kinds::names::{APP_ACCOUNT, OPERATOR_NAMESPACE};

const MOUNT: &str = "/volume";
const USER: u32 = 65532;

/// The operator's Pod. Its image and placement are known to work in this cluster.
pub struct Template(Value);

impl Template {
    /// Also copies the Pod's pull Secrets into the scratch namespace.
    pub async fn prepare(run: &Run<'_>) -> Result<Self, Stop> {
        let client = &run.ctx.client;
        let pod = match std::env::var("POD_NAME") {
            Ok(name) => untyped::get(client, "Pod", Some(OPERATOR_NAMESPACE), &name).await?,
            Err(_) => None,
        };
        let Some(pod) = pod else {
            let cause = "the operator does not run in a Pod, so it has no image for the test";
            return Err(Stop::failed(
                cause,
                "Install Reprieve with its image. See docs/install.md",
            ));
        };

        for reference in pod["spec"]["imagePullSecrets"].as_array().into_iter().flatten() {
            let Some(name) = reference["name"].as_str() else { continue };
            if let Some(secret) =
                untyped::get(client, "Secret", Some(OPERATOR_NAMESPACE), name).await?
            {
                run.create("Secret", name, secret).await?;
            }
        }
        Ok(Self(pod))
    }

    /// Runs a Pod to its end, and deletes it. The Pod for [`Task::Use`] keeps running.
    pub async fn run(&self, run: &Run<'_>, task: Task, claim: &str) -> Result<(), Stop> {
        let name = format!("{task:?}").to_lowercase();
        let seed = hash(&run.site.uid().unwrap_or_default()).to_string();
        let args = ["check-files", MOUNT, "--task", &name, "--seed", &seed];
        run.create("Pod", &name, json!({ "spec": self.spec(&args, claim) })).await?;

        if task == Task::Use {
            return wait_for_phase(run, &name, claim, "Running").await;
        }
        wait_for_phase(run, &name, claim, "Succeeded").await?;
        Ok(run.remove("Pod", &name).await?)
    }

    /// The Pod meets the Pod Security Standard `restricted`.
    fn spec(&self, args: &[&str], claim: &str) -> Value {
        let own = &self.0["spec"];
        let mut containers = own["containers"].as_array().into_iter().flatten();
        let container =
            containers.find(|it| it["name"] == "reprieve").unwrap_or(&own["containers"][0]);
        // OpenShift assigns the IDs from the range of each namespace.
        let user = self.0["metadata"]["annotations"]["openshift.io/scc"].is_null().then_some(USER);

        json!({
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
            "serviceAccountName": APP_ACCOUNT, "automountServiceAccountToken": false,
            "imagePullSecrets": own["imagePullSecrets"],
            "nodeSelector": own["nodeSelector"], "tolerations": own["tolerations"],
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": user, "runAsGroup": user, "fsGroup": user,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": claim } }],
            "containers": [{
                "name": "files", "args": args,
                "image": container["image"], "imagePullPolicy": container["imagePullPolicy"],
                "resources": {
                    "requests": { "cpu": "10m", "memory": "32Mi" },
                    "limits": container["resources"]["limits"],
                },
                "securityContext": {
                    "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
                    "capabilities": { "drop": ["ALL"] },
                },
                "terminationMessagePolicy": "FallbackToLogsOnError",
                "volumeMounts": [{ "name": "data", "mountPath": MOUNT }],
            }],
        })
    }
}

async fn wait_for_phase(run: &Run<'_>, name: &str, claim: &str, wanted: &str) -> Result<(), Stop> {
    loop {
        let pod =
            run.get("Pod", name).await?.ok_or_else(|| Stop::because("its Pod was deleted"))?;
        let pods = std::slice::from_ref(&pod);
        let problem = pod_problem(pods).unwrap_or_else(|| pod_summary(pods));

        match pod["status"]["phase"].as_str() {
            Some(phase) if phase == wanted => return Ok(()),
            Some("Failed") => {
                let end = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
                let output = end["message"].as_str().or(pod["status"]["message"].as_str());
                return Err(Stop::because(
                    output.unwrap_or(&problem).trim().trim_start_matches("error: "),
                ));
            }
            _ => {}
        }

        let live = run.get("PersistentVolumeClaim", claim).await?.unwrap_or_default();
        let volume = live["spec"]["volumeName"].as_str();
        let warnings = volume_warnings(&run.ctx.client, &run.name).await;
        if let Some(lost) =
            volume.and_then(|it| warnings.about_volume(it)).filter(|it| says_not_found(it))
        {
            return Err(Stop::because(format!("the disk no longer exists: {lost}")));
        }
        run.pause(warnings.about(claim, volume).or(Some(problem))).await;
    }
}
