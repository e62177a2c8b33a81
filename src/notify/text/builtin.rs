//! The built-in texts, and what each event has for them.

use serde_json::{Map, Value, json};

use crate::api::MessageEvent;

/// Templates of Jinja, for plain text.
pub struct Builtin {
    pub subject: &'static str,
    pub body: &'static str,
}

pub fn builtin(event: MessageEvent) -> Builtin {
    let (subject, body) = match event {
        MessageEvent::ApprovalNeeded => (
            "{{ count }} {{ kind }}{{ 's' if count != 1 }} to be deleted: your approval is needed",
            "{{ requester or 'Somebody' }} asks for the deletion of {{ count }} {{ kind }}{{ 's' if count != 1 }}. \
             {{ approvals }} people must approve{% if expires %}, until {{ expires|time }}{% endif %}.\n\n\
             Reason: {{ reason }}\n\
             {% if ticket %}Ticket: {{ ticket }}\n{% endif %}\
             {% if override %}Override of the policy's limits: {{ override }}\n{% endif %}\
             Retention window: {{ retention }}{% if defaultRetention %} (the policy's default is {{ defaultRetention }}){% endif %}\n\
             {% if expectedAlerts %}Expected alerts, which will not cancel the deletion: {{ expectedAlerts|join(', ') }}\n{% endif %}\
             {% if tenantMessage %}Message to tenants: {{ tenantMessage }}\n{% endif %}\
             Approved by: {% if approvedBy %}{{ approvedBy|join(', ') }}{% else %}nobody yet{% endif %}\n\n\
             {% for entity in entities %}- {{ entity.tenant }}: {{ entity.name }}, {{ entity.id }}, {{ entity.objects }} objects, \
             {% if entity.backup %}last backup {{ entity.backup|time }}{% else %}no backup yet{% endif %}\n{% endfor %}\
             {% if more %}- and {{ more }} more\n{% endif %}\n\
             {% if external or moreExternal %}Resources with data outside the cluster:\n\n\
             {% for resource in external %}- {{ resource.object }}: \
             {% if resource.retainable %}the data is retained{% else %}the data may be deleted for good{% endif %}\n{% endfor %}\
             {% if moreExternal %}- and {{ moreExternal }} more\n{% endif %}\n{% endif %}\
             Read the plan, and approve or reject it:\n\n\
             kubectl reprieve approve {{ request }}\n\
             kubectl reprieve reject {{ request }} --reason \"…\"\n\n\
             Digest of the plan: {{ digest }}",
        ),
        MessageEvent::RequestRefused => (
            "Refused: the deletion of {{ count }} {{ kind }}{{ 's' if count != 1 }} ({{ request }})",
            "The DeletionRequest {{ request }} was refused, and nothing was deleted.\n\n{{ why }}\n\nAsked for because: {{ reason }}",
        ),
        MessageEvent::RequestApproved => (
            "{{ user }} approved {{ request }}",
            "{{ user }} approved the deletion of {{ count }} {{ kind }}{{ 's' if count != 1 }} by {{ request }}: {{ given }} of {{ approvals }} approvals.\n\n\
             To stop it: kubectl reprieve cancel {{ request }}",
        ),
        MessageEvent::HoldBegan => (
            "{{ count }} {{ kind }}{{ 's' if count != 1 }} held until {{ until|time }} ({{ request }})",
            "Everything that {{ request }} names is backed up, out of service and intact. It is purged after {{ until|time }}.\n\n\
             To keep it: kubectl reprieve cancel {{ request }}",
        ),
        MessageEvent::RequestCancelled => (
            "Ended before its time: {{ request }}",
            "The DeletionRequest {{ request }} has ended; what still exists was released.\n\n{{ why }}",
        ),
        MessageEvent::WavePurged => (
            "Wave {{ wave }} of {{ request }} is purged",
            "Purged so far: {{ purged }} of {{ count }}. In this wave:\n\n\
             {% for entity in entities %}- {{ entity.tenant }}: {{ entity.name }}, {{ entity.id }}\n{% endfor %}\
             {% if more %}- and {{ more }} more\n{% endif %}\
             {% if purged < count %}\nTo stop the rest: kubectl reprieve cancel {{ request }}{% endif %}",
        ),
        MessageEvent::GuardMissing => (
            "{% if wrong %}The guard is not in force{% else %}The guard is in force again{% endif %}",
            "{% if wrong %}Until it is back, `kubectl delete site` is not refused, and no request purges anything.\n\n{{ wrong }}\n\n\
             What to do: docs/runbooks/guard-missing.md{% else %}All its policies are there, unchanged, and refuse what they must.{% endif %}",
        ),
        MessageEvent::DrillFailing => (
            "{% if wrong %}The drill {{ name }} shows no restore that works{% else %}The drill {{ name }} has succeeded{% endif %}",
            "{% if wrong %}{{ wrong }}\n\nWhat to do: docs/runbooks/drills.md{% else %}Every site of its last run was restored, read back and equal.{% endif %}",
        ),
        MessageEvent::BackupsFailing => (
            "{% if wrong %}Sites are not backed up{% else %}Every site is backed up again{% endif %}",
            "{% if wrong %}The last scheduled backup failed of {{ wrong }}.\n\nWhat to do: docs/runbooks/backups-failing.md\
             {% else %}The backups of all Sites are made by their schedules.{% endif %}",
        ),
        MessageEvent::BackupsOverdue => (
            "{% if count %}Backups are overdue for {{ count }} Site{{ 's' if count != 1 }}{% else %}No backups are overdue{% endif %}",
            "{% if count %}The newest verified backup of these Sites is too old, or missing:\n\n\
             {% for site in sites %}- {{ site.name }}: {{ site.message }}\n{% endfor %}\
             {% if more %}- and {{ more }} more\n{% endif %}\n\
             To find the cause: kubectl reprieve doctor{% else %}No Site reports an overdue backup any more.{% endif %}",
        ),
        MessageEvent::BackupsUnscheduled => (
            "No backup schedule for {{ count }} Site{{ 's' if count != 1 }}",
            "These Sites have no scheduled backups:\n\n\
             {% for site in sites %}- {{ site.name }}: {{ site.message }}\n{% endfor %}\
             {% if more %}- and {{ more }} more\n{% endif %}\n\
             Set spec.backup.schedule on each Site, for example to @daily. This message is repeated only if more Sites have no schedule.",
        ),
        MessageEvent::LossDetected => (
            "{% if count %}Possible data loss in {{ count }} Site{{ 's' if count != 1 }}{% else %}No Site reports data loss any more{% endif %}",
            "{% if count %}A backup of these Sites lacks much of what the previous backup contained:\n\n\
             {% for site in sites %}- {{ site.name }}: {{ site.message }}\n{% endfor %}\
             {% if more %}- and {{ more }} more\n{% endif %}\n\
             For details: kubectl reprieve explain site/NAME{% else %}The condition LossDetected is no longer true for any Site.{% endif %}",
        ),
        MessageEvent::DeliveryFailing => (
            "{% if wrong %}Messages of {{ name }} do not arrive{% else %}Messages of {{ name }} arrive again{% endif %}",
            "{% if wrong %}{{ wrong }}\n\nWhat to do: docs/runbooks/messages-failing.md{% else %}Everybody can be reached.{% endif %}",
        ),
        MessageEvent::DeletionScheduled => (
            "{{ site }} is scheduled for deletion",
            "Hello{% if name %} {{ name }}{% endif %},\n\n\
             your site {{ site }} ({{ tenant }}) is scheduled for deletion. It is out of service now, and nothing of it is lost.\n\n\
             {% if reason %}{{ reason }}\n\n{% endif %}\
             This can be undone until {{ until|time }}.\n\n\
             If you did not expect this, answer at once: everything comes back as it was.{% if page %}\n\nHow it stands: {{ page }}{% endif %}",
        ),
        MessageEvent::DeletionReminder => (
            "{{ site }} will be deleted after {{ until|time }}",
            "Hello{% if name %} {{ name }}{% endif %},\n\n\
             your site {{ site }} ({{ tenant }}) will be deleted after {{ until|time }}. Until then this can be undone, and everything comes back as it was.\n\n\
             {% if reason %}{{ reason }}\n\n{% endif %}\
             If you want to keep it, answer now.",
        ),
        MessageEvent::DeletionCancelled => (
            "{{ site }} stays",
            "Hello{% if name %} {{ name }}{% endif %},\n\nyour site {{ site }} ({{ tenant }}) is not deleted. It goes back into service as it was.",
        ),
        MessageEvent::SitePurged => (
            "{{ site }} was deleted",
            "Hello{% if name %} {{ name }}{% endif %},\n\nyour site {{ site }} ({{ tenant }}) was deleted.\
             {% if until %} It can be restored until {{ until|time }}: answer if you need it.{% endif %}",
        ),
        MessageEvent::RestoreBegan => (
            "{{ site }} is being restored",
            "Hello{% if name %} {{ name }}{% endif %},\n\n\
             your site {{ site }} ({{ tenant }}) is being restored from its backup{% if place %}, at place {{ place }} of {{ places }}{% endif %}.\n\n\
             {% if estimate %}We expect it back at {{ estimate|time }}{% if latest %}, and at {{ latest|time }} at the latest in nine of ten cases{% endif %}.\
             {% else %}There is no reliable estimate yet.{% endif %} Next update at {{ next|time }}.{% if page %}\n\nHow it stands: {{ page }}{% endif %}",
        ),
        MessageEvent::RestoreUpdate => (
            "{{ site }}: update on the restore",
            "Hello{% if name %} {{ name }}{% endif %},\n\n\
             {% if stopped %}the restore of your site {{ site }} ({{ tenant }}) has stopped before all of it was back. People are looking into it.\
             {% else %}your site {{ site }} ({{ tenant }}) is still being restored{% if place %}, at place {{ place }} of {{ places }}{% endif %}.{% endif %}\n\n\
             {% if estimate %}We expect it back at {{ estimate|time }}.{% else %}There is no reliable estimate yet.{% endif %} Next update at {{ next|time }}.{% if page %}\n\nHow it stands: {{ page }}{% endif %}",
        ),
        MessageEvent::EstimateChanged => (
            "{{ site }} is expected back at {{ estimate|time }}",
            "Hello{% if name %} {{ name }}{% endif %},\n\n\
             we now expect your site {{ site }} ({{ tenant }}) back at {{ estimate|time }}{% if before %}, not at {{ before|time }}{% endif %}.\
             {% if why %}\n\nThe estimate rests on {{ why }}.{% endif %}\n\nNext update at {{ next|time }}.{% if page %}\n\nHow it stands: {{ page }}{% endif %}",
        ),
        MessageEvent::SiteRestored => (
            "{{ site }} is back",
            "Hello{% if name %} {{ name }}{% endif %},\n\n\
             your site {{ site }} ({{ tenant }}) is back. {{ objects }} objects were read back and compared with the backup.\
             {% if missing %}\n\n{{ missing }} could not be brought back. People know which, and will tell you what that means.{% endif %}",
        ),
    };
    Builtin { subject, body }
}

/// What an event has, with values as they are in life: templates are tried with it, and the manual shows it.
pub fn example(event: MessageEvent) -> Map<String, Value> {
    let time = "2026-12-20T15:20:00Z";
    let entity = json!({
        "name": "acme", "id": "site-4711", "tenant": "Acme Corp", "objects": 17, "backup": time,
    });
    let of_request = |more: Value| {
        let mut all = json!({
            "request": "contract-ended", "kind": "Site", "count": 1, "reason": "contract ended",
            "ticket": "OPS-1234",
        });
        merge(&mut all, more);
        all
    };
    let of_site = |more: Value| {
        let mut all = json!({
            "site": "acme", "id": "site-4711", "tenant": "Acme Corp",
            "page": "https://status.example.com/1f3a…/",
        });
        merge(&mut all, more);
        all
    };
    let restore = || {
        of_site(json!({
            "place": 3, "places": 400, "stopped": false, "estimate": time, "latest": time,
            "why": "12 sites of this restore", "before": time, "next": time,
        }))
    };
    let facts = match event {
        MessageEvent::ApprovalNeeded => of_request(json!({
            "digest": "sha256:1f3a…", "requester": "alice", "approvals": 2, "entities": [entity],
            "more": 0, "expires": time, "override": "the region closes", "retention": "1 day",
            "defaultRetention": "3 days", "expectedAlerts": ["SiteDown"], "approvedBy": ["bob"],
            "tenantMessage": "Your contract has ended.", "moreExternal": 0,
            "external": [{ "object": "Bucket/acme/media", "retainable": true }],
        })),
        MessageEvent::RequestRefused | MessageEvent::RequestCancelled => {
            of_request(json!({ "why": "rejected by bob", "word": "Rejected" }))
        }
        MessageEvent::RequestApproved => {
            of_request(json!({ "user": "bob", "given": 1, "approvals": 2 }))
        }
        MessageEvent::HoldBegan => of_request(json!({ "until": time })),
        MessageEvent::WavePurged => {
            of_request(json!({ "wave": 1, "purged": 1, "entities": [entity], "more": 0 }))
        }
        MessageEvent::GuardMissing
        | MessageEvent::DrillFailing
        | MessageEvent::BackupsFailing
        | MessageEvent::DeliveryFailing => json!({ "name": "monthly", "wrong": "what is wrong" }),
        MessageEvent::BackupsOverdue
        | MessageEvent::BackupsUnscheduled
        | MessageEvent::LossDetected => {
            let site = json!({ "name": "acme", "message": "the message of the condition" });
            json!({ "count": 1, "sites": [site], "more": 0 })
        }
        MessageEvent::DeletionScheduled | MessageEvent::DeletionReminder => {
            of_site(json!({ "until": time, "reason": "Your contract has ended." }))
        }
        MessageEvent::DeletionCancelled => of_site(json!({})),
        MessageEvent::SitePurged => of_site(json!({ "until": time })),
        MessageEvent::RestoreBegan
        | MessageEvent::RestoreUpdate
        | MessageEvent::EstimateChanged => restore(),
        MessageEvent::SiteRestored => of_site(json!({ "objects": 17, "missing": 0 })),
    };
    facts.as_object().cloned().unwrap_or_default()
}

fn merge(all: &mut Value, more: Value) {
    if let (Value::Object(all), Value::Object(more)) = (all, more) {
        all.extend(more);
    }
}
