//! Copies the chart's pull Secrets into the namespace of the movers.

use serde_json::{Value, json};

use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::kinds::names::{DATA_NAMESPACE, OPERATOR_NAMESPACE};

/// A Secret without this annotation was created by a user, and is left alone.
const COPIED_FROM: &str = "reprieve.dev/copied-from";

/// Call it before each Job, because registry credentials often last only for hours.
pub async fn provide(ctx: &Context, references: &Value) -> Result<()> {
    let client = &ctx.client;
    for name in references.as_array().into_iter().flatten().filter_map(|it| it["name"].as_str()) {
        let Some(original) = untyped::get(client, "Secret", Some(OPERATOR_NAMESPACE), name).await?
        else {
            continue;
        };

        let annotations = json!({ (COPIED_FROM): OPERATOR_NAMESPACE });
        let copy = json!({
            "apiVersion": "v1", "kind": "Secret", "type": original["type"], "data": original["data"],
            "metadata": { "name": name, "namespace": DATA_NAMESPACE, "annotations": annotations },
        });
        let Some(old) = untyped::read(client, &copy).await? else {
            untyped::create(client, &copy).await?;
            continue;
        };

        if old["metadata"]["annotations"][COPIED_FROM].is_string() && old["data"] != copy["data"] {
            untyped::patch(client, &old, json!({ "data": copy["data"] })).await?;
        }
    }
    Ok(())
}
