//! Creates the drill of a first installation. Helm cannot install a CRD and its objects together, so
//! the chart passes the drill to the operator, and takes it over in the first upgrade.

use std::time::Duration;

use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};

use crate::cluster::{Context, Shutdown, describe};
use crate::kinds::RestoreDrill;

const RETRY: Duration = Duration::from_secs(10);
/// The field manager of Helm, whose later changes would otherwise conflict.
const MANAGER: &str = "helm";

pub fn parse(text: &str) -> Result<Box<RestoreDrill>, String> {
    let drill: Box<RestoreDrill> = serde_json::from_str(text)
        .map_err(|error| format!("expected a RestoreDrill as JSON: {error}"))?;
    drill.metadata.name.as_ref().ok_or("the RestoreDrill has no metadata.name")?;
    Ok(drill)
}

/// Ends when a drill with that name exists.
pub async fn create(ctx: Context, drill: Option<Box<RestoreDrill>>, down: Shutdown) {
    let Some(drill) = drill else { return };
    let (api, name) = (Api::<RestoreDrill>::all(ctx.client.clone()), drill.name_any());
    let attempt = async || {
        if api.get_metadata_opt(&name).await?.is_none() {
            api.patch(&name, &PatchParams::apply(MANAGER), &Patch::Apply(&drill)).await?;
        }
        Ok(())
    };
    let work = async {
        while let Err(error) = attempt().await {
            tracing::warn!("cannot create RestoreDrill {name}: {}", describe(&error));
            tokio::time::sleep(RETRY).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = down.wait() => {}
    }
}
