//! Decides what an adoption rule does with the namespaces that it matches. It is stricter than the
//! `adopt` command, because no person confirms it. Pure.

use std::collections::BTreeMap;

use super::plan::{self, Candidate, Known, MAX_NAMESPACES, Rules};
use crate::kinds::{ConditionType, Conditions as _, Reason, Site, names};
use crate::store::former_sites::FormerSites;

#[derive(Debug)]
pub enum Step {
    Create(Box<Site>),
    /// Adds the namespaces to the existing Site with this name.
    Join(String),
    /// Leaves a released namespace alone, without an alert.
    Skip,
    Refuse(String),
}

/// Whether a namespace needs no work, because it has its Site, is about to get it, or is being deleted.
pub fn is_settled(namespace: &Candidate, known: &Known) -> bool {
    let has_site =
        namespace.labels.get(names::LABEL_SITE).is_some_and(|it| known.sites.contains_key(it));
    let chosen =
        namespace.annotations.get(names::ANNOTATION_ADOPT).and_then(|it| known.sites.get(it));
    has_site
        || namespace.terminating
        || (chosen.is_some_and(|listed| listed.contains(&namespace.name))
            && !is_replacement(namespace, known))
}

/// Whether a Site has lost a namespace with this name.
fn is_replacement(namespace: &Candidate, known: &Known) -> bool {
    known.owned.get(&namespace.name).is_some_and(|uid| *uid != namespace.uid)
}

/// Returns the steps, each with its namespaces. Before it creates a Site, the operator also asks the
/// store whether the ID was ever used.
pub fn decide(
    rules: &Rules,
    candidates: Vec<Candidate>,
    known: &Known,
    former: &FormerSites,
) -> Vec<(Step, Vec<Candidate>)> {
    let mut steps = vec![];
    let mut groups: BTreeMap<String, Vec<Candidate>> = BTreeMap::new();
    for namespace in candidates.into_iter().filter(|it| !is_settled(it, known)) {
        if was_released(&namespace, former) {
            steps.push((Step::Skip, vec![namespace]));
            continue;
        }
        match site_for(rules, &namespace, known, former) {
            Ok(site) => groups.entry(site).or_default().push(namespace),
            Err(why) => steps.push((Step::Refuse(why), vec![namespace])),
        }
    }

    let mut ids = known.ids.clone();
    for (name, members) in groups {
        let step = if rules.rule.site_label.is_some() && known.sites.contains_key(&name) {
            Step::Join(name)
        } else {
            match plan::site(rules, &name, &members, known, &ids) {
                Ok(site) => {
                    ids.insert(site.spec.id.clone(), format!("Site {name}"));
                    Step::Create(Box::new(site))
                }
                Err(why) => Step::Refuse(why),
            }
        };
        steps.push((step, members));
    }
    steps
}

/// Neither a copy nor a later namespace with the same name was released.
fn was_released(namespace: &Candidate, former: &FormerSites) -> bool {
    let recorded = former.released.get(&namespace.name);
    !namespace.labels.contains_key(names::LABEL_SITE)
        && (namespace.annotations.get(names::ANNOTATION_RELEASED) == Some(&namespace.uid)
            || recorded.is_some_and(|time| namespace.created <= Some(*time)))
}

fn site_for(
    rules: &Rules,
    namespace: &Candidate,
    known: &Known,
    former: &FormerSites,
) -> Result<String, String> {
    let site = plan::site_name(&rules.rule, namespace, known)?;
    if is_replacement(namespace, known) {
        return Err(
            "it replaces a deleted namespace of a Site; run `kubectl reprieve status`".to_owned()
        );
    }
    plan::check_namespace(&site, namespace, known)?;

    if plan::missing_owner(namespace, known).is_some() {
        return Err(format!(
            "its Site {site} no longer exists; restore that Site, or run `kubectl reprieve adopt` again"
        ));
    }
    if plan::is_add_on(&namespace.name) && rules.rule.include_system != Some(true) {
        return Err(
            "it has the name of a cluster add-on; narrow the selector, or add --include-system"
                .to_owned(),
        );
    }

    let annotations = &namespace.annotations;
    if annotations.contains_key(names::ANNOTATION_ADOPT)
        && !annotations.contains_key(names::ANNOTATION_ADOPTED_BY)
    {
        return Err(format!(
            "it waits for Site {site} to list it; apply that Site, or remove the annotation {}",
            names::ANNOTATION_ADOPT
        ));
    }

    let lost = |name: &String| former.lost.get(name).filter(|id| !known.ids.contains_key(*id));
    match lost(&site).or_else(|| lost(&namespace.name)) {
        Some(id) => Err(format!(
            "the lost Site with the ID {id} had this name; restore that Site, or adopt the namespace \
             without --auto"
        )),
        None => Ok(site),
    }
}

/// Returns the new `spec.namespaces` of a Site that further namespaces of its tenant join.
pub fn joined(rules: &Rules, site: &Site, members: &[Candidate]) -> Result<Vec<String>, String> {
    let name = site.metadata.name.as_deref().unwrap_or_default();
    let policy = &site.spec.policy_ref.name;
    if *policy != rules.policy {
        return Err(format!(
            "Site {name} has the policy {policy}; add the namespace to its spec.namespaces yourself"
        ));
    }

    // The namespace would be purged or released without being in the approved plan.
    let is_leaving = site.status.as_ref().is_some_and(|status| status.deletion.is_some());
    if is_leaving || site.metadata.deletion_timestamp.is_some() {
        return Err(format!("Site {name} is being deleted or released"));
    }

    let ready = site.status.as_ref().and_then(|it| it.conditions.get(ConditionType::Ready));
    let lost = [Reason::NamespaceLost, Reason::NamespaceTerminating].map(|it| it.as_str());
    if ready.is_some_and(|it| lost.contains(&it.reason.as_str())) {
        return Err(format!(
            "Site {name} has lost a namespace and takes no backups; run `kubectl reprieve explain site/{name}`"
        ));
    }

    // The name alone could be that of another tenant's Site.
    let id = plan::common_value(rules.rule.id_from.as_deref(), members, "id")?;
    if id.as_deref().unwrap_or(name) != site.spec.id {
        return Err(format!(
            "the rule gives it another ID than Site {name} has; if it belongs to that Site, add it to \
             spec.namespaces yourself"
        ));
    }

    let mut all = site.namespace_names();
    for member in members {
        if !all.contains(&member.name) {
            all.push(member.name.clone());
        }
    }
    match all.len() <= MAX_NAMESPACES {
        true => Ok(all),
        false => Err(format!("Site {name} would have more than {MAX_NAMESPACES} namespaces")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::Time;

    fn at(seconds: i64) -> Time {
        chrono::DateTime::from_timestamp(seconds, 0).unwrap().into()
    }

    #[test]
    fn a_rule_takes_only_namespaces_that_nothing_else_claims() {
        let former = FormerSites {
            released: [("left".to_owned(), at(20)), ("reused".to_owned(), at(5))].into(),
            lost: [("lost".to_owned(), "site-1".to_owned())].into(),
        };
        let known = Known {
            sites: [("again".to_owned(), vec!["again".to_owned()])].into(),
            owned: [("again".to_owned(), "old".to_owned())].into(),
            ..Known::default()
        };
        for (name, keys, expected) in [
            ("new", &[][..], "Create"),
            ("left", &[], "Skip"),
            ("reused", &[], "Create"),
            ("marked", &[names::ANNOTATION_RELEASED], "Skip"),
            ("copy", &[names::ANNOTATION_RELEASED], "Create"),
            ("again", &[names::ANNOTATION_ADOPT], "replaces a deleted"),
            ("lost", &[], "ID site-1"),
            ("monitoring", &[], "add-on"),
            ("from-git", &[names::ANNOTATION_ADOPT], "waits for Site"),
            ("interrupted", &[names::ANNOTATION_ADOPT, names::ANNOTATION_ADOPTED_BY], "Create"),
            ("left-over", &[names::LABEL_SITE], "no longer exists"),
        ] {
            let marks: BTreeMap<_, _> =
                keys.iter().map(|key| (key.to_string(), name.into())).collect();
            let namespace = Candidate {
                name: name.to_owned(),
                uid: "marked".to_owned(),
                labels: marks.clone(),
                annotations: marks,
                created: Some(at(10)),
                ..Candidate::default()
            };

            let steps = decide(&Rules::default(), vec![namespace], &known, &former);
            let step = format!("{:?}", steps[0].0);
            assert!(step.contains(expected), "{name}: {step}");
        }
    }

    #[test]
    fn a_namespace_joins_only_a_working_site_of_its_own_tenant() {
        let rules = Rules { policy: names::DEFAULT_POLICY.to_owned(), ..Rules::default() };
        let member = [Candidate { name: "shop-jobs".to_owned(), ..Candidate::default() }];
        for (id, reason, expected) in [
            ("shop", "Progressing", r#"["shop", "shop-jobs"]"#),
            ("site-7", "Progressing", "another ID"),
            ("shop", "NamespaceLost", "takes no backups"),
        ] {
            let ready = json!({"type": "Ready", "status": "False", "reason": reason, "lastTransitionTime": at(0)});
            let site = json!({
                "metadata": {"name": "shop"}, "spec": {"id": id, "tenant": {"name": "x"}},
                "status": {"conditions": [ready]},
            });

            let result = joined(&rules, &serde_json::from_value(site).unwrap(), &member);
            assert!(format!("{result:?}").contains(expected), "{result:?}");
        }
    }
}
