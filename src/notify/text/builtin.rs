//! The built-in message templates, and example fields for each event.

use serde_json::{Map, Value, json};

use crate::kinds::{Audience, MessageEvent};

/// Jinja templates for plain text.
pub struct Builtin {
    pub subject: String,
    pub body: String,
}

/// Fragments that several templates share, with their placeholders.
const FRAGMENTS: [(&str, &str); 9] = [
    ("<APP>", "app {{ app }} (ID {{ appId }}) in your <SITE>"),
    (
        "<VERB>",
        "{% if action == 'Erase' %}erase the backups of{% elif namespaces %}release the namespaces \
         {{ namespaces|join(', ') }} of{% else %}{{ action|lower }}{% endif %}",
    ),
    ("<SITE>", "{{ tenant }} site (ID {{ id }})"),
    ("<CONTACT>", "contact us{% if supportEmail %} at {{ supportEmail }}{% endif %}"),
    (
        "<TARGETS>",
        "{{ count }} {{ kind }}{{ 's' if count != 1 }}{% if tenants %} ({{ tenants }}){% endif %}",
    ),
    ("<SITES>", "{{ count }} Site{{ 's' if count != 1 }}"),
    (
        "<SITE_LIST>",
        "{% for site in sites %}- {{ site.name }} ({{ site.tenant }}): {{ site.message }}\n{% endfor %}\
         {% if more %}- and {{ more }} more\n{% endif %}",
    ),
    (
        "<ESTIMATE>",
        "{% if estimate %}We expect to finish around {{ estimate|time }}.\
         {% if latest and (latest|time) != (estimate|time) %} It will most likely be done by {{ latest|time }}.{% endif %}\
         {% else %}We do not have a time estimate yet.{% endif %}",
    ),
    ("<NEXT_UPDATE>", "We plan to send the next update around {{ next|time }}."),
];

const GREETING: &str = "Hello{% if contactName %} {{ contactName }}{% endif %},\n\n";
const PAGE_LINK: &str = "{% if page %}\n\nStatus page: {{ page }}{% endif %}";
const SIGNATURE: &str = "{% if providerName %}\n\nKind regards,\n{{ providerName }}{% endif %}";

pub fn builtin(event: MessageEvent) -> Builtin {
    let expand = |template: &str| {
        let replace = |text: String, (name, fragment): &(&str, &str)| text.replace(name, fragment);
        FRAGMENTS.iter().fold(template.to_owned(), replace)
    };
    let (subject, body) = templates(event);
    let body = match event.audience() {
        Audience::Tenants => [GREETING, body, PAGE_LINK, SIGNATURE].concat(),
        Audience::Operators | Audience::Approvers => body.to_owned(),
    };
    Builtin { subject: expand(subject), body: expand(&body) }
}

/// Returns the subject and body.
///
/// Tenant messages state only what the operator knows. They do not promise that a request to
/// support cancels a deletion, or that a purged site can be restored.
fn templates(event: MessageEvent) -> (&'static str, &'static str) {
    const RESTORE_PROGRESS: &str = "{% if stopped %}The restore of your <SITE> was interrupted before it was complete.\
         {% else %}We are restoring your <SITE> from a backup. <ESTIMATE>{% endif %}\n\n\
         <NEXT_UPDATE> If you have questions, please <CONTACT>.";
    const DELETION_NOTICE: &str = "Your <SITE> is scheduled for deletion after {{ until|time }}.\
         {% if suspended %} The site has been suspended in the meantime.{% endif %}\n\n\
         {% if reason %}{{ reason }}\n\n{% endif %}\
         If you want to keep the site, please <CONTACT> before then and ask us to cancel the deletion.";
    const APP_DELETION_NOTICE: &str = "The <APP> is scheduled for deletion after {{ until|time }}.\
         {% if suspended %} The app has been suspended in the meantime.{% endif %}\n\n\
         {% if reason %}{{ reason }}\n\n{% endif %}\
         If you want to keep the app, please <CONTACT> before then and ask us to cancel the deletion.";
    match event {
        MessageEvent::ApprovalNeeded => (
            "Approval needed: <VERB> <TARGETS>",
            "{{ requester or 'An unknown user' }} requested {% if action == 'Delete' %}the deletion of{% else %}to <VERB>{% endif %} <TARGETS>. \
             The request needs {{ approvals }} approval{{ 's' if approvals != 1 }}{% if expires %} by {{ expires|time }}{% endif %}.\n\n\
             Reason: {{ reason }}\n\
             {% if ticket %}Ticket: {{ ticket }}\n{% endif %}\
             {% if override %}Override of the policy's limits: {{ override }}\n{% endif %}\
             {% if notBefore %}Not before: {{ notBefore|time }}\n{% endif %}\
             {% if action != 'Release' %}Retention window: {{ retention }}{% if defaultRetention %} (the policy's default is {{ defaultRetention }}){% endif %}\n{% endif %}\
             {% if expectedAlerts %}Expected alerts, which will not cancel the deletion: {{ expectedAlerts|join(', ') }}\n{% endif %}\
             {% if tenantMessage %}Message to tenants: {{ tenantMessage }}\n{% endif %}\
             Approved by: {% if approvedBy %}{{ approvedBy|join(', ') }}{% else %}no one yet{% endif %}\n\n\
             {% for entity in entities %}- {{ entity.tenant }}: {{ entity.name }}, {{ entity.id }}{% if action == 'Delete' %}, {{ entity.objects }} objects, \
             {% if entity.backup %}last backup {{ entity.backup|time }}{% else %}no backup yet{% endif %}{% endif %}\n{% endfor %}\
             {% if more %}- and {{ more }} more\n{% endif %}\n\
             {% if external or moreExternal %}Resources with data outside the cluster:\n\n\
             {% for resource in external %}- {{ resource.object }}: \
             {% if resource.retainable %}the data is retained{% else %}the data may be deleted permanently{% endif %}\n{% endfor %}\
             {% if moreExternal %}- and {{ moreExternal }} more\n{% endif %}\n{% endif %}\
             Review the plan, then approve or reject it:\n\n\
             kubectl reprieve approve {{ request }}\n\
             kubectl reprieve reject {{ request }} --reason \"…\"\n\n\
             Plan digest: {{ digest }}",
        ),
        MessageEvent::RequestRefused => (
            "Request {{ request }} refused: <VERB> <TARGETS>",
            "DeletionRequest {{ request }} for <TARGETS> was refused. Nothing was deleted.\n\n\
             Cause: {{ why }}\n\
             Requester's reason: {{ reason }}",
        ),
        MessageEvent::RequestApproved => (
            "{{ user }} approved {{ request }}: <VERB> <TARGETS>",
            "{{ user }} approved DeletionRequest {{ request }} for <TARGETS>. Approvals: {{ given }} of {{ approvals }}.\n\n\
             To cancel the deletion: kubectl reprieve cancel {{ request }}",
        ),
        MessageEvent::HoldBegan => (
            "Request {{ request }} {% if action == 'Erase' %}keeps the backups of{% else %}holds{% endif %} <TARGETS> until {{ until|time }}",
            "DeletionRequest {{ request }} {% if action == 'Erase' %}will erase the backups of <TARGETS> after {{ until|time }}.\
             {% else %}has backed up and is holding <TARGETS>.\
             {% if suspended %} The hold scales down the workloads.{% endif %} The purge can start after {{ until|time }}.{% endif %}\n\n\
             To cancel the deletion: kubectl reprieve cancel {{ request }}",
        ),
        MessageEvent::RequestCancelled => (
            "Request {{ request }} {{ 'expired' if word == 'Expired' else 'cancelled' }}: <VERB> <TARGETS>",
            "DeletionRequest {{ request }} for <TARGETS> has ended early.{% if action == 'Delete' %} Every target that still exists was released.{% endif %}\n\n\
             Cause: {{ why }}",
        ),
        MessageEvent::WavePurged => (
            "Request {{ request }} purged wave {{ wave }} of <TARGETS>",
            "Purged so far: {{ purged }} of {{ count }}. This wave purged:\n\n\
             {% for entity in entities %}- {{ entity.tenant }}: {{ entity.name }}, {{ entity.id }}\n{% endfor %}\
             {% if more %}- and {{ more }} more\n{% endif %}\
             {% if purged < count %}\nTo cancel the remaining waves: kubectl reprieve cancel {{ request }}{% endif %}",
        ),
        MessageEvent::GuardMissing => (
            "{% if wrong %}The deletion guard is not enforced{% else %}Resolved: the deletion guard is enforced{% endif %}",
            "{% if wrong %}Until the guard's admission policies are fixed, `kubectl delete site` may succeed, and no DeletionRequest purges anything.\n\n\
             {{ wrong }}\n\nRunbook: docs/runbooks/guard-missing.md\
             {% else %}All admission policies of the guard are present, unmodified and enforced.{% endif %}",
        ),
        MessageEvent::DrillFailing => (
            "{% if wrong %}RestoreDrill {{ name }} failed or is overdue{% else %}Resolved: RestoreDrill {{ name }}{% endif %}",
            "{% if wrong %}RestoreDrill {{ name }}: {{ wrong }}\n\nRunbook: docs/runbooks/drills.md\
             {% else %}RestoreDrill {{ name }} is no longer failing or overdue.{% endif %}",
        ),
        MessageEvent::BackupsFailing => (
            "{% if wrong %}Scheduled backups are failing{% if tenants %} for {{ tenants }}{% endif %}{% else %}Resolved: no scheduled backups are failing{% endif %}",
            "{% if wrong %}The last scheduled backup failed for these Sites: {{ wrong }}.\n\nRunbook: docs/runbooks/backups-failing.md\
             {% else %}No Site reports a failed scheduled backup any more.{% endif %}",
        ),
        MessageEvent::BackupsOverdue => (
            "{% if count %}Backups are overdue for <SITES>{% else %}Resolved: no backups are overdue{% endif %}",
            "{% if count %}The newest verified backup of these Sites is too old or missing:\n\n<SITE_LIST>\n\
             To find the cause: kubectl reprieve doctor{% else %}No Site reports an overdue backup any more.{% endif %}",
        ),
        MessageEvent::BackupsUnscheduled => (
            "No backup schedule for <SITES>",
            "These Sites have no scheduled backups:\n\n<SITE_LIST>\n\
             Set spec.backup.schedule on each Site, for example to @daily. This message is repeated only if more Sites have no schedule.",
        ),
        MessageEvent::LossDetected => (
            "{% if count %}Possible data loss in <SITES>{% else %}Resolved: no Site reports data loss{% endif %}",
            "{% if count %}A backup of these Sites lacks much of the previous backup's content:\n\n<SITE_LIST>\n\
             For details: kubectl reprieve explain site/NAME{% else %}The LossDetected condition is no longer true for any Site.{% endif %}",
        ),
        MessageEvent::BreakerTripped => (
            "The circuit breaker has tripped for <SITES>",
            "Something is deleting objects in many Sites: {{ breaker }}\n\nRunbook: docs/runbooks/breaker.md",
        ),
        MessageEvent::DeliveryFailing => (
            "{% if wrong %}Notifier {{ name }} cannot deliver messages{% else %}Resolved: Notifier {{ name }}{% endif %}",
            "{% if wrong %}Notifier {{ name }}: {{ wrong }}\n\nRunbook: docs/runbooks/messages-failing.md\
             {% else %}Notifier {{ name }} no longer reports delivery failures.{% endif %}",
        ),
        MessageEvent::DeletionScheduled => {
            ("Your {{ tenant }} site is scheduled for deletion", DELETION_NOTICE)
        }
        MessageEvent::DeletionReminder => {
            ("Reminder: your {{ tenant }} site will be deleted soon", DELETION_NOTICE)
        }
        MessageEvent::DeletionCancelled => (
            "Your {{ tenant }} site will not be deleted",
            "The scheduled deletion of your <SITE> has been cancelled.\
             {% if suspended %} We are reactivating the site.{% endif %}\n\n\
             If you have questions, please <CONTACT>.",
        ),
        MessageEvent::SitePurged => (
            "Your {{ tenant }} site has been deleted",
            "Your <SITE> has been deleted.\n\n\
             If you did not expect this, please <CONTACT> as soon as possible.",
        ),
        MessageEvent::AppDeletionScheduled => (
            "The app {{ app }} in your {{ tenant }} site is scheduled for deletion",
            APP_DELETION_NOTICE,
        ),
        MessageEvent::AppDeletionReminder => (
            "Reminder: the app {{ app }} in your {{ tenant }} site will be deleted soon",
            APP_DELETION_NOTICE,
        ),
        MessageEvent::AppDeletionCancelled => (
            "The app {{ app }} in your {{ tenant }} site will not be deleted",
            "The scheduled deletion of the <APP> has been cancelled.\
             {% if suspended %} We are reactivating the app.{% endif %}\n\n\
             If you have questions, please <CONTACT>.",
        ),
        MessageEvent::AppPurged => (
            "The app {{ app }} in your {{ tenant }} site has been deleted",
            "The <APP> has been deleted.\n\n\
             If you did not expect this, please <CONTACT> as soon as possible.",
        ),
        MessageEvent::RestoreBegan => {
            ("Your {{ tenant }} site is being restored", RESTORE_PROGRESS)
        }
        MessageEvent::RestoreUpdate => {
            ("Update on the restore of your {{ tenant }} site", RESTORE_PROGRESS)
        }
        MessageEvent::EstimateChanged => (
            "New time estimate for the restore of your {{ tenant }} site",
            "We have a new time estimate for the restore of your <SITE>. <ESTIMATE>\
             {% if before %} Our previous estimate was {{ before|time }}.{% endif %}\n\n\
             <NEXT_UPDATE> If you have questions, please <CONTACT>.",
        ),
        MessageEvent::SiteRestored => (
            "Your {{ tenant }} site has been {{ 'partly ' if missing }}restored",
            "We have restored your <SITE> from a backup.\n\n\
             {% if missing %}{{ missing }} item{{ 's' if missing != 1 }} could not be restored. For details, please <CONTACT>.\
             {% else %}If you notice a problem, please <CONTACT>.{% endif %}",
        ),
    }
}

/// Returns every field of an event with a realistic value. Custom templates are validated against
/// these fields, and the reference lists them.
pub fn example(event: MessageEvent) -> Map<String, Value> {
    let time = "2026-12-20T15:20:00Z";
    let entity = json!({
        "name": "acme", "id": "site-4711", "tenant": "Acme Corp", "objects": 17, "backup": time,
    });
    let request_fields = |more: Value| {
        let mut all = json!({
            "request": "contract-ended", "kind": "Site", "count": 1, "reason": "contract ended",
            "ticket": "OPS-1234", "tenants": "Acme Corp", "action": "Delete", "namespaces": [],
            "notBefore": time,
        });
        merge(&mut all, more);
        all
    };
    let site_fields = |more: Value| {
        let mut all = json!({
            "site": "acme", "id": "site-4711", "tenant": "Acme Corp",
            "page": "https://status.example.com/1f3a…/index.html",
        });
        merge(&mut all, more);
        all
    };
    let restore = || {
        site_fields(json!({
            "place": 3, "places": 400, "stopped": false, "estimate": time, "latest": time,
            "why": "12 sites of this restore", "before": time, "next": time,
        }))
    };
    let app_fields = |of_site: MessageEvent| {
        let mut all = Value::Object(example(of_site));
        merge(&mut all, json!({ "app": "wiki", "appId": "app-815" }));
        all
    };
    let fields = match event {
        MessageEvent::AppDeletionScheduled | MessageEvent::AppDeletionReminder => {
            app_fields(MessageEvent::DeletionScheduled)
        }
        MessageEvent::AppDeletionCancelled => app_fields(MessageEvent::DeletionCancelled),
        MessageEvent::AppPurged => app_fields(MessageEvent::SitePurged),
        MessageEvent::ApprovalNeeded => request_fields(json!({
            "digest": "sha256:1f3a…", "requester": "alice", "approvals": 2, "entities": [entity],
            "more": 0, "expires": time, "override": "the region closes", "retention": "1 day",
            "defaultRetention": "3 days", "expectedAlerts": ["SiteDown"], "approvedBy": ["bob"],
            "tenantMessage": "Your contract has ended.", "moreExternal": 0,
            "external": [{ "object": "Bucket/acme/media", "retainable": true }],
        })),
        MessageEvent::RequestRefused | MessageEvent::RequestCancelled => {
            request_fields(json!({ "why": "rejected by bob", "word": "Rejected" }))
        }
        MessageEvent::RequestApproved => {
            request_fields(json!({ "user": "bob", "given": 1, "approvals": 2 }))
        }
        MessageEvent::HoldBegan => request_fields(json!({ "until": time, "suspended": true })),
        MessageEvent::WavePurged => {
            request_fields(json!({ "wave": 1, "purged": 1, "entities": [entity], "more": 0 }))
        }
        MessageEvent::GuardMissing | MessageEvent::DrillFailing | MessageEvent::DeliveryFailing => {
            json!({ "name": "monthly", "wrong": "the cause" })
        }
        MessageEvent::BackupsFailing => {
            json!({ "name": "backups", "wrong": "acme", "tenants": "Acme Corp" })
        }
        MessageEvent::BackupsOverdue
        | MessageEvent::BackupsUnscheduled
        | MessageEvent::LossDetected
        | MessageEvent::BreakerTripped => {
            let site = json!({ "name": "acme", "tenant": "Acme Corp", "message": "the cause" });
            let mut fields = json!({ "count": 1, "sites": [site], "more": 0 });
            if event == MessageEvent::BreakerTripped {
                fields["breaker"] = json!("the cause");
            }
            fields
        }
        MessageEvent::DeletionScheduled | MessageEvent::DeletionReminder => site_fields(
            json!({ "until": time, "reason": "Your contract has ended.", "suspended": true }),
        ),
        MessageEvent::DeletionCancelled => site_fields(json!({ "suspended": true })),
        MessageEvent::SitePurged => site_fields(json!({ "until": time })),
        MessageEvent::RestoreBegan
        | MessageEvent::RestoreUpdate
        | MessageEvent::EstimateChanged => restore(),
        MessageEvent::SiteRestored => site_fields(json!({ "objects": 17, "missing": 0 })),
    };
    fields.as_object().cloned().unwrap_or_default()
}

fn merge(all: &mut Value, more: Value) {
    if let (Value::Object(all), Value::Object(more)) = (all, more) {
        all.extend(more);
    }
}
