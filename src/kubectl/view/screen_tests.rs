//! Holds the screens of an accident in a small and a large fleet against their limits.

use serde_json::{Value, json};

use super::reader::Reader;
use super::recovery::{self, Recovered};
use super::timeline::text;
use crate::kinds::{FleetHealth, HealthState, Restore, RestoreStatus, TenantHealth, Time};

const NOW: &str = "2027-01-02T16:05:00Z";

fn sites(count: usize) -> Vec<String> {
    (0..count).map(|it| format!("tenant-{it:03}")).collect()
}

/// The first four of every six tenants are hurt.
fn verdict(number: usize, site: &str) -> TenantHealth {
    let (state, cause) = match number % 6 {
        0 | 1 => (HealthState::Down, "Service shop was deleted"),
        2 | 3 => (HealthState::AtRisk, "PVC files is being deleted"),
        _ => (HealthState::Serving, ""),
    };
    let entries = Vec::from_iter(state.is_trouble().then(|| "00000010".to_owned()));
    TenantHealth {
        site: site.to_owned(),
        cause: cause.to_owned(),
        next_step: None,
        since: None,
        state,
        entries,
    }
}

#[track_caller]
fn expect_fit(screen: &str, lines: usize) {
    let fits = |line: &str| line.chars().count() <= 100 || line.trim_start().starts_with("kubectl");
    assert!(screen.lines().count() <= lines && screen.lines().all(fits), "{screen}");
    assert!(!screen.contains('\u{1b}'), "{screen}");
}

#[test]
fn a_timeline_ends_with_the_accident_however_old_it_is() {
    for (count, lines) in [(6, 30), (400, 59)] {
        let sites = sites(count);
        let now: Time = serde_json::from_value(json!(NOW)).unwrap();
        let entry = |number: usize| {
            let time = now.plus_seconds(3600 * (number as i64 - 140));
            json!({
                "id": format!("{number:08}"), "startTime": time, "endTime": time, "manager": "kubectl-client-side-apply",
                "siteCount": count, "sites": sites, "downCount": 0, "servingCount": 0, "undone": "None", "command": "",
                "objects": [{"action": "Deleted", "kind": "Role", "count": 1, "names": ["\u{1b}x".repeat(200)]}],
            })
        };
        let verdicts = Vec::from_iter(sites.iter().enumerate().map(|(at, it)| verdict(at, it)));
        let command = "kubectl reprieve undo 00000010";
        let timeline = json!({
            "sinceTime": NOW, "entries": Vec::from_iter((0..140).map(entry)), "omitted": 0, "downCount": 0,
            "gaps": [], "backups": [], "health": FleetHealth::of(&verdicts),
            "accidents": [{"entries": ["00000010"], "siteCount": count, "sites": sites[..4], "command": command}],
        });

        let timeline = serde_json::from_value(timeline).unwrap();
        let screen =
            text::render(&timeline, &RestoreStatus::default(), &Reader::for_test(NOW, None));
        expect_fit(&screen, lines);
        assert!(screen.contains("00000010 !") && screen.contains("00000139"), "{screen}");
        assert!(screen.ends_with(&format!("{command}\n")), "{screen}");
    }
}

#[test]
fn a_result_joins_like_tenants_and_names_the_exception() {
    for (count, lines) in [(6, 12), (400, 23)] {
        let sites = sites(count);
        let notice = |site: &String, reason: &str, object: Value, message: &str| json!({"site": site, "reason": reason, "object": object, "message": message});
        let mut notices = vec![];
        for site in &sites {
            let binding = json!(format!("rbac.authorization.k8s.io/v1 RoleBinding {site}/app"));
            let mut granted =
                notice(site, "AccessGranted", binding, "grants Role app again to User app");
            granted["subject"] = json!({"kind": "RoleBinding.rbac.authorization.k8s.io", "namespace": site, "name": "app"});
            notices.push(granted);
            notices.push(notice(
                site,
                "DataLeftBehind",
                Value::Null,
                &format!("copy PVC {site}/new"),
            ));
            notices.push(notice(site, "Reverted", Value::Null, "overwritten"));
        }
        let last = &sites[count - 1];
        let mut failure = notice(last, "Conflict", Value::Null, "\u{1b}differs; run");
        failure["command"] = json!("kubectl reprieve undo 1");
        let restore: Restore = serde_json::from_value(json!({
            "metadata": {"name": "undo-1"}, "spec": {"source": {}},
            "status": {
                "sites": {"total": count, "queued": 0, "restoring": 0, "verified": count - 1, "failed": 1}, "notices": notices,
                "failures": [failure],
            },
        }))
        .unwrap();

        let recovered = |name: &String| Recovered {
            name: name.clone(),
            site: None,
            verdict: Some(verdict(4, name)),
        };
        let recovered = Vec::from_iter(sites.iter().map(recovered));
        let screen = recovery::result(&restore, &recovered, &Reader::for_test(NOW, None));
        expect_fit(&screen, lines);
        assert!(
            screen.lines().any(|it| it.starts_with(last) && it.ends_with("FAILED")),
            "{screen}"
        );
        assert!(
            screen.contains("\n   kubectl reprieve undo 1\n") && !screen.contains("overwritten"),
            "{screen}"
        );
        assert_eq!(
            [screen.matches("copy PVC new").count(), screen.matches("RoleBinding app").count()],
            [1, 1],
            "{screen}"
        );
    }
}
