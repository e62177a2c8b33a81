//! Compares the legal hold in a Site's spec with its records. Pure.

use kube::ResourceExt;

use crate::kinds::{Site, names};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// Record and enforce the hold with this reason, or its end.
    Record(Option<&'a str>),
    /// Put this hold from the store back into the spec.
    Reinstate(&'a str),
}

/// `stored` is the reason of the hold that the store has for the Site's ID.
///
/// A Site without a hold in its spec lifts one only if its status shows that it had the hold, because
/// the guard has then checked the removal. Any other was recreated from Git or from an older backup.
pub fn decide<'a>(site: &'a Site, stored: Option<&'a str>) -> Option<Step<'a>> {
    if let Some(hold) = &site.spec.legal_hold {
        return Some(Step::Record(Some(&hold.reason)));
    }
    if site.status.as_ref().is_some_and(|status| status.legal_hold.is_some()) {
        return Some(Step::Record(None));
    }
    // These operations compare the spec with their source. No request proceeds while they run.
    let marks = [names::ANNOTATION_RESTORE, names::ANNOTATION_RECREATE];
    let is_busy = marks.iter().any(|mark| site.annotations().contains_key(*mark));
    stored.filter(|_| !is_busy).map(Step::Reinstate)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn site(annotations: Value, spec: Option<&str>, status: Option<&str>) -> Site {
        serde_json::from_value(json!({
            "metadata": {"name": "acme", "annotations": annotations},
            "spec": {"id": "s", "tenant": {"name": "Acme"}, "legalHold": spec.map(|it| json!({"reason": it}))},
            "status": {"legalHold": status.map(|it| json!({"reason": it, "time": "2026-12-01T00:00:00Z"}))},
        }))
        .unwrap()
    }

    #[test]
    fn only_a_site_that_had_the_hold_lifts_it() {
        for (spec, status, stored, expected) in [
            (None, None, None, None),
            (Some("a"), None, None, Some(Step::Record(Some("a")))),
            (Some("b"), Some("a"), Some("a"), Some(Step::Record(Some("b")))),
            (None, Some("a"), Some("a"), Some(Step::Record(None))),
            (None, None, Some("a"), Some(Step::Reinstate("a"))),
        ] {
            assert_eq!(decide(&site(json!({}), spec, status), stored), expected);
        }
        let restoring = site(json!({names::ANNOTATION_RESTORE: "r"}), None, None);
        assert_eq!(decide(&restoring, Some("a")), None);
    }
}
