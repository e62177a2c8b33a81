//! Resolves IDs to Sites and Apps with live reads.

use std::collections::{HashMap, HashSet};

use http::header::ACCEPT;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::{Client, Resource};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::cluster::client::entity::{EntityRef, EntityRow, by_id};
use crate::cluster::client::error::{During, Error, Result};
use crate::cluster::client::list::Pages;
use crate::kinds::{App, Site, TargetKind};

/// Up to this many IDs are looked up individually. The API server scans all entities for each
/// lookup, but returns only the matches.
pub const FEW_IDS: usize = 4;
/// Rows per page. Paging bounds the response size and avoids holding the whole fleet in memory.
const PAGE: u32 = 5000;

/// Returns the Sites and Apps that have each ID. Unused IDs are omitted.
///
/// Many IDs are resolved with one Table list per kind, in which the ID is a column. Thousands of
/// IDs therefore cost two requests.
pub async fn lookup(client: &Client, ids: &[String]) -> Result<HashMap<String, Vec<EntityRef>>> {
    if ids.len() <= FEW_IDS {
        let mut found = HashMap::new();
        for id in ids {
            let all = find_by_id(client, id).await?;
            if !all.is_empty() {
                found.insert(id.clone(), all);
            }
        }
        return Ok(found);
    }
    let wanted: HashSet<&str> = ids.iter().map(String::as_str).collect();
    let keep = |row: &EntityRow| wanted.contains(row.id.as_str());
    let (sites, apps) = tokio::try_join!(
        list_rows(client, TargetKind::Site, None, keep),
        list_rows(client, TargetKind::App, None, keep),
    )?;
    Ok(by_id(sites.into_iter().chain(apps)))
}

/// Returns the Sites and Apps with this ID, using a field selector.
pub async fn find_by_id(client: &Client, id: &str) -> Result<Vec<EntityRef>> {
    let has_id = |row: &EntityRow| row.id == id;
    let (sites, apps) = tokio::try_join!(
        list_rows(client, TargetKind::Site, Some(id), has_id),
        list_rows(client, TargetKind::App, Some(id), has_id),
    )?;
    let mut all: Vec<EntityRef> = sites.into_iter().chain(apps).map(|row| row.holder).collect();
    all.sort();
    Ok(all)
}

/// Lists the entities of this kind that `keep` accepts. A live Table list avoids transferring their
/// bodies, which can be large.
pub async fn list_entities(
    client: &Client,
    kind: TargetKind,
    keep: impl Fn(&EntityRow) -> bool,
) -> Result<Vec<EntityRow>> {
    list_rows(client, kind, None, keep).await
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Table {
    #[serde(default)]
    column_definitions: Vec<Column>,
    #[serde(default)]
    rows: Vec<Row>,
    metadata: ListMeta,
}

#[derive(Deserialize)]
struct Column {
    name: String,
}

#[derive(Deserialize)]
struct Row {
    cells: Vec<Value>,
    object: Partial,
}

#[derive(Deserialize)]
struct Partial {
    metadata: RowMeta,
}

/// The metadata fields that are needed. The others, mainly `managedFields`, are most of the data.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RowMeta {
    #[serde(default)]
    name: String,
    #[serde(default)]
    namespace: Option<String>,
    #[serde(default)]
    uid: String,
    #[serde(default)]
    deletion_timestamp: Option<IgnoredAny>,
}

async fn list_rows(
    client: &Client,
    kind: TargetKind,
    only: Option<&str>,
    keep: impl Fn(&EntityRow) -> bool,
) -> Result<Vec<EntityRow>> {
    let operation = format!("list the IDs of all {kind}s");
    let path = match kind {
        TargetKind::Site => Site::url_path(&(), None),
        TargetKind::App => App::url_path(&(), None),
    };
    let (mut pages, mut all) = (Pages::of(PAGE), vec![]);
    while let Some(params) = pages.next() {
        let query = query(only, params.continue_token.as_deref());
        let request = http::Request::get(format!("{path}?{query}"))
            .header(ACCEPT, "application/json;as=Table;v=v1;g=meta.k8s.io")
            .body(vec![])
            .map_err(|e| Error::other(&operation, e))?;
        let table: Table = client.request(request).await.during(&operation)?;
        pages.advance(&table.metadata);
        let column = table.column_definitions.iter().position(|c| c.name == "Id");
        // An empty list may have no column definitions.
        if column.is_none() && !table.rows.is_empty() {
            let what = "the response has no Id column; check that the installed CRDs match this version \
                 of Reprieve";
            return Err(Error::other(operation, what));
        }
        for row in table.rows {
            let RowMeta { name, namespace, uid, deletion_timestamp } = row.object.metadata;
            let Some(id) = column.and_then(|c| row.cells.get(c)?.as_str()) else {
                return Err(Error::Other {
                    operation,
                    cause: format!("{kind} {name:?} has no ID"),
                });
            };
            let row = EntityRow {
                id: id.to_owned(),
                holder: EntityRef { kind, name, namespace, uid },
                terminating: deletion_timestamp.is_some(),
            };
            if keep(&row) {
                all.push(row);
            }
        }
    }
    Ok(all)
}

fn query(only: Option<&str>, continue_: Option<&str>) -> String {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    query.append_pair("includeObject", "Metadata").append_pair("limit", &PAGE.to_string());
    if let Some(id) = only {
        query.append_pair("fieldSelector", &format!("spec.id={}", escape_selector_value(id)));
    }
    if let Some(token) = continue_ {
        query.append_pair("continue", token);
    }
    query.finish()
}

/// Escapes the three special characters in a field selector value.
pub fn escape_selector_value(value: &str) -> String {
    value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=")
}
