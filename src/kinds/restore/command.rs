//! The commands that messages advise. A rollback cannot be built without its backup and its PVCs, because the
//! newest backup often has the damage.

use std::fmt;

use serde_json::json;

use super::data::DataSource;
use super::{ObjectSelector, OnConflict, RestoreSpec};
use crate::kinds::format::{shell_word, site_argument};
use crate::kinds::time::Time;

/// The start of every command of the plugin.
pub(crate) const PLUGIN: &str = "kubectl reprieve";

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Command<'a> {
    /// Restores what is missing, by default from the newest backup.
    Restore {
        id: &'a str,
        at: Option<Time>,
    },
    /// Restores one object from the newest backup that has it.
    RestoreObject {
        id: &'a str,
        at: Option<Time>,
        object: String,
    },
    /// Like `Restore`, with the options of an earlier Restore.
    Retry {
        id: &'a str,
        at: Option<Time>,
        spec: &'a RestoreSpec,
    },
    /// Gives these PVCs the data of the backup with this time.
    Rollback {
        id: &'a str,
        at: Time,
        claims: Vec<String>,
    },
    /// Repeats a rollback of several Sites for these.
    RollbackOf {
        ids: Vec<&'a str>,
        spec: &'a RestoreSpec,
    },
    /// Binds the volumes that these PVCs had in that backup. A terminating PVC keeps its own, and needs no time.
    Rebind {
        id: &'a str,
        at: Option<Time>,
        claims: Vec<String>,
    },
    /// Restores a PVC, or one path of it, from the backup with this time into a new PVC.
    RestoreVolume {
        id: &'a str,
        at: Time,
        claim: &'a str,
        into: String,
        path: Option<&'a str>,
    },
    /// Finds the backups that have a path.
    FindFile {
        id: &'a str,
        claim: &'a str,
        path: &'a str,
    },
    /// Reverses a rollback.
    Undo {
        restore: &'a str,
    },
    /// Reverses entries of the timeline. `site_ids` is empty for all their Sites.
    UndoEntries {
        ids: Vec<String>,
        site_ids: &'a [&'a str],
        flags: UndoFlags,
    },
    Cancel {
        request: &'a str,
    },
    /// Gives these retained volumes back to their PVCs.
    FromBin {
        id: &'a str,
        volumes: Vec<String>,
    },
    Explain {
        restore: &'a str,
    },
    /// Creates the cluster-scoped objects that a Restore has found missing.
    CreateMissing {
        restore: &'a str,
    },
    Timeline {
        id: &'a str,
    },
    /// Shows the Pods of a namespace with their events.
    Pods {
        namespace: &'a str,
    },
    /// Makes a member of a database copy the data of the others.
    Rebuild {
        namespace: &'a str,
        pod: &'a str,
        claims: Vec<String>,
    },
    /// Lists the files of a PVC that no Pod uses.
    Files {
        namespace: &'a str,
        claim: &'a str,
    },
    /// Lists the volumes that are kept for a Site.
    Bin {
        id: &'a str,
    },
    HelmRollback {
        release: &'a str,
        revision: u64,
        namespace: &'a str,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UndoFlags {
    pub remove_added: bool,
    pub revert: bool,
}

impl fmt::Display for Command<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of_site = |verb: &str, id: &str, at: Option<Time>| {
            let at = at.map(|it| format!(" --at {it}")).unwrap_or_default();
            format!("{PLUGIN} {verb} {}{at}", site_argument(id))
        };
        let each = |flag: &str, names: &[String]| {
            String::from_iter(names.iter().map(|name| format!(" --{flag} {name}")))
        };

        f.write_str(&match self {
            Self::Restore { id, at } => of_site("restore site", id, *at),
            Self::RestoreObject { id, at, object } => {
                of_site("restore site", id, *at) + " --object " + &shell_word(object)
            }
            Self::Retry { id, at, spec } => {
                of_site("restore site", id, *at) + &restore_flags(spec).0
            }
            Self::Rollback { id, at, claims } => {
                of_site("rollback", id, Some(*at)) + &each("claim", claims)
            }
            Self::RollbackOf { ids, spec } => {
                let ids = Vec::from_iter(ids.iter().map(|it| site_argument(it))).join(" ");
                format!("{PLUGIN} rollback {ids}{}", rollback_flags(spec))
            }
            Self::Rebind { id, at, claims } => {
                of_site("rollback", id, *at) + &each("claim", claims) + " --from=volume"
            }
            Self::RestoreVolume { id, at, claim, into, path } => {
                let path = path.map(|it| format!(" --path={}", shell_word(it))).unwrap_or_default();
                format!("{} --claim {claim} --into {into}{path}", of_site("restore-volume", id, Some(*at)))
            }
            Self::FindFile { id, claim, path } => {
                let path = shell_word(&format!("/{}", path.trim_start_matches('/')));
                format!("{} --claim {claim} --find {path}", of_site("backup files", id, None))
            }
            Self::FromBin { id, volumes } => {
                of_site("bin restore", id, None) + &each("volume", volumes)
            }

            Self::Undo { restore } => format!("{PLUGIN} rollback --undo {restore}"),
            Self::UndoEntries { ids, site_ids, flags } => {
                let mut command = format!("{PLUGIN} undo {}", ids.join(" "));
                command.extend(site_ids.iter().map(|id| format!(" --site={}", site_argument(id))));
                command.extend(flags.remove_added.then_some(" --remove-added"));
                command.extend(flags.revert.then_some(" --revert"));
                command
            }
            Self::Cancel { request } => format!("{PLUGIN} cancel {request}"),
            Self::Explain { restore } => format!("{PLUGIN} explain restore/{restore}"),
            Self::CreateMissing { restore } => format!(
                "kubectl get restore {restore} -o jsonpath='{{.status.missing.manifests}}' | kubectl create -f -"
            ),
            Self::Timeline { id } => of_site("timeline", id, None),
            Self::Pods { namespace } => format!("kubectl describe pods -n {namespace}"),
            Self::Rebuild { namespace, pod, claims } => {
                format!("kubectl delete -n {namespace} pvc/{} pod/{pod}", claims.join(" pvc/"))
            }
            Self::Files { namespace, claim } => {
                let mount = json!({"name": "left", "mountPath": "/left", "readOnly": true});
                let volume = json!({"name": "left", "persistentVolumeClaim": {"claimName": claim}});
                let pod = json!({"spec": {"containers": [{"name": "left", "volumeMounts": [mount]}], "volumes": [volume]}});
                format!(
                    "kubectl run left -n {namespace} --rm -i --restart=Never --image=busybox \
                     --override-type=strategic --overrides='{pod}' --command -- ls -lR /left"
                )
            }
            Self::Bin { id } => of_site("bin ls", id, None),
            Self::HelmRollback { release, revision, namespace } => {
                format!("helm rollback {} {revision} -n {namespace}", shell_word(release))
            }
        })
    }
}

fn rollback_flags(spec: &RestoreSpec) -> String {
    let rollback = spec.rollback.clone().unwrap_or_default();
    let at = spec.source.sites.as_ref().and_then(|it| it.at_time);

    let mut text = String::from_iter(at.map(|it| format!(" --at {it}")));
    text.extend(rollback.undo.map(|it| format!(" --undo {it}")));
    text.extend(rollback.claims.iter().map(|it| format!(" --claim {}", shell_word(&it.claim))));
    text + &restore_flags(&RestoreSpec { dry_run: false, ..spec.clone() }).0
}

/// Returns the flags of `restore` for the options of a spec, and whether they express all of them.
pub(crate) fn restore_flags(spec: &RestoreSpec) -> (String, bool) {
    // A new field does not compile until it is decided here.
    let RestoreSpec {
        source: _,
        parallelism: _,
        cancel: _,
        confirm_plan: _,
        dry_run,
        report,
        rollback,
        volume,
        on_conflict,
        include,
        exclude,
        revert,
        replace,
        r#move,
        include_purged,
        accept_data_loss,
        run_hooks,
        data,
    } = spec;
    let data = data.clone().unwrap_or_default();
    let mut is_whole = report.is_none() && rollback.is_none() && volume.is_none();

    let mut text = String::new();
    for (flag, selectors) in [("object", include), ("exclude", exclude)] {
        for argument in selectors.iter().flatten().map(ObjectSelector::as_argument) {
            is_whole &= argument.is_some();
            text.extend(argument.map(|it| format!(" --{flag}={it}")));
        }
    }
    if let Some(from) = data.from.filter(|it| *it != DataSource::Best) {
        text += &format!(" --from={from:?}").to_lowercase();
    }
    for (old, new) in &data.storage_classes {
        text += &format!(" --storage-class={}", shell_word(&format!("{old}={new}")));
    }
    text.extend(run_hooks.map(|it| format!(" --run-hooks={it}")));

    let switches = [
        (" --on-conflict=skip", *on_conflict == OnConflict::Skip),
        (" --move", *r#move),
        (" --revert", *revert),
        (" --replace", *replace),
        (" --include-purged", *include_purged),
        (" --attach-disks", data.attach_disks),
        (" --load-dumps", data.load_dumps),
        (" --accept-data-loss", *accept_data_loss),
        (" --skip-safety-backup", data.skip_safety_backup),
        (" --dry-run", *dry_run),
    ];
    text.extend(switches.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
    (text, is_whole)
}

impl ObjectSelector {
    /// Returns the value of `--object`, quoted for a shell. Only a manifest can express some selectors.
    pub(crate) fn as_argument(&self) -> Option<String> {
        let Self { group, kind, namespace, name } = self;
        let mut text = kind.clone().filter(|_| namespace.is_none() || name.is_some())?;
        text.extend(group.iter().map(|group| format!(".{group}")));
        text.extend(namespace.iter().chain(name).map(|part| format!("/{part}")));
        Some(shell_word(&text))
    }
}
