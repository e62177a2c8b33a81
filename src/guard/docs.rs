//! Generates `docs/reference/guard.md` from `docs.md` and the policy definitions.

use std::fmt::Write as _;

use super::object::GuardPolicy;
use super::rules::{optional_policies, policies};

const HEAD: &str = include_str!("docs.md");

pub fn docs_page() -> String {
    let mut text = HEAD.to_owned();
    text.push_str(
        "\n## Rules\n\nThe API server's denial also names the object and suggests a command.\n\n",
    );
    table(&mut text, &policies());
    text.push_str(
        "\n## Optional rules\n\nThese policies are in `deploy/admission/optional/` and are not \
         installed by default. See the [threat model](threat-model.md).\n\n",
    );
    table(&mut text, &optional_policies());
    text
}

fn table(text: &mut String, policies: &[GuardPolicy]) {
    text.push_str("| Request | Allowed for | Reason for the denial | Policy |\n");
    text.push_str("|---|---|---|---|\n");
    for policy in policies {
        for rule in &policy.rules {
            // Markdown would treat placeholders such as `<digest>` as HTML tags.
            let message = rule.message.replace('<', "&lt;");
            let _ = writeln!(
                text,
                "| {} | {} | {} | `{}` |",
                rule.request, rule.allowed_for, message, policy.policy.name
            );
        }
    }
}
