//! Rules for the approvals, rejections, requester, cancellation and record of a DeletionRequest.

use super::definition::{ANNOTATIONS_AFTER, ANNOTATIONS_BEFORE, Check, Match, Mutator, Policy};
use crate::guard::mode::Mode;
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::names;

/// Matches every write that can change the annotations of a DeletionRequest.
const ANNOTATION_WRITES: [Match; 1] = [Match {
    group: names::GROUP,
    resources: &["deletionrequests", "deletionrequests/*"],
    operations: &["CREATE", "UPDATE"],
}];

/// Whether the stored request is a draft. The field can be absent or null.
const WAS_DRAFT: (&str, &str) =
    ("wasDraft", "oldObject != null && dyn(oldObject).?spec.?draft.orValue(null) == true");

/// Whether the Site of a move may run in another cluster.
const HAS_HANDED_OVER: (&str, &str) = (
    "hasHandedOver",
    "oldObject != null && dyn(oldObject).?spec.?move.orValue(null) == true
        && dyn(oldObject).?status.?retention.hasValue()
        && dyn(oldObject).?status.?state.orValue('') in ['Held', 'Purging']
        && !('$ANNOTATION_NOT_MOVED' in dyn(request.operation == 'DELETE' ? oldObject : object).metadata.?annotations.orValue({}))",
);

/// An ending cannot be withdrawn, and would leave the Site stopped without a purge.
const fn not_after_handover(what: &'static str, allow: &'static str) -> Check {
    Check {
        what,
        who: "anyone who sets the annotation `reprieve.dev/not-moved`",
        allow,
        message: "the tenant of this move may run in another cluster",
        explain: "'the tenant of DeletionRequest ' + oldObject.metadata.name + ' may run in another cluster, \
             so the request must stay until its purge. To start the tenant here instead, make sure that it \
             cannot run there, and run: kubectl reprieve cancel ' + oldObject.metadata.name + ' --not-moved'",
    }
}

/// Whether this write sets `spec.cancel`.
const CANCELS: (&str, &str) = (
    "cancels",
    "oldObject != null && dyn(oldObject).?spec.?cancel.orValue(null) != true
        && dyn(object).?spec.?cancel.orValue(null) == true",
);

/// Validates new and changed approvals and rejections. Removing one is allowed, because GitOps
/// tools remove annotations that they do not own. Approvals that the status has recorded stay
/// valid, and a mutating policy restores removed rejections.
pub(super) fn approvals(mode: Mode) -> GuardPolicy {
    Policy {
        name: policy::APPROVALS,
        matches: &ANNOTATION_WRITES,
        variables: &[
            ("user", "request.userInfo.username"),
            ANNOTATIONS_BEFORE,
            ANNOTATIONS_AFTER,
            (
                "cast",
                "variables.after.filter(k,
                    (k.startsWith('$APPROVAL_PREFIX') || k.startsWith('$REJECTION_PREFIX'))
                        && variables.before[?k] != variables.after[?k])",
            ),
            ("approvals", "variables.cast.filter(k, k.startsWith('$APPROVAL_PREFIX'))"),
            // Read from the stored object, because the caller controls the new one.
            (
                "digest",
                "oldObject == null ? '' : oldObject.?status.?plan.?digest.orValue('')",
            ),
            ("state", "oldObject == null ? '' : oldObject.?status.?state.orValue('')"),
            WAS_DRAFT,
            ("requestedBy", "variables.before[?'$ANNOTATION_REQUESTED_BY'].orValue('')"),
            // This is the pattern of the planned policy. The operator enforces later, stricter
            // changes.
            (
                "approvers",
                "oldObject == null ? ''
                    : oldObject.?status.?plan.?head.?policy.?quorum.?approverPattern.orValue('')",
            ),
            // Variables are evaluated lazily, so the authorizer is called only when needed.
            (
                "mayApprove",
                "authorizer.group('$GROUP').resource('deletionrequests').name(request.name)
                    .check('$VERB_APPROVE').allowed()",
            ),
            (
                "how",
                "'kubectl annotate dreq ' + request.name + ' \"$APPROVAL_PREFIX<you>='
                    + (variables.digest == '' ? '<digest>' : variables.digest) + ' '
                    + variables.user + '\"'",
            ),
        ],
        checks: &[
            Check {
                what: "An approval or rejection in a new DeletionRequest",
                who: "nobody",
                allow: "request.operation != 'CREATE' || variables.cast.size() == 0",
                message: "a new DeletionRequest cannot contain approvals or rejections",
                explain: "'a new DeletionRequest cannot contain approvals or rejections, because it \
                     has no plan yet. Remove the annotation ' + variables.cast[0] + '. After \
                     reading the plan, approvers run: ' + variables.how",
            },
            Check {
                what: "An approval or rejection that is not in the format `<digest> <user name>`",
                who: "nobody",
                allow: "variables.cast.all(k, variables.after[k].indexOf(' ') > 0
                    && variables.after[k].indexOf(' ') < variables.after[k].size() - 1)",
                message: "approvals and rejections must have the format \"<digest> <user name>\"",
                explain: "'approvals and rejections must have the format \"<digest> <user name>\", but \
                     the annotation ' + variables.cast[0] + ' does not. To approve: ' + \
                     variables.how",
            },
            Check {
                what: "An approval or rejection that names another user",
                who: "nobody",
                allow: "variables.cast.all(k, variables.after[k]
                    .substring(variables.after[k].indexOf(' ') + 1) == variables.user)",
                message: "an approval or rejection must contain your own user name",
                explain: "'you are ' + variables.user + ' and can approve or reject only as this user, \
                     but the annotation ' + variables.cast.filter(k, \
                     variables.after[k].substring(variables.after[k].indexOf(' ') + 1) != \
                     variables.user)[0] + ' names another user. To approve as yourself: ' + \
                     variables.how",
            },
            Check {
                what: "An approval by a ServiceAccount",
                who: "nobody",
                allow: "variables.approvals.size() == 0
                    || !variables.user.startsWith('$SERVICE_ACCOUNT_PREFIX')",
                message: "ServiceAccounts cannot approve a deletion",
                explain: "variables.user + ' is a ServiceAccount and cannot approve. A person with the \
                     role $APPROVER_ROLE must run: kubectl annotate dreq ' + request.name + ' \
                     \"$APPROVAL_PREFIX<you>=' + variables.digest + ' <your user name>\"'",
            },
            Check {
                what: "An approval by the requester",
                who: "nobody, except for a release in the [mode `Warn`](../deletion.md#the-mode-warn)",
                allow: match mode {
                    Mode::Enforce => "variables.approvals.size() == 0 || variables.requestedBy != variables.user",
                    Mode::Warn => "variables.approvals.size() == 0 || variables.requestedBy != variables.user
                        || oldObject.?status.?plan.?head.?action.orValue('') == 'Release'
                        && authorizer.group('$GROUP').resource('deletionpolicies')
                            .name(oldObject.status.plan.head.policyName).check('$VERB_WEAKEN').allowed()",
                },
                message: "the requester of a deletion cannot approve it",
                explain: "'you (' + variables.user + ') requested this deletion and cannot approve it. \
                     Ask another user with the role $APPROVER_ROLE. To cancel the request: \
                     kubectl patch dreq ' + request.name + ''' --type=merge -p \
                     '{\"spec\":{\"cancel\":true}}' '''",
            },
            Check {
                what: "An approval by a user whose name does not fully match \
                     `quorum.approverPattern` of the DeletionPolicy",
                who: "nobody",
                allow: "variables.approvals.size() == 0 || variables.approvers == ''
                    || variables.user.matches('^(?s:' + variables.approvers + ')\\\\z')",
                message: "your user name does not match quorum.approverPattern of the DeletionPolicy",
                explain: "'you are ' + variables.user + ', but DeletionPolicy ' + \
                     oldObject.status.plan.head.policyName + ' accepts approvals only from user \
                     names that match ' + variables.approvers + ' (quorum.approverPattern). Sign \
                     in as a matching user, or ask another approver. To check your identity: \
                     kubectl auth whoami'",
            },
            Check {
                what: "An approval or rejection",
                who: "users with the RBAC verb `approve` on deletionrequests",
                allow: "variables.cast.size() == 0 || variables.mayApprove",
                message: "approving or rejecting needs the RBAC verb approve on deletionrequests",
                explain: "variables.user + ' cannot approve or reject DeletionRequest ' + request.name \
                     + '. This needs the RBAC verb $VERB_APPROVE on deletionrequests.$GROUP. Ask \
                     an administrator to run: kubectl create clusterrolebinding <name> \
                     --clusterrole=$APPROVER_ROLE --user=' + variables.user",
            },
            Check {
                what: "An approval or rejection of a DeletionRequest that has ended",
                who: "nobody",
                allow: "variables.cast.size() == 0
                    || !(variables.state in ['Completed', 'Refused', 'Expired', 'Cancelled'])",
                message: "the DeletionRequest has ended",
                explain: "'DeletionRequest ' + request.name + ' has ended (' + variables.state + ') \
                     and cannot be approved or rejected. If you still want the deletion, create a \
                     new request: kubectl reprieve request --help'",
            },
            Check {
                what: "An approval of a draft",
                who: "nobody",
                allow: "variables.approvals.size() == 0 || !variables.wasDraft",
                message: "a draft cannot be approved",
                explain: "'DeletionRequest ' + request.name + ' is a draft and cannot be approved. Its \
                    requester (' + variables.requestedBy + ') must confirm it first: kubectl patch dreq '
                    + request.name + ''' --type=merge -p '{\"spec\":{\"draft\":false}}' '''",
            },
            Check {
                what: "An approval before the plan exists",
                who: "nobody",
                allow: "variables.approvals.size() == 0 || variables.digest != ''",
                message: "the DeletionRequest has no plan yet",
                explain: "'DeletionRequest ' + request.name + ' has no plan yet and cannot be \
                     approved. Wait for the plan: kubectl wait dreq ' + request.name + ' \
                     --for=jsonpath={.status.plan.digest}. Then read it: kubectl get dreq ' + \
                     request.name + ' -o yaml'",
            },
            Check {
                what: "An approval whose digest differs from the plan's digest",
                who: "nobody",
                allow: "variables.digest == '' || variables.approvals.all(k,
                    variables.after[k].startsWith(variables.digest + ' '))",
                message: "an approval must contain the digest of the current plan",
                explain: "'the approval contains the digest ' + variables.approvals.filter(k,
                        !variables.after[k].startsWith(variables.digest + ' '))
                        .map(k, variables.after[k].split(' ')[0])[0]
                    + ', but the digest of the current plan is ' + variables.digest
                    + '. Review the plan again: kubectl get dreq ' + request.name + ' -o yaml'",
            },
        ],
    }
    .build()
}

/// The requester is the user who created a DeletionRequest, Restore or RestoreDrill, and cannot be changed. Only a
/// DeletionRequest must name one, so that no recovery is refused for that.
pub(super) fn requested_by() -> GuardPolicy {
    Policy {
        name: policy::REQUESTED_BY,
        matches: &[Match {
            group: names::GROUP,
            resources: &["deletionrequests", "deletionrequests/*", "restores", "restores/*", "restoredrills", "restoredrills/*"],
            operations: &["CREATE", "UPDATE"],
        }],
        variables: &[
            ANNOTATIONS_BEFORE,
            ANNOTATIONS_AFTER,
            WAS_DRAFT,
            CANCELS,
            HAS_HANDED_OVER,
            (
                "isAnonymous",
                "request.resource.resource != 'deletionrequests' && !('$ANNOTATION_REQUESTED_BY' in variables.after)",
            ),
        ],
        checks: &[
            Check {
                what: "A new DeletionRequest, Restore or RestoreDrill whose `reprieve.dev/requested-by` names another user",
                who: "nobody",
                allow: "request.operation != 'CREATE' || variables.isAnonymous
                    || variables.after[?'$ANNOTATION_REQUESTED_BY'].orValue('')
                        == request.userInfo.username",
                message: "the annotation reprieve.dev/requested-by must name the user who creates the \
                     object",
                explain: "'the annotation $ANNOTATION_REQUESTED_BY of a new ' + request.kind.kind + ' must be ' \
                     + request.userInfo.username + ', your user name. Set it to this value, or \
                     omit it on Kubernetes 1.36 and later, where it is set automatically. To \
                     check your identity: kubectl auth whoami'",
            },
            Check {
                what: "Changing the annotation `reprieve.dev/requested-by` (a mutating policy \
                     restores it if it is removed)",
                who: "nobody",
                allow: "request.operation == 'CREATE' || variables.isAnonymous
                    || variables.before[?'$ANNOTATION_REQUESTED_BY']
                        == variables.after[?'$ANNOTATION_REQUESTED_BY']",
                message: "the requester cannot be changed",
                explain: "'the annotation $ANNOTATION_REQUESTED_BY of ' + request.kind.kind + ' ' + request.name \
                     + ' cannot be changed or removed. To change the requester, ask that user to \
                     create a new one: kubectl reprieve --help'",
            },
            Check {
                what: "Setting the annotation `reprieve.dev/cancelled-by`",
                who: "the user that it names, together with `spec.cancel`",
                allow: "!('$ANNOTATION_CANCELLED_BY' in variables.after)
                    || variables.before[?'$ANNOTATION_CANCELLED_BY']
                        == variables.after[?'$ANNOTATION_CANCELLED_BY']
                    || (variables.after['$ANNOTATION_CANCELLED_BY'] == request.userInfo.username
                        && variables.cancels)",
                message: "the annotation reprieve.dev/cancelled-by must name the user who cancels the \
                     DeletionRequest",
                explain: "'the annotation $ANNOTATION_CANCELLED_BY can be set only to your own user name, \
                     and only together with spec.cancel. To cancel the request: kubectl reprieve \
                     cancel ' + request.name",
            },
            const {
                not_after_handover(
                    "Cancelling or rejecting a move whose Site has stopped",
                    "!variables.hasHandedOver || !variables.cancels
                        && variables.after.all(k, !k.startsWith('$REJECTION_PREFIX') || k in variables.before)",
                )
            },
            Check {
                what: "Correcting the spec of a refused DeletionRequest",
                who: "the requester",
                allow: "oldObject == null || dyn(oldObject).?status.?state.orValue('') != 'Refused'
                    || dyn(object).spec == dyn(oldObject).spec || variables.cancels
                    || variables.before[?'$ANNOTATION_REQUESTED_BY'].orValue('')
                        == request.userInfo.username",
                message: "only the requester can correct a refused DeletionRequest",
                explain: "'DeletionRequest ' + request.name + ' was created by ' + \
                     variables.before[?'$ANNOTATION_REQUESTED_BY'].orValue('an unknown user') + \
                     ', and only that user can correct it. To request the deletion yourself, \
                     create a new DeletionRequest: kubectl reprieve request --help'",
            },
            Check {
                what: "Confirming a draft (setting `spec.draft` to false or removing it)",
                who: "the requester",
                allow: "!variables.wasDraft || dyn(object).?spec.?draft.orValue(null) == true
                    || variables.before[?'$ANNOTATION_REQUESTED_BY'].orValue('')
                        == request.userInfo.username",
                message: "only the requester can confirm a draft",
                explain: "'DeletionRequest ' + request.name + ' is a draft created by ' + \
                     variables.before[?'$ANNOTATION_REQUESTED_BY'].orValue('an unknown user') + \
                     ', and only that user can confirm it. To request the deletion yourself, \
                     create a new DeletionRequest: kubectl reprieve request --help'",
            },
        ],
    }
    .build()
}

/// A request that has purged, released or erased something is the cluster's record of that.
pub(super) fn tombstones() -> GuardPolicy {
    Policy {
        name: policy::TOMBSTONES,
        matches: &[Match {
            group: names::GROUP,
            resources: &["deletionrequests"],
            operations: &["DELETE"],
        }],
        variables: &[HAS_HANDED_OVER, (
            "isTombstone",
            "oldObject.?status.?state.orValue('') == 'Completed'
                || (oldObject.?status.?state.orValue('') == 'Cancelled'
                    && oldObject.?status.?progress.?purged.orValue(0) > 0)",
        )],
        checks: &[Check {
            what: "DELETE of a DeletionRequest that has completed, or has ended after a purge",
            who: "users with the RBAC verb `delete-tombstone` on it",
            allow: "!variables.isTombstone
                || authorizer.group('$GROUP').resource('deletionrequests')
                    .name(oldObject.metadata.name).check('$VERB_DELETE_TOMBSTONE').allowed()",
            message: "deleting a completed DeletionRequest needs the RBAC verb delete-tombstone",
            explain: "request.userInfo.username + ' cannot delete DeletionRequest ' + \
                 oldObject.metadata.name + ', because it is the record of a deletion. This needs the \
                 RBAC verb $VERB_DELETE_TOMBSTONE on deletionrequests.$GROUP. Ask an administrator \
                 to run: kubectl create clusterrolebinding <name> \
                 --clusterrole=reprieve-policy-admin --user=' + request.userInfo.username",
        }, const { not_after_handover("DELETE of a move whose Site has stopped", "!variables.hasHandedOver") }],
    }
    .build()
}

/// Sets the requester, and the user who cancels, if the caller omitted them.
///
/// The policy also restores annotations that an update removes: the requester, rejections, and
/// approvals that the operator has not recorded yet. GitOps tools remove annotations that they do
/// not own, and their syncs must succeed. Approvers can still withdraw their own approvals.
pub(super) fn set_requested_by() -> GuardPolicy {
    Mutator {
        name: policy::SET_REQUESTED_BY,
        matches: &[Match {
            group: names::GROUP,
            resources: &["deletionrequests", "restores", "restoredrills"],
            operations: &["CREATE", "UPDATE"],
        }],
        variables: &[
            (
                "kept",
                "oldObject == null ? {'$ANNOTATION_REQUESTED_BY': request.userInfo.username}
                    : oldObject.metadata.?annotations.orValue({})",
            ),
            ("annotations", "object.metadata.?annotations.orValue({})"),
            CANCELS,
            (
                "namesCanceller",
                "variables.cancels && !('$ANNOTATION_CANCELLED_BY' in variables.annotations)",
            ),
            (
                "unseen",
                "variables.kept.filter(k, k.startsWith('$APPROVAL_PREFIX')
                    && !oldObject.?status.?completionTime.hasValue()
                    && variables.kept[k].startsWith(oldObject.?status.?plan.?digest.orValue('none') + ' ')
                    && !variables.kept[k].endsWith(' ' + request.userInfo.username)
                    && !oldObject.?status.?approvals.orValue([]).exists(a,
                        a.digest + ' ' + a.user == variables.kept[k]))",
            ),
            (
                "lost",
                "variables.kept.filter(k, !(k in variables.annotations)
                    && (k in ['$ANNOTATION_REQUESTED_BY', '$ANNOTATION_REJECTION_REASON']
                        || k.startsWith('$REJECTION_PREFIX') || k in variables.unseen))",
            ),
        ],
        patch: "variables.lost.size() == 0 && !variables.namesCanceller
            ? []
            : (has(object.metadata.annotations)
                ? []
                : [JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}])
              + variables.lost.map(k, JSONPatch{op: 'add', path: '/metadata/annotations/'
                  + jsonpatch.escapeKey(k), value: variables.kept[k]})
              + (variables.namesCanceller
                  ? [JSONPatch{op: 'add', value: request.userInfo.username,
                      path: '/metadata/annotations/' + jsonpatch.escapeKey('$ANNOTATION_CANCELLED_BY')}]
                  : [])"
            .to_owned(),
    }
    .build()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::RequestState;

    #[test]
    fn policy_lists_every_final_request_state() {
        let policy = format!("{:?}", approvals(Mode::Enforce));
        use RequestState as S;
        let all = [S::Planning, S::AwaitingApproval, S::Held, S::Purging];
        let all = [all, [S::Completed, S::Refused, S::Expired, S::Cancelled]].concat();
        let ended: Vec<String> = all
            .into_iter()
            .filter(|state| state.is_final())
            .map(|state| format!("'{state:?}'"))
            .collect();
        let list = format!("in [{}]", ended.join(", "));
        assert!(policy.contains(&list), "expected {list} in {policy}");
    }
}
