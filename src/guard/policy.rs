//! Policy names. Each binding has the same name as its policy.

pub const DELETE_ENTITIES: &str = "reprieve-delete-entities";
pub const DELETE_NAMESPACES: &str = "reprieve-delete-namespaces";
pub const NAMESPACE_MARKS: &str = "reprieve-namespace-marks";
pub const DELETE_CRDS: &str = "reprieve-delete-crds";
pub const FREEZE: &str = "reprieve-freeze";
pub const FENCE: &str = "reprieve-fence";
pub const CHANGE_CRDS: &str = "reprieve-change-crds";
pub const DELETE_BACKUPS: &str = "reprieve-delete-backups";
pub const KEPT_VOLUMES: &str = "reprieve-kept-volumes";
pub const KEEP_DISK_ADVICE: &str = "reprieve-keep-disk-advice";
pub const ADVICE: &str = "reprieve-advice";
pub const SNAPSHOTS: &str = "reprieve-snapshots";
pub const PURGE_LEDGER: &str = "reprieve-purge-ledger";
pub const DELETE_KEYS: &str = "reprieve-delete-keys";
pub const OWN_OBJECTS: &str = "reprieve-own-objects";
pub const FINALIZERS: &str = "reprieve-finalizers";
pub const OWNER_REFERENCES: &str = "reprieve-owner-references";
pub const STATUS: &str = "reprieve-status";
pub const RESTORE_MARK: &str = "reprieve-restore-mark";
pub const DRILL_RESTORES: &str = "reprieve-drill-restores";
pub const APPROVALS: &str = "reprieve-approvals";
pub const REQUESTED_BY: &str = "reprieve-requested-by";
pub const TOMBSTONES: &str = "reprieve-tombstones";
pub const LEGAL_HOLD: &str = "reprieve-legal-hold";
pub const WEAKEN: &str = "reprieve-weaken";
pub const POLICY_REFS: &str = "reprieve-policy-refs";
pub const OPERATOR_TOKENS: &str = "reprieve-operator-tokens";
pub const OPERATOR_SECRETS: &str = "reprieve-operator-secrets";
pub const OPERATOR_PODS: &str = "reprieve-operator-pods";
pub const OPERATOR_LIMITS: &str = "reprieve-operator-limits";
pub const APP_ACCOUNTS: &str = "reprieve-app-accounts";
pub const OPERATOR_CREDENTIAL: &str = "reprieve-operator-credential";
pub const SET_REQUESTED_BY: &str = "reprieve-set-requested-by";
pub const SET_DEFAULTS: &str = "reprieve-set-defaults";
/// Installed only in the mode `Warn`.
pub const WARN_NAMESPACES: &str = "reprieve-warn-namespaces";
