//! Chooses the settings of the movers. Kustomize rewrites an image only in a Pod's spec, so an
//! installation from `deploy/` takes the movers' image from the operator's own Pod.

use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use serde_json::json;

use crate::cli::install::chart_defaults;
use crate::cluster::During as _;
use crate::data::MoverSettings;
use crate::kinds::names::{OPERATOR_ACCOUNT, OPERATOR_NAMESPACE};
use crate::store::is_bucket;

#[derive(Clone, Debug)]
pub enum Choice {
    Off,
    Given(Box<MoverSettings>),
    /// The chart's defaults, with the image of the Pod that has this name.
    LikePod(String),
}

impl Choice {
    pub fn parse(text: &str) -> Result<Self, String> {
        match text {
            "none" => Ok(Self::Off),
            json => MoverSettings::parse(json).map(Self::Given),
        }
    }

    /// Without the flag, an operator in a Pod has movers if its store is a bucket.
    pub fn of(flag: Option<&Self>, store_url: &str) -> Self {
        match (flag, std::env::var("POD_NAME")) {
            (Some(given), _) => given.clone(),
            (None, Ok(pod)) if is_bucket(store_url) => Self::LikePod(pod),
            (None, _) => Self::Off,
        }
    }

    pub async fn settings(&self, client: &Client) -> Result<Option<Box<MoverSettings>>, String> {
        let name = match self {
            Self::Off => return Ok(None),
            Self::Given(settings) => return Ok(Some(settings.clone())),
            Self::LikePod(name) => name,
        };

        let pod = Api::<Pod>::namespaced(client.clone(), OPERATOR_NAMESPACE).get(name).await;
        let pod = pod.during("read the operator's Pod").map_err(|error| error.to_string())?;
        let pod = pod.spec.unwrap_or_default();
        let container = pod.containers.iter().find(|it| it.name == OPERATOR_ACCOUNT).ok_or(
            "the operator's Pod has no container reprieve, so set REPRIEVE_MOVER_SETTINGS",
        )?;

        let data = &chart_defaults()["data"];
        let settings = json!({
            "image": container.image, "imagePullPolicy": container.image_pull_policy,
            "imagePullSecrets": pod.image_pull_secrets.unwrap_or_default(),
            "resources": data["mover"]["resources"], "keepLastSnapshot": data["keepLastSnapshot"],
        });
        MoverSettings::parse(&settings.to_string()).map(Some)
    }
}
