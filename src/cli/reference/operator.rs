//! Generates the reference pages for the operator's flags, metrics and permissions.

use std::fmt::Write as _;

use clap::Args as _;
use regex::Regex;

use super::markdown::cell;
use crate::cli::run;
use crate::guard;

/// Returns each page's name and text.
pub fn pages() -> [(String, String); 3] {
    [("flags", flags()), ("metrics", metrics()), ("permissions", permissions())]
        .map(|(name, text)| (name.to_owned(), text))
}

fn flags() -> String {
    let mut page = "# Flags\n\n\
        These are the flags of `reprieve run`. You can also set each one as an environment variable,\n\
        or under `settings` in the [Helm values](../../charts/reprieve/README.md).\n\n\
        | Flag | Environment variable | Default | Description |\n|---|---|---|---|\n"
        .to_owned();
    let command = run::Args::augment_args(clap::Command::new("run"));
    for flag in command.get_arguments() {
        let name = flag.get_long().unwrap_or_default();
        let env = flag.get_env().unwrap_or_default().to_string_lossy();
        let default = match flag.get_default_values().first() {
            Some(value) => format!("`{}`", value.display()),
            None if flag.is_required_set() => "required".to_owned(),
            None => String::new(),
        };
        let help = flag.get_long_help().or(flag.get_help()).map(ToString::to_string);
        let help = cell(&help.unwrap_or_default());
        let _ = writeln!(page, "| `--{name}` | `{env}` | {default} | {help} |");
    }
    page
}

/// Reads the names, labels and help texts from the output that Prometheus scrapes.
fn metrics() -> String {
    let metrics = run::metrics::all();
    metrics.add_example_samples();
    let text = metrics.encode();
    let label = Regex::new(r#"(\w+)=""#).expect("the pattern is valid");
    let mut page = "# Metrics\n\n\
        The operator serves these metrics on `/metrics`, in the OpenMetrics format. The label `room`\n\
        is the name of a controller.\n\n\
        | Metric | Type | Labels | Description |\n|---|---|---|---|\n"
        .to_owned();
    for family in text.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let Some((name, help)) = lines.next().and_then(|line| line.split_once(' ')) else {
            continue;
        };
        let type_ = lines.next().and_then(|line| line.rsplit(' ').next()).unwrap_or_default();
        // OpenMetrics adds this suffix to the name of each sample.
        let suffix = match type_ {
            "counter" => "_total",
            "info" => "_info",
            _ => "",
        };
        let sample = lines.find(|line| !line.starts_with('#')).unwrap_or_default();
        let labels: Vec<_> = label.captures_iter(sample).map(|m| format!("`{}`", &m[1])).collect();
        let (labels, help) = (labels.join(", "), cell(help.trim_end_matches('.')));
        let _ = writeln!(page, "| `{name}{suffix}` | {type_} | {labels} | {help} |");
    }
    page
}

fn permissions() -> String {
    let mut page = "# Permissions\n\n## Roles for users\n\n\
        `deploy/rbac/people.yaml` defines these ClusterRoles. None of them can read Secrets or delete\n\
        a Site. **A role that reads Apps also reads the Secrets in their manifests.**\n\n| ClusterRole | Purpose |\n|---|---|\n"
        .to_owned();
    for role in guard::user_roles() {
        let name = role.metadata.name.unwrap_or_default();
        let annotations = role.metadata.annotations.unwrap_or_default();
        let purpose = annotations.values().next().cloned().unwrap_or_default();
        let _ = writeln!(page, "| `{name}` | {purpose} |");
    }
    page.push_str(
        "\n## The operator\n\n\
         `deploy/rbac/operator.yaml` grants these permissions to the operator's ServiceAccount. The\n\
         operator starts only when it has all of them. `/readyz` lists the missing ones.\n\n\
         | Verbs | Resources | Purpose |\n|---|---|---|\n",
    );
    for (verbs, resources, purpose) in guard::explained_permissions() {
        let resources = resources.replace('*', "every kind");
        let _ = writeln!(page, "| {verbs} | {resources} | {purpose} |");
    }
    page
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_metrics_page_lists_types_and_labels() {
        let page = super::metrics();
        assert!(page.contains("| `reprieve_unexpected_deletes_total` | counter | `kind` |"));
        assert!(page.contains("| `reprieve_lease_held` | gauge |  |"));
    }
}
