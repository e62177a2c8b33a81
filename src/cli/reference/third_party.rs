//! Generates the reference page for the table of third-party kinds.

use crate::cluster::objects::third_party::{End, Keep, Pods, Row, TABLE};

const INTRODUCTION: &str = "# Third-party kinds

Reprieve backs up and restores custom resources of any kind. It has further rules for the kinds below.

| Column | Meaning |
|---|---|
| Stop | Makes the controller stop the Pods. The hold of a deletion sets it. If the row counts ready Pods, so does a rollback or an undo that replaces a PVC of the object. Any other Pod on a PVC is stopped by a [fence](rollback.md#the-fence). |
| Pause | Makes the controller ignore the object. A restore or an undo sets it until the object has its status and its dependents. A fence sets it too, unless the row counts ready Pods. |
| State | Names the fields that describe the data on the volumes, and [go back only with them](rollback.md#state-moves-with-its-volumes). |
| Keep | Makes the controller keep data that it would delete with the object. The hold of a deletion sets it. |
| Ready or finished | Says how many ready Pods the object needs, or how an object that runs once reports its end. A finished object does not run again. |
| Real controller | Names the version against which Reprieve's tests run the row. **The tests do not run the controllers of the other rows**, so try a recovery before you rely on one. |

The first matching row applies. The kinds of a row without \"Keep\" have no data beyond their PVCs. You can
[describe further kinds](../databases.md#describe-your-operator) in a DeletionPolicy.

| API groups | Kinds | Stop | Pause | State | Keep | Ready or finished | Real controller |
|---|---|---|---|---|---|---|---|
";

/// Returns the page's name and text.
pub fn page() -> (String, String) {
    let rows: String = TABLE.iter().map(line).collect();
    ("third-party-kinds".to_owned(), format!("{INTRODUCTION}{rows}"))
}

fn line(row: &Row) -> String {
    let cells = [
        quoted(row.groups, ", "),
        if row.kinds.is_empty() { "All".to_owned() } else { row.kinds.join(", ") },
        row.stop.map(|stop| stop.to_string()).unwrap_or_default(),
        row.pauses().map(|pause| pause.to_string()).collect::<Vec<_>>().join(", and "),
        quoted(row.state, ", "),
        row.keep.iter().map(keep).collect::<Vec<_>>().join(", and "),
        row.pods.map(pods).or(row.end.map(end)).unwrap_or_default(),
        row.tested_with.unwrap_or("Not run").to_owned(),
    ];
    format!("| {} |\n", cells.join(" | "))
}

fn quoted(names: &[&str], separator: &str) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(separator)
}

fn keep(keep: &Keep) -> String {
    match keep {
        Keep::Set(setting) => setting.to_string(),
        Keep::ManagementPolicies { .. } => "`spec.managementPolicies` without `Delete`".to_owned(),
        Keep::Impossible => "No setting exists, so a deletion needs an override".to_owned(),
    }
}

fn pods(pods: Pods) -> String {
    match pods {
        Pods::AtLeastOne => "At least one ready Pod".to_owned(),
        Pods::Field(field) => format!("As many ready Pods as `spec.{field}`"),
    }
}

fn end(end: End) -> String {
    match end {
        End::Field(field, values) => format!("`status.{field}` is {}", quoted(values, " or ")),
        End::Condition(types) => format!("The condition {} is true", quoted(types, " or ")),
    }
}
