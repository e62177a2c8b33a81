//! Places and lifts the holds of IDs that have no Site, such as purged ones.

use serde_json::{Map, json};

use super::of_site::{Holds, failed};
use crate::cluster::objects::legal_holds::{LIST, ORDER_PREFIX, Order, config_map};
use crate::cluster::objects::untyped;
use crate::cluster::{Result, find_by_id};
use crate::store::legal_holds::HoldRecord;

pub async fn reconcile(holds: &mut Holds) -> Result<()> {
    let found = untyped::read(&holds.ctx.client, &config_map()).await?;
    let mut live = found.clone().unwrap_or_else(config_map);
    let mut data = Map::new();
    for (key, text) in
        live["data"].as_object().into_iter().flatten().filter(|it| it.0.starts_with(ORDER_PREFIX))
    {
        let Ok(order @ Order { refused: None, .. }) =
            serde_json::from_str(text.as_str().unwrap_or_default())
        else {
            continue;
        };
        let answer = carry_out(holds, &order)
            .await?
            .map(|why| json!(Order { refused: Some(why), ..order }).to_string());
        data.insert(key.clone(), json!(answer));
    }
    let (now, fleet) = (holds.ctx.now(), &holds.fleet);
    let mut all: Vec<_> = holds
        .records
        .values()
        .filter(|it| it.preserves(now) && fleet.rows().holders(&it.id).is_empty())
        .collect();
    all.sort_by_key(|it| &it.id);
    let list = json!((!all.is_empty()).then(|| json!(all).to_string()));
    if found.is_none() {
        live["data"] = if list.is_null() { list } else { json!({ (LIST): list }) };
        return untyped::create(&holds.ctx.client, &live).await;
    }
    if data.is_empty() && live["data"][LIST] == list {
        return Ok(());
    }
    data.insert(LIST.to_owned(), list);
    untyped::patch(&holds.ctx.client, &live, json!({ "data": data })).await.map(drop)
}

/// Returns why the order is refused.
async fn carry_out(holds: &mut Holds, Order { id, change, .. }: &Order) -> Result<Option<String>> {
    // The guard checks who lifts the hold of a Site.
    if let Some(holder) = find_by_id(&holds.ctx.client, id).await?.first() {
        return Ok(Some(format!(
            "it is the ID of {}; place and lift holds on the Site",
            holder.describe()
        )));
    }
    let last = holds.store.last_hold_record(id).await.map_err(failed)?;
    let purges = holds.store.purges_of(id).await.map_err(failed)?.good;
    let purged =
        purges.iter().filter_map(|it| it.site_of()).find(|it| it.1 == id).map(|it| it.0.to_owned());
    let backed_up = holds.store.backups_of(id).await.map_err(failed)?.pop().map(|it| it.site.name);
    let Some(site) = backed_up.or(purged).or(last.as_ref().map(|it| it.site.clone())) else {
        return Ok(Some(
            "no Site has this ID or name, and the backup store knows no Site with this ID"
                .to_owned(),
        ));
    };
    let (before, keep_until) =
        last.as_ref().map_or((None, None), |it| (it.reason.as_deref(), it.keep_until));
    match change.apply(before) {
        Err(why) => return Ok(Some(why)),
        Ok(reason) if reason.as_deref() == before && keep_until.is_none() => {}
        Ok(reason) => {
            _ = holds
                .record(HoldRecord::after(
                    last.as_ref(),
                    id,
                    &site,
                    reason.as_deref(),
                    holds.ctx.now(),
                ))
                .await?
        }
    }
    Ok(None)
}
