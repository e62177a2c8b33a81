//! Finds an adoption rule that can never apply, because an earlier one matches all of its namespaces. Pure.

use serde_json::json;

use super::plan::Rules;
use crate::kinds::format::quoted;
use crate::kinds::names;

/// Puts rules in the order in which they apply. The policy `default` comes first, so that a new and weaker policy
/// cannot take its namespaces.
pub fn sort(all: &mut [Rules]) {
    all.sort_by_key(|it| (it.policy != names::DEFAULT_POLICY, it.policy.clone()));
}

/// Says which earlier rule shadows the one at this index of a sorted list, and how to remove it.
pub fn problem(all: &[Rules], index: usize) -> Option<String> {
    let selector = &all[index].rule.selector;
    let at = all[..index].iter().position(|it| includes(&it.rule.selector, selector))?;
    let Rules { rule, policy } = &all[at];

    let path =
        format!("/spec/adoption/{}", all[..at].iter().filter(|it| it.policy == *policy).count());
    let patch = json!([
        {"op": "test", "path": format!("{path}/selector"), "value": rule.selector},
        {"op": "remove", "path": path},
    ]);
    Some(format!(
        "the adoption rule {} can never apply, because the earlier rule {} of DeletionPolicy {policy} matches all \
         its namespaces. To remove the earlier rule: kubectl patch dpol {policy} --type=json -p '{}'",
        quoted(selector, 200),
        quoted(&rule.selector, 200),
        patch.to_string().replace('\'', r"\u0027"),
    ))
}

fn includes(wide: &str, narrow: &str) -> bool {
    let narrow = requirements(narrow);
    requirements(wide).iter().all(|wanted| narrow.iter().any(|it| it.implies(wanted)))
}

struct Requirement {
    key: String,
    is_negated: bool,
    /// `None` stands for every value.
    values: Option<Vec<String>>,
}

impl Requirement {
    fn parse(text: &str) -> Self {
        let mut words = text
            .split(|it: char| it.is_whitespace() || "=!(),".contains(it))
            .filter(|it| !it.is_empty());
        let key = words.next().unwrap_or_default().to_owned();
        let operator = if text.contains('(') { words.next() } else { None };
        Self {
            key,
            is_negated: text.contains('!') || operator == Some("notin"),
            values: text.contains(['=', '(']).then(|| words.map(str::to_owned).collect()),
        }
    }

    fn implies(&self, other: &Self) -> bool {
        let is_within = |part: &Self, whole: &Self| match (&part.values, &whole.values) {
            (_, None) => true,
            (None, Some(_)) => false,
            (Some(part), Some(whole)) => {
                !part.is_empty() && part.iter().all(|it| whole.contains(it))
            }
        };
        self.key == other.key
            && match (self.is_negated, other.is_negated) {
                (false, false) => is_within(self, other),
                (true, true) => is_within(other, self),
                (false, true) => (self.values.as_ref().zip(other.values.as_ref())).is_some_and(
                    |(own, excluded)| {
                        !own.is_empty() && own.iter().all(|it| !excluded.contains(it))
                    },
                ),
                (true, false) => false,
            }
    }
}

/// Splits a selector at the commas outside parentheses.
fn requirements(selector: &str) -> Vec<Requirement> {
    let mut is_in_set = false;
    let is_separator = |it: char| {
        is_in_set = it == '(' || is_in_set && it != ')';
        it == ',' && !is_in_set
    };
    selector.split(is_separator).map(Requirement::parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_includes_exactly_the_narrower_ones() {
        for (wide, narrow, expected) in [
            ("tenant", "tenant,!preview", true),
            ("tenant", "env=a, tenant == b", true),
            ("env in (a, b),tenant", "tenant,env=b", true),
            ("env!=a", "!env", true),
            ("env!=a", "env notin (a,b)", true),
            ("env!=a", "env=b", true),
            ("tenant,!preview", "tenant", false),
            ("env=a", "env in (a,b)", false),
            ("env=a", "env=", false),
            ("env", "env!=a", false),
            ("!env", "env!=a", false),
            ("env!=a", "env", false),
            ("tenant", "tenants", false),
        ] {
            assert_eq!(includes(wide, narrow), expected, "{wide} and {narrow}");
        }
    }
}
