//! Converts advice for users of manifests into advice for users of the plugin.
//!
//! The operator and the reasons table name API fields and plain kubectl commands. This module
//! replaces those with the plugin's flags and commands. It matches only released field names and
//! commands, never the surrounding prose, and leaves everything else unchanged.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::{Value, json};

use crate::kinds::restore::command::{PLUGIN, restore_flags};
use crate::kinds::{Command, DeletionRequest, RestoreDrill, RestoreSpec};

/// An object name, or a placeholder such as `<name>`.
const NAME: &str = r"(?P<name><[[:word:]]+>|[[:word:].-]*[[:word:]])";

/// Patterns of API fields, and their equivalents in the plugin. `NAME` stands for [`NAME`].
const FIELDS: [(&str, &str); 23] = [
    (r"source\.recycleBin\.removeAdded", "--remove-added"),
    ("untilTime", "--until"),
    ("sinceTime", "--since"),
    (r"source\.recycleBin\.ids", "--site"),
    (r"source\.recycleBin\.changes", "--changes"),
    (r"spec\.notBeforeTime", "--not-before"),
    (r"spec\.revert", "--revert"),
    (r"spec\.maxEntities", "--max-entities"),
    (r"spec\.override(\.justification)?", "--override"),
    (r"spec\.retentionSeconds", "--retention-seconds"),
    (r"spec\.expectedAlerts", "--expect-alert"),
    (r"spec\.replace\b", "--replace"),
    (r"(spec\.)?includePurged(: true)?", "--include-purged"),
    (r"(spec\.)?acceptDataLoss(: true)?", "--accept-data-loss"),
    (r"(spec\.)?runHooks: true", "--run-hooks"),
    (r"((spec\.)?source\.(sites|apps)\.)?atTime", "--at"),
    // A bare `spec.include` is left alone, because it can be a field of a tenant's object.
    (
        r#"spec\.include \(kind "(?P<kind>[[:word:]]+)", name "(?P<name>[^"]+)"\)"#,
        "--object $kind/$name",
    ),
    (r"spec\.include`", "--object`"),
    (r"(spec\.)?source\.sites\.ids", "`kubectl reprieve restore site ID`"),
    (r"(spec\.)?source\.apps\.ids", "`kubectl reprieve restore app ID`"),
    (r"(spec\.)?source\.backupRefs", "`kubectl reprieve restore backup NAME`"),
    (
        r"(spec\.)?source\.deletionRequestRef\.name: NAME",
        "`kubectl reprieve restore request $name`",
    ),
    (r"(spec\.)?source\.deletionRequestRef(\.name)?", "`kubectl reprieve restore request NAME`"),
];

/// The approval command, with the comment that offers the plugin as an alternative.
const APPROVE: &str = concat!(
    r#"kubectl annotate dreq NAME approval\.reprieve\.dev/\S+="[^"]*""#,
    r"(\s+#[^;#]*kubectl reprieve approve [[:word:].-]*[[:word:]])?",
);

static RULES: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let cancel = regex::escape(&DeletionRequest::how_to_cancel("NAME"));
    let drill = regex::escape(&RestoreDrill::how_to_run("NAME"));
    let commands = [
        (cancel.as_str(), "kubectl reprieve cancel $name"),
        (drill.as_str(), "kubectl reprieve drill $name"),
        (APPROVE, "kubectl reprieve approve $name"),
    ];
    // `before` excludes keys inside JSON. `rest` detects the start of a longer field path.
    let anchored = |pattern: &str| {
        let pattern = pattern.replace("NAME", NAME);
        compile(&format!(r"(?P<before>^|[\s(`]){pattern}(?P<rest>\.?[[:word:]])?"))
    };
    commands.into_iter().chain(FIELDS).map(|(from, to)| (anchored(from), to)).collect()
});

static PIPED_MANIFEST: LazyLock<Regex> =
    LazyLock::new(|| compile(r"echo '(\{[^']*\})' \| kubectl create -f -"));

static INLINE_JSON: LazyLock<Regex> = LazyLock::new(|| compile(r#"(\s)(\{"\S*\})"#));

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// Replaces API fields and kubectl commands in a message with the plugin's flags and commands.
pub fn with_flags(message: &str) -> String {
    let message = PIPED_MANIFEST.replace_all(message, |found: &Captures<'_>| {
        let manifest: Value = serde_json::from_str(&found[1]).unwrap_or_default();
        let command = restore_command(&manifest["spec"]).filter(|_| manifest["kind"] == "Restore");
        command.unwrap_or_else(|| found[0].to_owned())
    });
    let message = INLINE_JSON.replace_all(&message, |found: &Captures<'_>| {
        // The JSON is either the spec of a Restore or only its source.
        let value: Value = serde_json::from_str(&found[2]).unwrap_or_default();
        match restore_command(&value).or_else(|| restore_command(&json!({ "source": value }))) {
            Some(command) => format!("{}`{command}`", &found[1]),
            None => found[0].to_owned(),
        }
    });
    RULES.iter().fold(message.into_owned(), |message, (pattern, replacement)| {
        pattern
            .replace_all(&message, |found: &Captures<'_>| expand(found, replacement))
            .into_owned()
    })
}

fn expand(found: &Captures<'_>, replacement: &str) -> String {
    if found.name("rest").is_some() {
        return found[0].to_owned();
    }
    let mut text = found["before"].to_owned();
    let is_in_backticks = text == "`" && replacement.starts_with('`');
    let replacement = if is_in_backticks { replacement.trim_matches('`') } else { replacement };
    found.expand(replacement, &mut text);
    text
}

/// Returns the command that creates a Restore with exactly this spec, if there is one.
fn restore_command(spec: &Value) -> Option<String> {
    let spec: RestoreSpec = serde_json::from_value(spec.clone()).ok()?;
    let (flags, is_whole) = restore_flags(&spec);

    let source = &spec.source;
    let command = match (&source.sites, &source.deletion_request_ref, &source.backup_refs) {
        (Some(sites), None, None) if sites.ids.len() == 1 => {
            Command::Restore { id: &sites.ids[0], at: sites.at_time }.to_string()
        }
        (None, Some(request), None) => format!("{PLUGIN} restore request {}", request.name),
        (None, None, Some(backups)) if backups.len() == 1 => {
            format!("{PLUGIN} restore backup {}", backups[0].name)
        }
        _ => return None,
    };
    is_whole.then_some(command + &flags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::{ObjectSelector, Reason};

    fn piped(kind: &str, spec: Value) -> String {
        format!("echo '{}' | kubectl create -f -", json!({"kind": kind, "spec": spec}))
    }

    #[test]
    fn replaces_fields_with_flags() {
        let selector = ObjectSelector {
            kind: Some("secret".to_owned()),
            name: Some("payment".to_owned()),
            ..ObjectSelector::default()
        };
        let include = format!("spec.include ({selector}) matches nothing");
        for (message, expected) in [
            (
                "set spec.maxEntities and spec.override.justification.",
                "set --max-entities and --override.",
            ),
            ("omit `spec.override`", "omit `--override`"),
            ("add `includePurged: true`", "add `--include-purged`"),
            ("use `spec.include`.", "use `--object`."),
            (include.as_str(), "--object secret/payment matches nothing"),
            ("use source.apps.ids", "use `kubectl reprieve restore app ID`"),
            ("use `source.sites.ids`", "use `kubectl reprieve restore site ID`"),
            (
                "use spec.source.deletionRequestRef.name: acme-left.",
                "use `kubectl reprieve restore request acme-left`.",
            ),
        ] {
            assert_eq!(with_flags(message), expected);
        }
    }

    #[test]
    fn replaces_kubectl_commands_and_manifests() {
        let approve =
            "kubectl annotate dreq one approval.reprieve.dev/$USER=\"sha256:0 $(whoami)\"";
        let by_id = json!({"source": {"sites": {"ids": ["a b"]}}, "includePurged": true});
        let by_backup = json!({"source": {"backupRefs": [{"name": "acme-1"}]}});
        let partial = json!({
            "source": {"sites": {"ids": ["a"]}}, "exclude": [{"kind": "Pod", "name": "x"}], "onConflict": "Skip",
        });
        for (message, expected) in [
            (DeletionRequest::how_to_cancel("one"), "cancel one"),
            (RestoreDrill::how_to_run("<name>"), "drill <name>"),
            (approve.to_owned(), "approve one"),
            (format!("{approve}  # or: kubectl reprieve approve one"), "approve one"),
            (piped("Restore", by_id), "restore site 'id/a b' --include-purged"),
            (piped("Restore", by_backup), "restore backup acme-1"),
            (piped("Restore", partial), "restore site id/a --exclude=Pod/x --on-conflict=skip"),
        ] {
            let converted = with_flags(&format!("run: {message}; more"));
            assert_eq!(converted, format!("run: kubectl reprieve {expected}; more"));
        }
        let source = json!({"deletionRequestRef": {"name": "one"}});
        let converted = with_flags(&format!("use {source}, or not"));
        assert_eq!(converted, "use `kubectl reprieve restore request one`, or not");
    }

    #[test]
    fn keeps_text_that_has_no_equivalent() {
        let skip = json!({
            "source": {"sites": {"ids": ["a"]}}, "exclude": [{"namespace": "acme"}],
        });
        for message in [
            piped("Restore", skip),
            piped("DeletionPolicy", json!({"environment": "Production"})),
            "GitRepository acme/app differs in spec.include and spec.overrides".to_owned(),
            "spec.override.image and template.spec.maxEntities".to_owned(),
            r#"a value of {"replicas":3}"#.to_owned(),
        ] {
            assert_eq!(with_flags(&message), message);
        }
    }

    #[test]
    fn no_fix_names_a_field_that_has_a_flag() {
        let fields = [
            "maxEntities",
            "spec.override",
            "retentionSeconds",
            "expectedAlerts",
            "includePurged",
            "acceptDataLoss",
            "runHooks",
            "atTime",
            "spec.include",
            "deletionRequestRef",
            "backupRefs",
            ".ids",
            "run-now",
        ];
        for reason in Reason::ALL {
            let fix = with_flags(reason.remedy().unwrap_or_default());
            assert!(!fields.iter().any(|field| fix.contains(field)), "{reason}: {fix}");
        }
    }
}
