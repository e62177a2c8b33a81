//! Gives an archived custom resource the defaults that its CRD has gained since. The API server adds them to the live object too.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::sync::Mutex;

use crate::cluster::objects::defaults::{Nulls, fill};
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Result};
use crate::kinds::names;
use crate::store::RawEntry;

/// The schemas by API version and kind. Each is read once, so that every read of an archive gives the same objects.
#[derive(Debug, Default)]
pub struct CrdDefaults(Mutex<HashMap<(String, String), Option<Value>>>);

impl CrdDefaults {
    pub async fn apply(&self, ctx: &Context, entry: RawEntry) -> Result<RawEntry> {
        if !entry.key.group.contains('.') || entry.key.group == names::GROUP {
            return Ok(entry);
        }
        let (key, mut known) = ((entry.api_version(), entry.key.kind.clone()), self.0.lock().await);
        if !known.contains_key(&key) {
            known.insert(key.clone(), read(ctx, &key.0, &key.1).await?);
        }
        Ok(match &known[&key] {
            Some(schema) => entry.edited(|object| fill(object, schema, Nulls::Stay)),
            None => entry,
        })
    }
}

async fn read(ctx: &Context, api_version: &str, kind: &str) -> Result<Option<Value>> {
    let kinds = ctx.available_kinds(Duration::from_secs(1)).await?;
    let Some(kind) = kinds.find(api_version, kind).map(|it| &it.resource) else { return Ok(None) };
    let metadata = json!({ "name": format!("{}.{}", kind.plural, kind.group) });
    let crd = json!({ "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata });
    let mut crd = untyped::read(&ctx.client, &crd).await?.unwrap_or_default();
    let version = crd["spec"]["versions"]
        .as_array_mut()
        .into_iter()
        .flatten()
        .find(|it| it["name"] == *kind.version);
    Ok(version.and_then(|it| {
        let schema = &mut it["schema"]["openAPIV3Schema"];
        // The status is restored separately.
        schema["properties"]["status"].take();
        only_defaults(schema)
    }))
}

/// Drops everything else, because a schema can have megabytes.
fn only_defaults(schema: &Value) -> Option<Value> {
    let fields = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
    let fields: Map<_, _> =
        fields.filter_map(|(name, it)| Some((name.clone(), only_defaults(it)?))).collect();
    let own = [
        ("default", schema.get("default").cloned()),
        ("properties", (!fields.is_empty()).then(|| fields.into())),
    ];
    let nested =
        ["items", "additionalProperties"].map(|key| (key, schema.get(key).and_then(only_defaults)));
    let all: Map<_, _> =
        own.into_iter().chain(nested).filter_map(|(key, it)| Some((key.to_owned(), it?))).collect();
    (!all.is_empty()).then(|| all.into())
}
