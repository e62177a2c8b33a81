//! Shows a plan of `adopt`, and creates its Sites with the user's own permissions.

use anyhow::{Context as _, Result, anyhow};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use crate::adoption::act::{self, opt_in_patch};
use crate::adoption::contacts;
use crate::adoption::plan::{Candidate, Plan, Rules};
use crate::cluster::Error;
use crate::kinds::format::{counted, quoted};
use crate::kinds::{Site, names};

/// Drops the error's source chain, because its message already contains the causes.
pub fn without_sources(error: Error) -> anyhow::Error {
    anyhow!("{error}")
}

/// After an error, a second run resumes with the remaining Sites.
pub async fn create(client: &Client, sites: &[(Site, Vec<Candidate>)]) -> Result<()> {
    for (done, (site, members)) in sites.iter().enumerate() {
        let rest = sites.len() - done;
        let progress = format!("{done} created, {rest} remaining; run the command again to resume");
        act::create(client, site, members, None)
            .await
            .map_err(without_sources)
            .context(progress)?;
        println!("site/{} created", site.name_any());
    }
    Ok(())
}

pub fn manifests(plan: &Plan) -> Vec<Value> {
    let one = |(site, members): &(Site, Vec<Candidate>)| {
        let mut all: Vec<Value> =
            members.iter().map(|n| opt_in_patch(n, &site.name_any())).collect();
        all.push(json!({
            "apiVersion": names::API_VERSION, "kind": "Site",
            "metadata": site.metadata, "spec": site.spec,
        }));
        all
    };
    plan.create.iter().flat_map(one).collect()
}

pub fn table(plan: &Plan) -> String {
    let mut rows = vec![["SITE", "ID", "TENANT", "NAMESPACES"].map(str::to_owned)];
    for (site, members) in &plan.create {
        let namespaces: Vec<&str> = members.iter().map(|n| n.name.as_str()).collect();
        let tenant = quoted(&site.spec.tenant.name, 40);
        rows.push([site.name_any(), site.spec.id.clone(), tenant, namespaces.join(",")]);
    }
    let mut text = String::new();
    if !plan.existing.is_empty() {
        text += &format!("Already adopted: {}.\n", counted(plan.existing.len(), "Site"));
    }
    if plan.create.is_empty() {
        return text;
    }
    let width = |column: usize| rows.iter().map(|r| r[column].chars().count()).max().unwrap_or(0);
    let widths = [width(0), width(1), width(2)];
    for [site, id, tenant, namespaces] in &rows {
        let [a, b, c] = widths;
        text += &format!("{site:a$}   {id:b$}   {tenant:c$}   {namespaces}\n");
    }
    text
}

/// Names the Sites that `--contacts-from` gives no contacts.
pub fn warn_about_contacts(rules: &Rules, plan: &Plan) {
    let Some(key) = &rules.rule.contacts_from else { return };
    for (site, members) in plan.create.iter().filter(|it| it.0.spec.tenant.contacts.is_empty()) {
        let why = contacts::annotated(key, members)
            .err()
            .unwrap_or(format!("none of its namespaces lists one in the annotation {key}"));
        eprintln!("warning: Site {} gets no contact, because {why}", site.name_any());
    }
    if !plan.existing.is_empty() {
        eprintln!("warning: existing Sites get contacts only with --auto");
    }
}

pub fn refusals(plan: &Plan) -> String {
    let line = |(subject, reason): &(String, String)| format!("Not adopted: {subject}: {reason}\n");
    plan.refused.iter().map(line).collect()
}
