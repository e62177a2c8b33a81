//! Finds out who receives the alert of the circuit breaker.

use anyhow::Result;
use kube::ResourceExt as _;
use serde_json::Value;

use crate::cluster::client::request;
use crate::kinds::format::listed;
use crate::kinds::names::OPERATOR_NAMESPACE;
use crate::kinds::{
    Audience, ConditionType, Conditions as _, DeletionPolicySpec, MessageEvent, Notifier,
};
use crate::kubectl::session::Session;

const FIX: &str = "Create a Notifier for Operators, or set the chart values serviceMonitor.enabled and \
                   prometheusRule.enabled. See docs/operating.md#notifications";

fn delivers(notifier: &Notifier) -> bool {
    let spec = &notifier.spec;
    spec.audience == Audience::Operators
        && !spec.suspend
        && (spec.events.is_empty() || spec.events.contains(&MessageEvent::BreakerTripped))
        && notifier.status.as_ref().is_some_and(|it| it.conditions.is_true(ConditionType::Ready))
}

pub async fn describe(session: &Session, default: &DeletionPolicySpec) -> Result<String> {
    if default.breaker().is_none() {
        return Ok("The circuit breaker is off. See docs/operating.md#circuit-breaker".to_owned());
    }

    let notifiers: Vec<_> = session.list(delivers).await?.iter().map(Notifier::name_any).collect();
    if !notifiers.is_empty() {
        return Ok(format!(
            "The circuit breaker's alert goes to Notifier {}.",
            listed(&notifiers, 3)
        ));
    }

    let path = format!(
        "/apis/monitoring.coreos.com/v1/namespaces/{OPERATOR_NAMESPACE}/prometheusrules/reprieve"
    );
    Ok(match request::get::<Value>(&session.client, &path).await {
        Ok(Some(_)) => "The circuit breaker's alert is in the PrometheusRule reprieve. Check that \
                        Alertmanager routes it to a person."
            .to_owned(),
        _ => format!(
            "Nobody receives the circuit breaker's alert, unless Prometheus has Reprieve's rules. {FIX}"
        ),
    })
}
