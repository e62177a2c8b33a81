//! Changes the Job of a hook so that it writes or receives a dump. Pure.

use serde_json::{Value, json};

use crate::cluster::objects::hold_record::merge;
use crate::kinds::{Hook, names};

/// The volume for restic or for the dump. A template can define it, to give a large dump more room.
const VOLUME: &str = "reprieve-dump";
const DIRECTORY: &str = "/reprieve-dump";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Store the output of the first container's command, with this restic tag.
    Store { tag: String },
    /// Provide the dump in this restic snapshot as a file.
    Load { id: String },
}

pub struct Dump {
    pub task: Task,
    /// The fields of a container that select Reprieve's image.
    pub image: Value,
    /// The environment for restic.
    pub credentials: Value,
}

/// Returns why a hook cannot have its `dump`.
pub fn problem(when: &str, hook: &Hook) -> Option<&'static str> {
    hook.dump.as_ref()?;
    let command = hook.template.spec["template"]["spec"]["containers"][0]["command"].as_array();
    match when {
        "afterSnapshot" => Some("an afterSnapshot hook cannot have a dump; use beforeBackup"),
        "beforeBackup" if command.is_none_or(Vec::is_empty) => {
            Some("a hook that writes a dump must set the command of its first container")
        }
        _ => None,
    }
}

fn prepend(list: &mut Value, items: &[Value]) {
    *list = items.iter().chain(list.as_array().into_iter().flatten()).cloned().collect();
}

impl Dump {
    /// Builds the Secret with the credentials. It has the name of the Job, which owns it.
    pub fn secret(&self, hook: &Hook, job: &str, job_uid: &str) -> Value {
        let owner = json!({ "apiVersion": "batch/v1", "kind": "Job", "name": job, "uid": job_uid });
        let labels = json!({ (names::LABEL_HOOK): hook.name });
        let metadata = json!({ "name": job, "labels": labels, "ownerReferences": [owner] });
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": self.credentials })
    }

    /// Adds an init container and a volume to the Job. A malformed Job is left to the API server.
    pub fn apply(&self, job: &mut Value, name: &str) {
        let credentials = [json!({ "secretRef": { "name": job["metadata"]["name"] } })];
        let Some(pod) = job.pointer_mut("/spec/template/spec") else { return };
        let Some(main) = pod.pointer_mut("/containers/0").filter(|it| it.is_object()) else {
            return;
        };
        let mount = [json!({ "name": VOLUME, "mountPath": DIRECTORY })];
        // What the namespace's policies and quotas accept for the hook, they accept for this container.
        let mut init = json!({
            "name": VOLUME, "volumeMounts": mount,
            "securityContext": main["securityContext"], "resources": main["resources"],
        });
        merge(&mut init, self.image.clone());
        match &self.task {
            // restic writes no snapshot if the command fails, as it would at the end of a pipe.
            Task::Store { tag } => {
                init["args"] = json!(["move", "install", DIRECTORY]);
                let (restic, file) =
                    (format!("{DIRECTORY}/restic"), format!("--stdin-filename={name}"));
                let wrapper = [
                    &restic,
                    "backup",
                    "--no-cache",
                    "--host=reprieve",
                    "--force",
                    "--tag",
                    tag,
                    &file,
                    "--stdin-from-command",
                    "--",
                ];
                prepend(&mut main["command"], &wrapper.map(Value::from));
                prepend(&mut main["envFrom"], &credentials);
                prepend(&mut main["env"], &[json!({ "name": "TMPDIR", "value": DIRECTORY })]);
                prepend(&mut main["volumeMounts"], &mount);
            }
            // The hook starts only when the whole dump is there, and never sees the credentials.
            Task::Load { id } => {
                init["args"] = json!(["move", "fetch-dump", id, name, DIRECTORY]);
                init["envFrom"] = json!(credentials);
                let file =
                    [json!({ "name": "REPRIEVE_DUMP", "value": format!("{DIRECTORY}/{name}") })];
                for list in ["initContainers", "containers"] {
                    let containers =
                        pod.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
                    for container in containers.filter(|it| it.is_object()) {
                        prepend(&mut container["env"], &file);
                        prepend(&mut container["volumeMounts"], &mount);
                    }
                }
            }
        }
        prepend(&mut pod["initContainers"], &[init]);
        if !pod["volumes"].as_array().into_iter().flatten().any(|it| it["name"] == VOLUME) {
            prepend(&mut pod["volumes"], &[json!({ "name": VOLUME, "emptyDir": {} })]);
        }
    }
}
