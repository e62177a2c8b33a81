//! Rules for the operator's ServiceAccount and for the ServiceAccounts that apply Apps.

use super::definition::{Check, IS_OPERATOR, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::names;

/// Restricts TokenRequests, because a token for the operator's ServiceAccount grants its identity.
pub(super) fn operator_tokens() -> GuardPolicy {
    Policy {
        name: policy::OPERATOR_TOKENS,
        matches: &[Match {
            group: "",
            resources: &["serviceaccounts/token"],
            operations: &["CREATE"],
        }],
        variables: &[(
            "isKubelet",
            "request.userInfo.username.startsWith('$NODE_PREFIX')
                && '$NODES' in request.userInfo.?groups.orValue([])",
        )],
        checks: &[Check {
            what: "A token for the operator's ServiceAccount (TokenRequest)",
            who: "kubelets, for the operator's Pods",
            allow:
                "request.namespace != '$OPERATOR_NAMESPACE' || request.name != '$OPERATOR_ACCOUNT'
                || variables.isKubelet",
            message: "only kubelets can request tokens for the operator's ServiceAccount",
            explain: "'only kubelets can request tokens for ServiceAccount \
                 $OPERATOR_NAMESPACE/$OPERATOR_ACCOUNT, because a token would let ' + \
                 request.userInfo.username + ' act as the operator. Use another ServiceAccount: \
                 kubectl create token <serviceaccount> -n <namespace>'",
        }],
    }
    .build()
}

/// Forbids legacy token Secrets for the operator's ServiceAccount.
pub(super) fn operator_secrets() -> GuardPolicy {
    Policy {
        name: policy::OPERATOR_SECRETS,
        matches: &[Match { group: "", resources: &["secrets"], operations: &["CREATE", "UPDATE"] }],
        variables: &[
            (
                "after",
                "request.namespace == '$OPERATOR_NAMESPACE'
                    && object.?type.orValue('') == '$TOKEN_SECRET'
                    && object.metadata.?annotations.orValue({})[?'$TOKEN_ACCOUNT'].orValue('')
                        == '$OPERATOR_ACCOUNT'",
            ),
            // Allow updates of a Secret that predates the guard, because the API server records its
            // last use in it.
            (
                "before",
                "oldObject != null && oldObject.metadata.?annotations.orValue({})
                    [?'$TOKEN_ACCOUNT'].orValue('') == '$OPERATOR_ACCOUNT'",
            ),
        ],
        checks: &[Check {
            what: "A token Secret for the operator's ServiceAccount",
            who: "nobody",
            allow: "!variables.after || variables.before",
            message: "token Secrets for the operator's ServiceAccount are not allowed",
            explain: "'a Secret of type $TOKEN_SECRET for ServiceAccount \
                 $OPERATOR_NAMESPACE/$OPERATOR_ACCOUNT is not allowed, because anyone who reads \
                 it could act as the operator. Use another ServiceAccount: kubectl create token \
                 <serviceaccount> -n <namespace>'",
        }],
    }
    .build()
}

/// Forbids access to the operator's Pods, where a shell could read its token.
pub(super) fn operator_pods() -> GuardPolicy {
    Policy {
        name: policy::OPERATOR_PODS,
        matches: &[
            Match {
                group: "",
                resources: &["pods/exec", "pods/attach", "pods/portforward"],
                operations: &["CONNECT"],
            },
            Match { group: "", resources: &["pods/ephemeralcontainers"], operations: &["UPDATE"] },
        ],
        variables: &[],
        checks: &[Check {
            what: "`kubectl exec`, `attach`, `port-forward` or `debug` for a Pod in \
                 `reprieve-system`",
            who: "nobody",
            allow: "request.namespace != '$OPERATOR_NAMESPACE'",
            message: "access to the operator's Pods is not allowed, because they contain its token",
            explain: "'access to Pods in $OPERATOR_NAMESPACE is not allowed, because they contain the \
                 token of the operator. Read the logs instead: kubectl logs ' + request.name + ' \
                 -n $OPERATOR_NAMESPACE'",
        }],
    }
    .build()
}

/// Denies the operator the subresources that it does not need, such as exec into tenants' Pods and
/// tokens for their ServiceAccounts. Its wildcard permissions include them, and RBAC cannot exclude
/// them. The policies above cover the operator's namespace for all users.
pub(super) fn operator_limits() -> GuardPolicy {
    Policy {
        name: policy::OPERATOR_LIMITS,
        matches: &[
            Match {
                group: "",
                resources: &[
                    "pods/exec",
                    "pods/attach",
                    "pods/portforward",
                    "pods/proxy",
                    "services/proxy",
                    "nodes/proxy",
                ],
                operations: &["CONNECT"],
            },
            Match {
                group: "",
                resources: &["serviceaccounts/token", "pods/eviction", "pods/binding", "bindings"],
                operations: &["CREATE"],
            },
        ],
        variables: &[IS_OPERATOR],
        checks: &[Check {
            what: "Exec, attach, port-forward, proxy, eviction, Pod binding or a token request by \
                 the operator's ServiceAccount",
            who: "other users, subject to RBAC",
            allow: "!variables.isOperator || request.?namespace.orValue('') == '$OPERATOR_NAMESPACE'",
            message: "the operator's ServiceAccount cannot access Pods or request tokens",
            explain: "'the operator ($OPERATOR_USER) only backs up and restores objects, and cannot \
                 use ' + request.resource.resource + '/' + request.?subResource.orValue('') + '. \
                 Send the request as your own user. To check your identity: kubectl auth whoami'",
        }],
    }
    .build()
}

/// Requires permission to impersonate an App's custom ServiceAccount, because the App is applied
/// with its permissions. A change to the manifests uses those permissions too, so it is also
/// checked.
pub(super) fn app_accounts() -> GuardPolicy {
    Policy {
        name: policy::APP_ACCOUNTS,
        matches: &[Match {
            group: names::GROUP,
            resources: &["apps"],
            operations: &["CREATE", "UPDATE"],
        }],
        variables: &[
            ("account", "object.spec.?serviceAccountName.orValue('$APP_ACCOUNT')"),
            (
                "same",
                "oldObject != null
                    && oldObject.spec.?serviceAccountName.orValue('$APP_ACCOUNT') == variables.account
                    && dyn(oldObject.spec.manifests) == dyn(object.spec.manifests)",
            ),
            (
                "mayUse",
                "authorizer.group('').resource('serviceaccounts').namespace(request.namespace)
                    .name(variables.account).check('impersonate').allowed()",
            ),
        ],
        checks: &[Check {
            what: "Setting or changing `serviceAccountName` of an App to a value other than \
                 `reprieve-app`, or changing the `manifests` of such an App",
            who: "users who can `impersonate` that ServiceAccount",
            allow: "variables.account == '$APP_ACCOUNT' || variables.same || variables.mayUse",
            message: "an App with a ServiceAccount other than reprieve-app needs the RBAC verb \
                 impersonate on that ServiceAccount",
            explain: "request.userInfo.username + ' cannot create or change an App that uses \
                 ServiceAccount ' + request.namespace + '/' + variables.account + '. This needs \
                 the RBAC verb impersonate on the ServiceAccount. Omit spec.serviceAccountName to \
                 use $APP_ACCOUNT, or ask an administrator to run: kubectl create role <role> \
                 --verb=impersonate --resource=serviceaccounts --resource-name=' + \
                 variables.account + ' -n ' + request.namespace + ' && kubectl create rolebinding \
                 <role> --role=<role> -n ' + request.namespace + ' --user=' + \
                 request.userInfo.username",
        }],
    }
    .build()
}

/// Rejects impersonation of the operator by requiring a credential ID. The policy is optional,
/// because not every authenticator sets one.
pub(super) fn operator_credential() -> GuardPolicy {
    Policy {
        name: policy::OPERATOR_CREDENTIAL,
        matches: &[
            Match {
                group: names::GROUP,
                resources: &["*/*"],
                operations: &["CREATE", "UPDATE", "DELETE"],
            },
            Match {
                group: "",
                resources: &["namespaces", "namespaces/*", "persistentvolumes", "persistentvolumes/*"],
                operations: &["CREATE", "UPDATE", "DELETE"],
            },
        ],
        variables: &[IS_OPERATOR],
        checks: &[Check {
            what: "A write that impersonates the operator's ServiceAccount",
            who: "nobody",
            allow: "!variables.isOperator
                || request.userInfo.?extra.orValue({})[?'$CREDENTIAL_ID'].orValue([]).size() > 0",
            message: "impersonating the operator's ServiceAccount is not allowed",
            explain: "'impersonating $OPERATOR_USER is not allowed: the operator authenticates with a \
                 credential ID, and this request has none. Send the request as your own user. To \
                 check your identity: kubectl auth whoami'",
        }],
    }
    .build()
}
