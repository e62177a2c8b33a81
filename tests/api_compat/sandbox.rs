//! The structs and enums of `reprieve::sandbox` in release 66691e3. Never edit this file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use chrono::{DateTime, Utc};
use reprieve::sandbox::audit::AuditUser;
use reprieve::sandbox::certs::Identity;
use reprieve::sandbox::process::{Condition, Spec};
use reprieve::sandbox::proxy::{Call, Fault, Verb};
use reprieve::sandbox::{AuditRecord, Options, Program, Progress};
use serde_json::Value;

structs! {
    AuditUser { name: String, groups: Vec<String>, credential: String }
    AuditRecord { id: String, time: DateTime<Utc>, took: Duration, stage: String, verb: String,
        uri: String, user: AuditUser, impersonated: Option<AuditUser>, user_agent: String,
        group: String, resource: String, subresource: String, namespace: String, name: String,
        code: u16, message: String, dry_run: bool, annotations: BTreeMap<String, String>,
        request: Value, response: Value }
    Identity { certificate: String, key: String }
    Options { dir: Option<PathBuf>, reprieve: PathBuf, nodes: usize, name: String,
        static_manifests: Option<PathBuf>, progress: Progress }
    Spec { name: String, program: PathBuf, args: Vec<OsString> }
    Call { number: usize, verb: Verb, uri: String, group: String, resource: String,
        subresource: String, namespace: String, name: String, dry_run: bool, user_agent: String,
        body: Value, fault: Option<String>, code: u16 }
}

enums! {
    Program { Etcd, ApiServer, ControllerManager, Scheduler, Kwok, Kubectl }
    Condition { Running, Paused, Stopped }
    Progress { Quiet, Visible }
    Verb { Get, List, Watch, Create, Update, Patch, Apply, Delete }
    Fault { Answer(..), AnswerAfter(..), Reset, ResetAfter, Truncate, Delay(..), Trickle(..),
        Swallow, Hold, HoldAnswer, Freeze, DropEvents(..), MergeEvents(..), GoneAfter(..) }
}
