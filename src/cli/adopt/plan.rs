//! Which Sites are made of which namespaces. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::json;

use crate::api::words::{counted, listed, quoted};
use crate::api::{Site, names};

/// As many namespaces as a Site can have.
const NAMESPACES_MOST: usize = 16;
/// How much of a text from elsewhere a message shows.
const SHOWN: usize = 64;

/// How the Sites are named, and what they have in common.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// The label whose value names the Site. None: each namespace is one of its own.
    pub site_label: Option<String>,
    /// The label or annotation with the platform's id. None: the Site's name.
    pub id_from: Option<String>,
    /// The label or annotation with the tenant's name. None: the Site's name.
    pub tenant_from: Option<String>,
    /// The backup schedule. None: no scheduled backups.
    pub schedule: Option<String>,
    pub policy: String,
}

#[derive(Clone, Debug, Default)]
pub struct Candidate {
    pub name: String,
    pub uid: String,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub terminating: bool,
}

/// What the cluster has besides the namespaces.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// The Sites that there are, and their namespaces.
    pub sites: BTreeMap<String, Vec<String>>,
    /// Who has which id.
    pub ids: HashMap<String, String>,
    /// By namespace: other values that the label of the sites has on objects in it.
    pub others: HashMap<String, BTreeSet<String>>,
}

#[derive(Debug, Default)]
pub struct Plan {
    /// To be created, with the namespaces that are to consent.
    pub create: Vec<(Site, Vec<Candidate>)>,
    /// Sites that there are, with all of these namespaces.
    pub there: Vec<String>,
    /// What cannot be one, and why.
    pub refused: Vec<(String, String)>,
}

pub fn plan(rules: &Rules, candidates: Vec<Candidate>, known: &Known) -> Plan {
    let mut plan = Plan::default();
    let mut groups: BTreeMap<String, Vec<Candidate>> = BTreeMap::new();
    for candidate in candidates {
        let name = match &rules.site_label {
            None => candidate.name.clone(),
            Some(label) => match candidate.labels.get(label) {
                Some(value) if !value.is_empty() => value.clone(),
                _ => {
                    let why = format!("it has no label {label}, which names the Site");
                    plan.refused.push((format!("namespace {}", candidate.name), why));
                    continue;
                }
            },
        };
        groups.entry(name).or_default().push(candidate);
    }
    let mut ids = known.ids.clone();
    for (name, mut namespaces) in groups {
        namespaces.sort_by(|a, b| a.name.cmp(&b.name));
        let of: Vec<String> = namespaces.iter().map(|n| n.name.clone()).collect();
        if known.sites.get(&name).is_some_and(|has| of.iter().all(|one| has.contains(one))) {
            plan.there.push(name);
            continue;
        }
        match site(rules, &name, &namespaces, known, &ids) {
            Ok(site) => {
                ids.insert(site.spec.id.clone(), format!("Site {name}"));
                plan.create.push((site, namespaces));
            }
            Err(why) => plan.refused.push((name, why)),
        }
    }
    plan
}

fn site(
    rules: &Rules,
    name: &str,
    namespaces: &[Candidate],
    known: &Known,
    ids: &HashMap<String, String>,
) -> Result<Site, String> {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if !name.chars().all(plain) || name.starts_with('-') || name.ends_with('-') {
        return Err("a Site's name has lower-case letters, digits and dashes alone".to_owned());
    }
    let of: Vec<String> = namespaces.iter().map(|n| n.name.clone()).collect();
    if let Some(has) = known.sites.get(name) {
        let missing: Vec<String> = of.into_iter().filter(|one| !has.contains(one)).collect();
        return Err(format!(
            "there is a Site of that name, without {}: add it to its spec.namespaces",
            listed(&missing, 3)
        ));
    }
    if of.len() > NAMESPACES_MOST {
        let have = counted(of.len(), "namespace");
        return Err(format!("it would have {have}, and a Site has at most {NAMESPACES_MOST}"));
    }
    for namespace in namespaces {
        refuse(name, namespace, known)?;
    }
    let id = said(rules.id_from.as_deref(), namespaces, "id")?.unwrap_or_else(|| name.to_owned());
    if id.is_empty() || id.len() > 253 || !id.chars().all(|c| c.is_ascii_graphic()) {
        let id = quoted(&id, SHOWN);
        return Err(format!("{id} is no id: 1 to 253 printable ASCII characters without spaces"));
    }
    if let Some(holder) = ids.get(&id) {
        return Err(format!("its id {id} is the id of {holder}"));
    }
    let tenant = said(rules.tenant_from.as_deref(), namespaces, "tenant")?;
    let tenant = tenant.unwrap_or_else(|| name.to_owned());
    if tenant.is_empty() || tenant.chars().count() > 253 {
        return Err("a tenant's name has 1 to 253 characters".to_owned());
    }
    let mut spec = json!({
        "id": id, "tenant": { "name": tenant }, "policyRef": { "name": rules.policy },
    });
    if let Some(schedule) = &rules.schedule {
        spec["backup"] = json!({ "schedule": schedule });
    }
    if of != [name] {
        spec["namespaces"] = json!(of);
    }
    let spec = serde_json::from_value(spec).map_err(|error| error.to_string())?;
    Ok(Site::new(name, spec))
}

/// Why a namespace cannot be this Site's.
fn refuse(site: &str, namespace: &Candidate, known: &Known) -> Result<(), String> {
    let name = &namespace.name;
    if names::is_system_namespace(name) {
        return Err(format!("namespace {name} belongs to the system"));
    }
    if namespace.terminating {
        return Err(format!("namespace {name} is being deleted"));
    }
    let listed_by = known.sites.iter().find(|(_, has)| has.contains(name)).map(|(of, _)| of);
    if let Some(owner) = namespace.labels.get(names::LABEL_SITE).or(listed_by) {
        return Err(format!("namespace {name} belongs to Site {owner}"));
    }
    if let Some(other) = namespace.annotations.get(names::ANNOTATION_ADOPT).filter(|of| *of != site)
    {
        let other = quoted(other, SHOWN);
        return Err(format!("namespace {name} has consented to be taken in by Site {other}"));
    }
    if let Some(others) = known.others.get(name) {
        let others: Vec<String> = others.iter().cloned().collect();
        return Err(format!(
            "namespace {name} has objects of {} as well, which would be deleted with this Site: move them, or correct their label",
            listed(&others, 3)
        ));
    }
    Ok(())
}

/// What the namespaces of a Site say by this label or annotation: all the same.
fn said(key: Option<&str>, namespaces: &[Candidate], noun: &str) -> Result<Option<String>, String> {
    let Some(key) = key else { return Ok(None) };
    let of = |n: &Candidate| n.annotations.get(key).or_else(|| n.labels.get(key)).cloned();
    let all: BTreeSet<String> = namespaces.iter().filter_map(of).collect();
    let shown: Vec<String> = all.iter().map(|value| quoted(value, SHOWN)).collect();
    match all.len() {
        0 => Err(format!("no namespace of it has a label or an annotation {key} with its {noun}")),
        1 => Ok(all.into_iter().next()),
        _ => Err(format!("its namespaces name several by {key}: {}", listed(&shown, 3))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(name: &str, labels: &[(&str, &str)]) -> Candidate {
        let labels = labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        Candidate { name: name.to_owned(), labels, ..Candidate::default() }
    }

    fn rules() -> Rules {
        let (schedule, policy) = (Some("@daily".to_owned()), "default".to_owned());
        Rules { schedule, policy, ..Rules::default() }
    }

    fn by_tenant() -> Rules {
        Rules { site_label: Some("tenant".into()), id_from: Some("id".into()), ..rules() }
    }

    #[test]
    fn each_namespace_is_a_site_of_its_own() {
        let plan =
            plan(&rules(), vec![candidate("b", &[]), candidate("a", &[])], &Known::default());
        let names: Vec<_> =
            plan.create.iter().map(|(site, _)| site.metadata.name.clone()).collect();
        assert_eq!(names, [Some("a".to_owned()), Some("b".to_owned())]);
        let spec = &plan.create[0].0.spec;
        assert_eq!(
            (spec.id.as_str(), spec.tenant.name.as_str(), &spec.namespaces),
            ("a", "a", &None)
        );
        assert_eq!(spec.backup.as_ref().unwrap().schedule, "@daily");
    }

    #[test]
    fn namespaces_of_one_label_are_one_site() {
        let of = |name: &str| candidate(name, &[("tenant", "acme"), ("id", "4711")]);
        let stray = candidate("stray", &[]);
        let plan = plan(&by_tenant(), vec![of("web"), stray, of("jobs")], &Known::default());
        let [(site, _)] = &plan.create[..] else { panic!("{plan:?}") };
        assert_eq!(site.spec.id, "4711");
        assert_eq!(site.spec.namespaces, Some(vec!["jobs".to_owned(), "web".to_owned()]));
        assert_eq!(plan.refused[0].0, "namespace stray");
    }

    #[test]
    fn what_cannot_be_a_site_says_why() {
        let acme = [("tenant", "acme"), ("id", "1")];
        let one = |name: &str| vec![candidate(name, &acme)];
        let known = Known {
            sites: [("old".to_owned(), vec!["shared".to_owned()])].into(),
            ids: [("9".to_owned(), "App shop of site old".to_owned())].into(),
            others: [("mixed".to_owned(), ["globex".to_owned()].into())].into(),
        };
        let ended = Candidate { terminating: true, ..candidate("a", &acme) };
        let promised = [(names::ANNOTATION_ADOPT.to_owned(), "x".to_owned())].into();
        let promised = Candidate { annotations: promised, ..candidate("a", &acme) };
        let many = (0..17).map(|n| candidate(&format!("n{n}"), &acme)).collect();
        let rows = [
            (one("kube-system"), "belongs to the system"),
            (one("shared"), "belongs to Site old"),
            (one("mixed"), "has objects of globex as well"),
            (vec![ended], "is being deleted"),
            (vec![promised], "has consented to be taken in by Site x"),
            (many, "17 namespaces, and a Site has at most 16"),
            (vec![candidate("a", &[("tenant", "old"), ("id", "1")])], "without a: add it"),
            (vec![candidate("a", &[("tenant", "A.b"), ("id", "1")])], "lower-case letters"),
            (vec![candidate("a", &[("tenant", "t")])], "no namespace of it has a label"),
            (vec![candidate("a", &[("tenant", "t"), ("id", "9")])], "the id of App shop"),
            (vec![candidate("a", &[("tenant", "t"), ("id", "ü")])], "is no id"),
            (
                vec![candidate("a", &acme), candidate("b", &[("tenant", "acme"), ("id", "2")])],
                "name several by id: 1, 2",
            ),
        ];
        for (candidates, expected) in rows {
            let plan = plan(&by_tenant(), candidates, &known);
            assert!(plan.create.is_empty(), "{expected}: {plan:?}");
            assert!(plan.refused[0].1.contains(expected), "{expected}: {:?}", plan.refused);
        }
    }

    #[test]
    fn the_schedule_can_be_omitted() {
        let rules = Rules { schedule: None, ..rules() };
        let plan = plan(&rules, vec![candidate("a", &[])], &Known::default());
        assert!(plan.create[0].0.spec.backup.is_none(), "{plan:?}");
    }

    #[test]
    fn a_second_run_does_nothing() {
        let sites = [("a".to_owned(), vec!["a".to_owned()])].into();
        let known = Known { sites, ..Known::default() };
        let plan = plan(&rules(), vec![candidate("a", &[(names::LABEL_SITE, "a")])], &known);
        assert_eq!((plan.there.as_slice(), plan.create.len()), (&["a".to_owned()][..], 0));
    }

    #[test]
    fn two_sites_do_not_get_one_id() {
        let of = |name: &str, tenant: &str| candidate(name, &[("tenant", tenant), ("id", "7")]);
        let plan = plan(&by_tenant(), vec![of("a", "a"), of("b", "b")], &Known::default());
        assert_eq!(plan.create.len(), 1);
        assert!(plan.refused[0].1.ends_with("its id 7 is the id of Site a"), "{:?}", plan.refused);
    }
}
