//! Tests for hook ordering, step selection and Job construction.

use serde_json::{Value, json};

use super::decide::{GRACE_SECONDS, Step, Turn, next, turn};
use super::job::{self, JobResult, LiveJob, job, name, pod_problem, pod_summary, read};
use crate::kinds::{Hook, HookState, HookStatus, Time};

const SUBJECT: &str = "Backup acme-1 (u)";

fn hook(name: &str, rest: Value) -> Hook {
    let pods =
        json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "x"}]}});
    let mut all =
        json!({"name": name, "template": {"spec": {"template": pods}}, "timeoutSeconds": 30});
    all.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
    serde_json::from_value(all).unwrap()
}

fn record(name: &str, state: HookState) -> HookStatus {
    HookStatus {
        stays_suspended: false,
        name: name.to_owned(),
        state,
        job: None,
        job_uid: Some("j".to_owned()),
        start_time: Some(now()),
        completion_time: None,
        message: None,
    }
}

fn now() -> Time {
    serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap()
}

fn live() -> LiveJob {
    LiveJob { uid: "j".to_owned(), subject: Some(SUBJECT.to_owned()), suspended: false, end: None }
}

#[test]
fn runs_hooks_in_order_and_stops_after_a_failure() {
    use HookState::{Failed, Lost, Refused, Running, Skipped, Succeeded, TimedOut};
    let hooks =
        [hook("a", json!({"onError": "Continue"})), hook("b", json!({})), hook("c", json!({}))];
    let state_after = |states: &[HookState]| {
        let names = ["a", "b", "c"];
        let records: Vec<_> = names.iter().zip(states).map(|(n, s)| record(n, *s)).collect();
        match turn(&hooks, &records) {
            Turn::Done => "done".to_owned(),
            Turn::Stopped(by) => format!("stopped by {}", by.name),
            Turn::Current(hook, record) => format!("{} {:?}", hook.name, record.map(|r| r.state)),
        }
    };
    assert_eq!(state_after(&[]), "a None");
    assert_eq!(state_after(&[Running]), "a Some(Running)");
    assert_eq!(state_after(&[Succeeded]), "b None");
    for bad in [Failed, TimedOut, Refused, Lost] {
        assert_eq!(state_after(&[bad]), "b None", "{bad:?} with onError: Continue");
        assert_eq!(state_after(&[Succeeded, bad]), "stopped by b");
        assert_eq!(state_after(&[Succeeded, bad, Running]), "stopped by b");
    }
    assert_eq!(state_after(&[Skipped, Succeeded, Running]), "c Some(Running)");
    assert_eq!(state_after(&[Skipped, Succeeded, Succeeded]), "done");
    assert_eq!(turn(&[], &[]), Turn::Done);
    // A hook that was removed from the Site is not waited for.
    assert_eq!(turn(&[], &[record("a", Running)]), Turn::Done);
}

#[test]
fn resumes_a_job_only_after_recording_it_and_never_recreates_it() {
    let hook = hook("a", json!({}));
    let next = |record: Option<&HookStatus>, live: Option<LiveJob>, seconds| {
        next(&hook, record, live.as_ref(), SUBJECT, now().plus_seconds(seconds))
    };
    let suspended = || LiveJob { suspended: true, ..live() };
    let uid = "j".to_owned();
    assert_eq!(next(None, None, 0), Step::Create);
    assert_eq!(next(None, Some(suspended()), 0), Step::Begin { uid: uid.clone() });
    let foreign = LiveJob { subject: Some("Backup other (v)".to_owned()), ..live() };
    assert!(matches!(next(None, Some(foreign), 0), Step::End(HookState::Refused, _)));

    let running = record("a", HookState::Running);
    assert_eq!(next(Some(&running), Some(suspended()), 0), Step::Resume { uid: uid.clone() });
    assert_eq!(next(Some(&running), Some(live()), 0), Step::Wait);
    // The Job is missing or was replaced, so the hook may already have run.
    assert!(matches!(next(Some(&running), None, 0), Step::End(HookState::Lost, _)));
    let another = LiveJob { uid: "k".to_owned(), ..live() };
    assert!(matches!(next(Some(&running), Some(another), 0), Step::End(HookState::Lost, _)));

    let ended = |good, reason: &str| {
        let end = JobResult { succeeded: good, reason: reason.to_owned(), message: String::new() };
        let live = LiveJob { end: Some(end), ..live() };
        match next(Some(&running), Some(live), 3600) {
            Step::End(state, _) => state,
            step => panic!("{step:?}"),
        }
    };
    assert_eq!(ended(true, ""), HookState::Succeeded);
    assert_eq!(ended(false, "BackoffLimitExceeded"), HookState::Failed);
    assert_eq!(ended(false, "DeadlineExceeded"), HookState::TimedOut);

    let limit = 30 + GRACE_SECONDS;
    assert_eq!(next(Some(&running), Some(live()), limit - 1), Step::Wait);
    assert_eq!(next(Some(&running), Some(live()), limit), Step::Stop { uid: uid.clone() });
    // A Job that is still suspended at the timeout is never resumed.
    assert_eq!(next(Some(&running), Some(suspended()), limit), Step::Stop { uid });
}

#[test]
fn builds_a_suspended_job_from_the_template() {
    let metadata = json!({"labels": {"team": "a"}, "annotations": {"note": "ours"}});
    let mut dump = hook("dump", json!({}));
    dump.template.metadata = serde_json::from_value(metadata).unwrap();
    let built = job(&dump, "acme", SUBJECT, &[]);
    assert_eq!(built["metadata"]["name"], name("dump", SUBJECT));
    assert_ne!(name("dump", SUBJECT), name("dump", "Backup acme-2 (w)"));
    assert!(name(&"x".repeat(40), SUBJECT).len() <= 63);
    assert_eq!(built["metadata"]["labels"], json!({"team": "a", "reprieve.dev/hook": "dump"}));
    assert_eq!(
        built["metadata"]["annotations"],
        json!({"note": "ours", "reprieve.dev/hook-of": SUBJECT})
    );
    let spec = &built["spec"];
    assert_eq!(
        (&spec["suspend"], &spec["backoffLimit"], &spec["activeDeadlineSeconds"]),
        (&json!(true), &json!(0), &json!(30))
    );
    // The TTL must outlast an operator outage.
    assert_eq!(spec["ttlSecondsAfterFinished"], 30 * 86_400);
    assert_eq!(spec["template"]["spec"]["serviceAccountName"], "reprieve-app");

    // The template's values apply, except those that control when the Job runs and how long it is
    // kept.
    for (field, value) in
        [("backoffLimit", 3), ("activeDeadlineSeconds", 5), ("ttlSecondsAfterFinished", 0)]
    {
        dump.template.spec[field] = json!(value);
    }
    dump.template.spec["suspend"] = json!(false);
    dump.template.spec["template"]["spec"]["serviceAccountName"] = json!("dumper");
    let spec = &job(&dump, "acme", SUBJECT, &[])["spec"];
    assert_eq!((&spec["backoffLimit"], &spec["activeDeadlineSeconds"]), (&json!(3), &json!(5)));
    assert_eq!(
        (&spec["suspend"], &spec["ttlSecondsAfterFinished"]),
        (&json!(true), &json!(30 * 86_400))
    );
    assert_eq!(spec["template"]["spec"]["serviceAccountName"], "dumper");
    dump.template.spec["activeDeadlineSeconds"] = json!(900);
    assert_eq!(job(&dump, "acme", SUBJECT, &[])["spec"]["activeDeadlineSeconds"], 30);
    // A malformed spec is passed on unchanged, so that the API server reports it.
    dump.template.spec = json!("no");
    assert_eq!(job(&dump, "acme", SUBJECT, &[])["spec"], "no");
}

#[test]
fn reports_job_results_and_pod_problems() {
    let built = job(&hook("a", json!({})), "acme", SUBJECT, &[]);
    let seen = read(&built);
    assert_eq!((seen.subject.as_deref(), seen.suspended, seen.end), (Some(SUBJECT), true, None));
    let mut ended = built.clone();
    ended["status"] = json!({"conditions": [
        {"type": "FailureTarget", "status": "True", "reason": "x"},
        {"type": "Complete", "status": "False"},
        {"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded", "message": "too often"},
    ]});
    let end = read(&ended).end.unwrap();
    assert_eq!(end.state(), HookState::Failed);
    assert!(job::describe(&end).contains("BackoffLimitExceeded: too often"));

    let unscheduled = json!({"metadata": {"name": "p"}, "spec": {}, "status": {"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False", "message": "0/3 nodes are available"}]}});
    let container = |state: Value| json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n"}, "status": {"phase": "Running", "containerStatuses": [{"name": "main", "state": state}]}});
    let rows = [
        (unscheduled, vec!["0/3 nodes are available"]),
        (json!({"metadata": {"name": "p"}, "spec": {}}), vec![]),
        (container(json!({"running": {}})), vec![]),
        (container(json!({"waiting": {"reason": "ContainerCreating"}})), vec![]),
        (
            container(json!({"waiting": {"reason": "ImagePullBackOff"}})),
            vec!["container main", "Pod p", "ImagePullBackOff"],
        ),
        (container(json!({"terminated": {"exitCode": 0}})), vec![]),
        (
            container(json!({"terminated": {"exitCode": 3, "message": "a secret"}})),
            vec!["container main", "Pod p", "code 3"],
        ),
    ];
    for (pod, expected) in rows {
        let problem = pod_problem(std::slice::from_ref(&pod));
        assert_eq!(problem.is_none(), expected.is_empty(), "{pod}");
        let problem = problem.unwrap_or_default();
        assert!(expected.iter().all(|fact| problem.contains(fact)), "{problem}");
        assert!(!problem.contains("secret"), "container output must not be reported: {problem}");
    }
    assert_eq!(pod_problem(&[]), None);
    assert!(pod_summary(&[]).contains("events"));
    let summary = pod_summary(&[container(json!({"running": {}}))]);
    assert!(summary.contains("Pod p") && summary.contains("Running"), "{summary}");
}

#[test]
fn adds_variables_that_a_container_does_not_set() {
    let mut spec = hook("a", json!({}));
    let own = json!({"name": "B", "value": "$(A)"});
    spec.template.spec["template"]["spec"] =
        json!({"initContainers": [{"name": "i"}], "containers": [{"name": "c", "env": [own]}]});
    let built = job(&spec, "acme", SUBJECT, &[("A", "1".to_owned()), ("B", "2".to_owned())]);
    let (pod, a) = (&built["spec"]["template"]["spec"], json!({"name": "A", "value": "1"}));
    assert_eq!(pod["containers"][0]["env"], json!([a, own]));
    assert_eq!(pod["initContainers"][0]["env"], json!([a, {"name": "B", "value": "2"}]));
}
