//! Tests the matcher parser with examples and arbitrary labels. `tests/e2e/matchers.rs` compares it
//! with a real Alertmanager.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::*;

fn matches_all(text: &str, labels: &Value) -> bool {
    let labels = serde_json::from_value(labels.clone()).unwrap();
    parse(text).unwrap_or_else(|why| panic!("{text}: {why}")).iter().all(|m| m.matches(&labels))
}

#[test]
fn parses_alertmanager_matcher_syntax() {
    for (text, yes, no) in [
        ("a=b", json!({"a": "b"}), json!({"a": "bb"})),
        ("a = \"b c\" ", json!({"a": "b c"}), json!({})),
        ("a = b c ", json!({"a": "b c"}), json!({"a": "b c "})),
        ("a=\"\"", json!({}), json!({"a": "x"})),
        ("a=", json!({}), json!({"a": "x"})),
        ("a=\"\\\"\"", json!({"a": "\""}), json!({"a": "x"})),
        ("a!=b", json!({}), json!({"a": "b"})),
        ("a=~\"b.\"", json!({"a": "bx"}), json!({"a": "xbx"})),
        ("a=~\"b|c\"", json!({"a": "c"}), json!({"a": "cc"})),
        ("a!~\"b|c\"", json!({"a": "cc"}), json!({"a": "c"})),
        ("a=b=c", json!({"a": "b=c"}), json!({"a": "b"})),
        ("a=~b{2}", json!({"a": "bb"}), json!({"a": "b"})),
        // Escaping a backslash in a regular expression is optional.
        (r#"a=~"\d+\.x""#, json!({"a": "12.x"}), json!({"a": "12x"})),
        (r#"a=~"\\d+""#, json!({"a": "12"}), json!({"a": "d"})),
        // Quoted label names, and several matchers in one text.
        ("\"service.name\"=\"b\"", json!({"service.name": "b"}), json!({"service": "b"})),
        ("service.name=b", json!({"service.name": "b"}), json!({})),
        ("\"größe, ü=\"!=\"\"", json!({"größe, ü=": "x"}), json!({})),
        ("a=b,c=~\"d,e\"", json!({"a": "b", "c": "d,e"}), json!({"a": "b"})),
        ("{ a=\"b\" , \"c\"=d, }", json!({"a": "b", "c": "d"}), json!({"c": "d"})),
    ] {
        assert!(matches_all(text, &yes) && !matches_all(text, &no), "{text}");
    }
}

#[test]
fn explains_syntax_errors() {
    for (text, keyword) in [
        ("", "label"),
        ("{}", "label"),
        ("=b", "label"),
        ("a", "operator"),
        ("a!b", "operator"),
        ("severity=critical,team", "comma"),
        ("a=b,,c=d", "\",c\""),
        ("a b=c", "\"a b\""),
        ("a=\"b", "unterminated"),
        ("a=b\"c", "unquoted"),
        ("a=\"b\" c", "comma"),
        ("{a=b", "brace"),
        ("a=~\"(\"", "regular expression"),
        ("a=~[", "regular expression"),
    ] {
        let why = parse(text).expect_err(text);
        assert!(why.contains(keyword), "{text}: expected {keyword}, got: {why}");
    }
}

fn quoted(text: &str) -> String {
    let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("\"{text}\"")
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(4711), failure_persistence: None, ..Default::default() })]

    /// Any list of quoted matchers parses back to the same matchers, regardless of the labels.
    #[test]
    fn quoted_matchers_round_trip(
        all in prop::collection::vec(("(?s).{1,8}", select(&["=", "!=", "=~", "!~"][..]), "(?s).{0,8}"), 1..5),
        braces in any::<bool>(),
        blank in select(&["", " ", "\n\t"][..]),
    ) {
        let one = |(label, operator, value): &(String, &str, String)| {
            let value = if operator.ends_with('~') { regex::escape(value) } else { value.clone() };
format!("{}{blank}{operator}{blank}{}", quoted(label), quoted(&value))
        };
        let mut text = all.iter().map(one).collect::<Vec<_>>().join(&format!("{blank},{blank}"));
        if braces {
            text = format!("{blank}{{{text}}}{blank}");
        }
        let read = parse(&text).map_err(TestCaseError::fail)?;
        prop_assert_eq!(read.len(), all.len());
        for (matcher, (label, operator, value)) in read.iter().zip(&all) {
            let with = |value: &str| BTreeMap::from([(label.clone(), value.to_owned())]);
            let wanted = !operator.starts_with('!');
            prop_assert_eq!(matcher.matches(&with(value)), wanted);
            prop_assert_eq!(matcher.matches(&with(&format!("{value}x"))), !wanted);
        }
    }

    /// The parser never panics, and every parsed matcher has a label.
    #[test]
    fn arbitrary_text_never_panics(text in r#"[ab=!~,"\\{}(. \n]{0,24}"#) {
        if let Ok(all) = parse(&text) {
            prop_assert!(!all.is_empty() && all.iter().all(|m| !m.label.is_empty()));
        }
    }
}
