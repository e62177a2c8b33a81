//! The variables that tell a lasting object from one that comes and goes, for the rules that match every DELETE.

pub(super) const RESOURCE: (&str, &str) =
    ("resource", "request.resource.group + '/' + request.resource.resource");

pub(super) const IS_CHURN: (&str, &str) = (
    "isChurn",
    "request.resource.group == '$GROUP' || variables.resource in [
     '/pods', '/events', '/endpoints', 'events.k8s.io/events', 'apps/replicasets', 'apps/controllerrevisions',
     'batch/jobs', 'coordination.k8s.io/leases', 'discovery.k8s.io/endpointslices']",
);

pub(super) const IS_APP: (&str, &str) = (
    "isApp",
    "request.userInfo.username == '$SERVICE_ACCOUNT_PREFIX' + request.namespace + ':$APP_ACCOUNT'",
);

/// Refusing the cluster's own controllers would only postpone their deletions.
pub(super) const IS_CONTROLLER: (&str, &str) = (
    "isController",
    "request.userInfo.username in ['$OPERATOR_USER', '$CONTROLLER_MANAGER',
     '$NAMESPACE_CONTROLLER', 'system:serviceaccount:kube-system:generic-garbage-collector']",
);

pub(super) const IS_TEMPORARY: (&str, &str) = (
    "isTemporary",
    "oldObject.metadata.?ownerReferences.orValue([]).exists(it, it.kind == 'Pod')
     || 'helm.sh/hook' in oldObject.metadata.?annotations.orValue({})
     || oldObject.metadata.?annotations[?'argocd.argoproj.io/hook'].orValue('').contains('Sync')
     || oldObject.metadata.?labels[?'cert-manager.io/next-private-key'].orValue('') == 'true'
     || (oldObject.metadata.name.startsWith('sh.helm.release.')
     && oldObject.metadata.?labels.?status.orValue('') in ['superseded', 'failed'])",
);

pub(super) const IS_TOKEN: (&str, &str) = (
    "isToken",
    "variables.resource == '/secrets' && oldObject.?type.orValue('') == '$TOKEN_SECRET'",
);
