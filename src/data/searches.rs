//! Runs the mover of a search, and reads its result.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, LogParams};
use serde_json::json;

use super::job::Transfer;
use super::movers::Movers;
use super::report::Failure;
use super::search::{
    DIRECTORY, LoggedResult, SECRET_KEY, Search, SearchedCopy, SearchedRepository, backup_names,
};
use super::ticket::Access;
use crate::cluster::objects::untyped;
use crate::cluster::{Result, describe};
use crate::kinds::names;
use crate::store::{Placement, Repository};

impl Movers {
    /// Starts a search whose turn it is. `copies` are by repository and by the ID of the restic snapshot.
    pub async fn start_search(
        &self,
        transfer: &Transfer,
        mut search: Search,
        copies: BTreeMap<Repository, BTreeMap<String, SearchedCopy>>,
    ) -> Result<Result<(), Failure>> {
        for (repository, copies) in copies {
            match self.credentials(&repository, Access::Read, transfer.timeout_seconds).await? {
                Ok(variables) => {
                    let environment = serde_json::from_value(variables).unwrap_or_default();
                    search.repositories.push(SearchedRepository { environment, copies });
                }
                Err(Failure { message, .. }) => {
                    let backups = backup_names(copies.values());
                    search.known.problems.push(format!("{backups}: {message}"));
                }
            }
        }

        let data = json!({ "stringData": { (SECRET_KEY): json!(search).to_string() } });
        untyped::create(&self.ctx.client, &transfer.object("v1", "Secret", data)).await?;

        let args = ["search".to_owned(), format!("{DIRECTORY}/{SECRET_KEY}")];
        self.start(transfer, &args, &Placement::default(), false).await
    }

    /// Returns the encrypted result of a search that has succeeded. It is too large for a termination message.
    pub async fn search_result(&self, transfer: &Transfer) -> Result<String, String> {
        let mover = self.roster.lock().await.jobs.get(&transfer.name()).map(|it| it.mover.clone());
        let pod = mover.as_ref().and_then(|it| it.pods.last()?["metadata"]["name"].as_str());
        let lost = "the mover's result is lost, because its Pod or its log is gone; search again";

        let pods: Api<Pod> = Api::namespaced(self.ctx.client.clone(), names::DATA_NAMESPACE);
        let log = pods.logs(pod.ok_or(lost)?, &LogParams::default()).await;
        let log = log.map_err(|it| format!("cannot read the mover's log: {}", describe(&it)))?;

        let result = log.lines().find_map(|it| serde_json::from_str::<LoggedResult>(it).ok());
        Ok(result.ok_or(lost)?.sealed)
    }
}
