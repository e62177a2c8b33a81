//! Warnings about edits that lower a protection. Each has ordinary uses, so none is denied.

use super::definition::{Check, IS_OPERATOR, Match, Policy};
use crate::guard::object::GuardPolicy;
use crate::guard::policy;
use crate::kinds::names;

pub(super) fn advice() -> GuardPolicy {
    Policy {
        name: policy::ADVICE,
        matches: &[
            Match { group: names::GROUP, resources: &["sites"], operations: &["UPDATE", "DELETE"] },
            Match { group: "", resources: &["namespaces"], operations: &["DELETE"] },
            Match { group: names::GROUP, resources: &["apps", "deletionpolicies"], operations: &["CREATE", "UPDATE"] },
        ],
        variables: &[
            IS_OPERATOR,
            ("before", "oldObject == null ? dyn({}) : dyn(oldObject.spec)"),
            ("after", "object == null ? dyn({}) : dyn(object.spec)"),
            ("annotations", "oldObject.metadata.?annotations.orValue({})"),
            (
                "release",
                "variables.annotations['meta.helm.sh/release-name'] + ' -n '
                    + variables.annotations[?'meta.helm.sh/release-namespace'].orValue('default')",
            ),
            (
                "site",
                "request.kind.kind == 'Site' && has(oldObject.metadata.finalizers) ? oldObject.metadata.name
                    : oldObject.metadata.?labels[?'$LABEL_SITE'].orValue('')",
            ),
        ],
        checks: &[
            Check {
                what: "Declaring a PVC of a Site as `Scratch`, or adding it to `spec.data.exclude`",
                who: "everyone, with a warning",
                allow: "variables.after.?claims.orValue([]).all(it, it.content != 'Scratch'
                        || it in variables.before.?claims.orValue([]))
                    && variables.after.?data.?exclude.orValue([]).all(it,
                        it in variables.before.?data.?exclude.orValue([]))",
                message: "this edit takes PVCs out of the recycle bin and the backups",
                explain: "'this edit takes PVCs of Site ' + request.name + ' out of the recycle bin and the \
                     backups. Deleting such a PVC destroys its data, unless the Site is under a legal hold. See: \
                     kubectl explain site.spec.claims'",
            },
            Check {
                what: "Adding an entry to `adoption` of a DeletionPolicy other than `default`",
                who: "everyone, with a warning for users without the RBAC verb `weaken` on all policies",
                allow: "variables.isOperator || request.name == '$DEFAULT_POLICY'
                    || variables.after.?adoption.orValue([]).all(it, it in variables.before.?adoption.orValue([]))
                    || authorizer.group('$GROUP').resource('deletionpolicies').check('$VERB_WEAKEN').allowed()",
                message: "this adoption rule can take new tenants from a stricter DeletionPolicy",
                explain: "'the adoption rule of DeletionPolicy ' + request.name + ' can take new tenants from a \
                     stricter policy whose name sorts later. Compare the selectors: kubectl get dpol -o yaml'",
            },
            Check {
                what: "Putting a Secret into the manifests of an App",
                who: "everyone, with a warning",
                allow: "variables.isOperator || variables.after.?manifests.orValue([]).all(it,
                    it.?kind.orValue('') != 'Secret' || !has(it.data) && !has(it.stringData))",
                message: "everyone who can read Apps can read the Secrets in their manifests",
                explain: "'App ' + request.name + ' has a Secret in its manifests, which everyone who can read \
                     Apps can read. Create the Secret separately: kubectl create secret --help'",
            },
            // Helm prints warnings, but not why a deletion was denied.
            Check {
                what: "DELETE of a Site or a site namespace that belongs to a Helm release",
                who: "as the other rules say, with a warning",
                allow: "request.operation != 'DELETE' || variables.isOperator
                    || !('meta.helm.sh/release-name' in variables.annotations) || variables.site == ''",
                message: "the Helm release has a protected tenant",
                explain: "'Reprieve protects Site ' + variables.site + '. If helm uninstall fails, it has still \
                     deleted the other objects. To get them and the release back, run: kubectl reprieve undo \
                     --since=1h --site=site/' + variables.site + ' && helm get metadata ' + variables.release + \
                     ' | sed -n s/^REVISION://p | xargs helm rollback ' + variables.release",
            },
        ],
    }
    .build_warning()
}
