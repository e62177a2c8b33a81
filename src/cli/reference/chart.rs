//! Generates the chart's README from the comments in its `values.yaml`.

use std::fmt::Write as _;

use super::markdown::cell;
use crate::cli::install::{VALUES, chart_defaults};

const INTRODUCTION: &str = r#"# Reprieve Helm chart

This chart installs the Reprieve operator, its CRDs, its admission policies and its roles. It
requires Kubernetes 1.33 or later and an object store outside the cluster.

```sh
kubectl reprieve init --store s3://my-bucket/reprieve > values.yaml
helm install reprieve charts/reprieve --namespace reprieve-system \
  --values values.yaml --set image.repository="$REGISTRY/reprieve" --wait
```

Install one release per cluster, in the namespace `reprieve-system`. The
[installation guide](../../docs/install.md) covers the image, encryption and upgrades. Read the
[uninstall guide](../../docs/uninstall.md) before you run `helm uninstall`.

## Values

| Value | Default | Description |
|---|---|---|
"#;

pub fn readme() -> String {
    let defaults = chart_defaults();
    let mut text = INTRODUCTION.to_owned();
    for (path, description) in documented_values() {
        let default = path.iter().fold(&defaults, |value, key| &value[key]);
        let _ = writeln!(text, "| `{}` | `{default}` | {description} |", path.join("."));
    }
    text
}

/// Returns the path and the comment of each key that has a comment directly above it.
fn documented_values() -> Vec<(Vec<&'static str>, String)> {
    let (mut values, mut path, mut comment) = (vec![], vec![], String::new());
    for line in VALUES.lines() {
        let content = line.trim_start();
        if let Some(text) = content.strip_prefix('#') {
            comment.push_str(text);
            continue;
        }
        if let Some((key, _)) = content.split_once(':') {
            path.truncate((line.len() - content.len()) / 2);
            path.push(key);
            if !comment.is_empty() {
                values.push((path.clone(), cell(&comment)));
            }
        }
        comment.clear();
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_is_documented() {
        let documented: Vec<_> = documented_values().into_iter().map(|(path, _)| path).collect();
        let defaults = chart_defaults();
        let mut pending = vec![(vec![], &defaults)];
        while let Some((path, value)) = pending.pop() {
            if documented.contains(&path) {
                continue;
            }
            let children = value.as_object().filter(|children| !children.is_empty());
            let children = children.unwrap_or_else(|| panic!("{path:?} has no comment"));
            for (key, child) in children {
                pending.push(([path.as_slice(), &[key.as_str()]].concat(), child));
            }
        }
    }
}
