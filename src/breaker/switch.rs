//! Writes the ClusterRole that the guard's freeze policy consults, and tests its effect.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cluster::objects::breaker::BreakerState;
use crate::cluster::objects::untyped;
use crate::cluster::runtime::guard::probe_freeze;
use crate::cluster::{Context, Result};
use crate::fleet::Fleet;
use crate::kinds::{Breaker, ConditionStatus, Reason, names};

/// The role is written and tested this often, in case something has changed it.
const INTERVAL: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(3);
/// The API server's authorizer has seen a change after this time.
const SETTLE: Duration = Duration::from_millis(500);

pub struct Switch {
    /// What the role has, if it exists.
    written: Option<Value>,
    write_due: Instant,
    probe_due: Instant,
    may_freeze: bool,
    /// The condition `FreezeWorks`.
    pub works: Option<(ConditionStatus, Reason, String)>,
}

impl Switch {
    /// Whether a freeze is possible, and this process has not tested it yet. The last result then stays in the status.
    pub fn is_untested(&self) -> bool {
        self.may_freeze && self.works.is_none()
    }

    pub fn new(exists: bool) -> Self {
        Self {
            written: exists.then_some(Value::Null),
            write_due: Instant::now(),
            probe_due: Instant::now(),
            may_freeze: false,
            works: None,
        }
    }

    pub async fn set(
        &mut self,
        ctx: &Context,
        fleet: &Fleet,
        state: &BreakerState,
        settings: Option<&Breaker>,
        is_stopped: bool,
    ) -> Result<()> {
        let may_freeze = state.is_frozen() || settings.is_some_and(Breaker::freezes);
        self.may_freeze = may_freeze;
        let is_due = Instant::now() >= self.write_due && may_freeze;
        let role = role(state, settings, may_freeze, is_stopped);
        if self.written.as_ref().map_or(settings.is_some(), |last| *last != role || is_due) {
            if let Err(error) = write(ctx, &role, may_freeze).await {
                self.works = may_freeze.then(|| {
                    (ConditionStatus::False, Reason::FreezeNotEnforced, error.to_string())
                });
                return Err(error);
            }
            (self.written, self.write_due, self.probe_due) =
                (Some(role), Instant::now() + INTERVAL, Instant::now() + SETTLE);
        }
        if !may_freeze {
            self.works = None;
        } else if Instant::now() >= self.probe_due {
            let (status, ..) = self.works.insert(probe(ctx, fleet).await);
            self.probe_due =
                Instant::now() + if *status == ConditionStatus::True { INTERVAL } else { RETRY };
        }
        Ok(())
    }
}

/// The resource `freezes` does not exist. The verb is one that the operator has on every resource, so that it may grant it.
fn role(
    state: &BreakerState,
    settings: Option<&Breaker>,
    may_freeze: bool,
    is_stopped: bool,
) -> Value {
    let exempt =
        settings.iter().flat_map(|it| &it.exempt_users).map(|user| format!("except:{user}"));
    let all = Vec::from_iter(exempt.chain([if is_stopped { "all" } else { "probe" }.to_owned()]));
    let rule = json!({ "apiGroups": [names::GROUP], "resources": ["freezes"], "verbs": ["create"], "resourceNames": all });
    let mut role = state.role();
    role["rules"] = Value::from_iter(may_freeze.then_some(rule));
    role
}

async fn write(ctx: &Context, role: &Value, may_freeze: bool) -> Result<()> {
    untyped::put(&ctx.client, role).await?;
    // The ServiceAccount need not exist.
    let binding = json!({
        "apiVersion": role["apiVersion"], "kind": "ClusterRoleBinding", "metadata": { "name": names::BREAKER },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": names::BREAKER },
        "subjects": [{ "kind": "ServiceAccount", "namespace": names::OPERATOR_NAMESPACE, "name": names::BREAKER }],
    });
    if may_freeze { untyped::put(&ctx.client, &binding).await } else { Ok(()) }
}

async fn probe(ctx: &Context, fleet: &Fleet) -> (ConditionStatus, Reason, String) {
    let untested = |why: &str| {
        (ConditionStatus::Unknown, Reason::Progressing, format!("the freeze is untested: {why}"))
    };
    let namespace = {
        let rows = fleet.rows();
        rows.namespaces
            .iter()
            .find(|(name, it)| {
                it.site.is_some() && !it.terminating && rows.accounts.get(name).is_some()
            })
            .map(|it| it.0.clone())
    };
    let Some(namespace) = namespace else { return untested("no Site has a namespace") };
    match tokio::time::timeout(RETRY, probe_freeze(ctx, &namespace)).await {
        Ok(Ok(true)) => (ConditionStatus::True, Reason::GuardInPlace, "a freeze works: the guard refused a test deletion".to_owned()),
        Ok(Ok(false)) => (ConditionStatus::False, Reason::FreezeNotEnforced, "a freeze does not work: the guard allowed a test deletion. Reinstall the guard, and remove any wildcard grant to all ServiceAccounts".to_owned()),
        Ok(Err(error)) => untested(&error.to_string()),
        Err(_) => untested("the API server did not respond"),
    }
}
