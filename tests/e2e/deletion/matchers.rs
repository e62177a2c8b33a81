//! Compares Reprieve's matchers with a real Alertmanager. The same text must match the same alerts
//! in a route and in a policy.

use std::collections::{BTreeMap, BTreeSet};

use reprieve::alerts::matchers::parse;
use serde_json::{Value, json};

use crate::support::alertmanager::Alertmanager;

const TEXTS: [&str; 24] = [
    r#"severity="critical""#,
    r#"severity=critical"#,
    r#" severity != critical "#,
    r#"team=~"platform|storage""#,
    r#"team!~"plat.*""#,
    r#"team=~plat.+"#,
    r#"team="""#,
    r#"team="#,
    r#"team!="""#,
    r#"path=~"\d+\.x""#,
    r#"path=~"\\d+\\.x""#,
    r#"path="a\"b\\c\nd""#,
    r#"path=a=b"#,
    r#"text="b, c""#,
    r#"text=b c"#,
    r#""service.name"="shop""#,
    r#"service.name=shop"#,
    r#""größe, ü"=~"[0-9]""#,
    r#"severity=critical,team=platform"#,
    r#"severity="critical", team=~"plat.*","#,
    r#"{severity="critical",team!="platform"}"#,
    r#"{ "service.name"!="", severity="critical", }"#,
    r#"absent!=x"#,
    r#"absent!~".+""#,
];

#[test]
#[ignore = "cargo test-all tools"]
fn matchers_agree_with_alertmanager() {
    let route = |(n, text): (usize, &&str)| json!({"receiver": format!("r{n}"), "matchers": [text], "continue": true});
    let receivers = (0..TEXTS.len()).map(|n| json!({"name": format!("r{n}")}));
    let config = json!({
        "route": {"receiver": "rest", "routes": TEXTS.iter().enumerate().map(route).collect::<Vec<_>>()},
        "receivers": receivers.chain([json!({"name": "rest"})]).collect::<Vec<_>>(),
    });
    // JSON is valid YAML.
    let Some(am) = Alertmanager::start_with(&config.to_string()) else { return };
    let labels = [
        json!({"severity": "critical"}),
        json!({"severity": "critical", "team": "platform"}),
        json!({"severity": "critical", "team": "storage", "service.name": "shop"}),
        json!({"severity": "warning", "team": "storage"}),
        json!({"path": "12.x"}),
        json!({"path": "12x"}),
        json!({"path": "a\"b\\c\nd"}),
        json!({"path": "a=b"}),
        json!({"text": "b, c"}),
        json!({"text": "b c"}),
        json!({"größe, ü": "4"}),
        json!({"absent": "x"}),
    ];
    for (n, labels) in labels.iter().enumerate() {
        let mut labels = labels.clone();
        labels["alertname"] = json!(format!("a{n}"));
        am.fire(&labels);
    }
    let alerts = am.alerts();
    assert_eq!(alerts.len(), labels.len(), "{alerts:?}");
    let mut matched = BTreeSet::new();
    for alert in &alerts {
        let labels: BTreeMap<String, String> =
            serde_json::from_value(alert["labels"].clone()).expect("labels");
        let routes: Vec<&Value> =
            alert["receivers"].as_array().into_iter().flatten().map(|r| &r["name"]).collect();
        for (n, text) in TEXTS.iter().enumerate() {
            let matchers = parse(text).unwrap_or_else(|why| panic!("{text}: {why}"));
            let is_match = matchers.iter().all(|m| m.matches(&labels));
            let expected = routes.iter().any(|name| **name == format!("r{n}"));
            assert_eq!(is_match, expected, "{text} and {labels:?}");
            matched.extend(is_match.then_some(n));
        }
    }
    assert_eq!(matched.len(), TEXTS.len(), "every matcher should match some alert: {matched:?}");
}
