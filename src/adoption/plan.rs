//! Decides which Sites to create from which namespaces. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::json;

pub use super::candidate::Candidate;
use crate::kinds::format::{counted, listed, quoted};
use crate::kinds::{AdoptionRule, Site, default_keep_seconds, names};

/// The maximum number of namespaces in a Site.
pub const MAX_NAMESPACES: usize = 16;
/// The maximum length of user text in a message.
const MAX_QUOTED_CHARS: usize = 64;

/// Naming rules and shared settings for the new Sites.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rules {
    pub rule: AdoptionRule,
    pub policy: String,
}

impl Rules {
    pub fn of(policy: &crate::kinds::DeletionPolicy) -> Vec<Self> {
        let name = policy.metadata.name.clone().unwrap_or_default();
        policy
            .spec
            .adoption
            .iter()
            .map(|it| Self { rule: it.clone(), policy: name.clone() })
            .collect()
    }
}

/// Existing cluster state that can conflict with a new Site.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// The existing Sites and their namespaces.
    pub sites: BTreeMap<String, Vec<String>>,
    /// The UID of each namespace that a Site has recorded. Only adoption rules need it.
    pub owned: HashMap<String, String>,
    /// The Site or App that has each ID.
    pub ids: HashMap<String, String>,
    /// For each namespace, the values of the site label on its objects that name another Site.
    pub others: HashMap<String, BTreeSet<String>>,
}

#[derive(Debug, Default)]
pub struct Plan {
    /// The Sites to create, each with the namespaces that must opt in.
    pub create: Vec<(Site, Vec<Candidate>)>,
    /// The Sites that already exist and contain all their selected namespaces.
    pub existing: Vec<String>,
    /// The namespaces and Sites that cannot be adopted, each with the reason.
    pub refused: Vec<(String, String)>,
}

/// Whether a namespace has the usual name of a cluster add-on. The names that the schema reserves are
/// refused instead.
pub fn is_add_on(namespace: &str) -> bool {
    const NAMES: &str = "argo-rollouts argocd calico-apiserver calico-system cert-manager cilium cnpg-system \
        crossplane-system external-dns external-secrets falco flux-system gatekeeper-system gmp-public gmp-system \
        ingress-nginx istio-ingress istio-system karpenter keda kubernetes-dashboard kyverno linkerd \
        local-path-storage logging longhorn-system metallb-system monitoring observability olm openshift \
        rook-ceph tigera-operator traefik velero";
    const PREFIXES: [&str; 5] = ["cattle-", "gke-", "knative-", "linkerd-", "openshift-"];
    NAMES.split(' ').any(|name| name == namespace)
        || PREFIXES.iter().any(|prefix| namespace.starts_with(prefix))
}

pub fn plan(rules: &Rules, candidates: Vec<Candidate>, known: &Known) -> Plan {
    let mut plan = Plan::default();
    let mut groups: BTreeMap<String, Vec<Candidate>> = BTreeMap::new();
    for candidate in candidates {
        match site_name(&rules.rule, &candidate, known) {
            Ok(name) => groups.entry(name).or_default().push(candidate),
            Err(reason) => plan.refused.push((format!("namespace {}", candidate.name), reason)),
        }
    }
    let mut ids = known.ids.clone();
    for (name, mut namespaces) in groups {
        namespaces.sort_by(|a, b| a.name.cmp(&b.name));
        let names_in_group: Vec<String> = namespaces.iter().map(|n| n.name.clone()).collect();
        if known
            .sites
            .get(&name)
            .is_some_and(|included| names_in_group.iter().all(|one| included.contains(one)))
        {
            plan.existing.push(name);
            continue;
        }
        match site(rules, &name, &namespaces, known, &ids) {
            Ok(site) => {
                ids.insert(site.spec.id.clone(), format!("Site {name}"));
                plan.create.push((site, namespaces));
            }
            Err(reason) => plan.refused.push((name, reason)),
        }
    }
    plan
}

/// Returns the Site in the label of a namespace if that Site is missing, as after a reinstallation.
pub fn missing_owner<'a>(namespace: &'a Candidate, known: &Known) -> Option<&'a String> {
    namespace.labels.get(names::LABEL_SITE).filter(|owner| !known.sites.contains_key(*owner))
}

pub fn site_name(
    rule: &AdoptionRule,
    namespace: &Candidate,
    known: &Known,
) -> Result<String, String> {
    // Only the operator can change that label, so the Site needs its former name.
    if let Some(owner) = missing_owner(namespace, known) {
        return Ok(owner.clone());
    }
    let Some(label) = &rule.site_label else { return Ok(namespace.name.clone()) };
    let value = namespace.labels.get(label).filter(|value| !value.is_empty());
    value.cloned().ok_or_else(|| format!("the label {label} from --site-label is missing or empty"))
}

pub fn site(
    rules: &Rules,
    name: &str,
    namespaces: &[Candidate],
    known: &Known,
    ids: &HashMap<String, String>,
) -> Result<Site, String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if !name.chars().all(is_allowed) || name.starts_with('-') || name.ends_with('-') {
        return Err("a Site name may contain only lowercase letters, digits and dashes".to_owned());
    }
    let namespace_names: Vec<String> = namespaces.iter().map(|n| n.name.clone()).collect();
    if let Some(included) = known.sites.get(name) {
        let missing: Vec<String> =
            namespace_names.into_iter().filter(|one| !included.contains(one)).collect();
        return Err(format!(
            "a Site with this name exists but does not include {}; add the missing namespaces to \
             its spec.namespaces",
            listed(&missing, 3)
        ));
    }
    if namespace_names.len() > MAX_NAMESPACES {
        let have = counted(namespace_names.len(), "namespace");
        return Err(format!("the Site would have {have}, but the limit is {MAX_NAMESPACES}"));
    }
    for namespace in namespaces {
        check_namespace(name, namespace, known)?;
    }
    let id = common_value(rules.rule.id_from.as_deref(), namespaces, "id")?
        .unwrap_or_else(|| name.to_owned());
    if id.is_empty() || id.len() > 253 || !id.chars().all(|c| c.is_ascii_graphic()) {
        let id = quoted(&id, MAX_QUOTED_CHARS);
        return Err(format!(
            "invalid ID {id}: use 1 to 253 printable ASCII characters without spaces"
        ));
    }
    if let Some(holder) = ids.get(&id) {
        return Err(format!("ID {id} is already used by {holder}"));
    }
    let tenant = common_value(rules.rule.tenant_from.as_deref(), namespaces, "tenant")?;
    let tenant = tenant.unwrap_or_else(|| name.to_owned());
    if tenant.is_empty() || tenant.chars().count() > 253 {
        return Err("the tenant name must have 1 to 253 characters".to_owned());
    }
    let mut spec = json!({
        "id": id, "tenant": { "name": tenant }, "policyRef": { "name": rules.policy },
    });
    let keep = rules.rule.keep_seconds.unwrap_or_else(default_keep_seconds);
    spec["backup"] = json!({ "schedule": rules.rule.backup_schedule(), "keepSeconds": keep });
    if namespace_names != [name] {
        spec["namespaces"] = json!(namespace_names);
    }
    let spec = serde_json::from_value(spec).map_err(|error| error.to_string())?;
    let mut site = Site::new(name, spec);
    if let Some(first) = namespaces.first().filter(|_| site.spec.schedule().is_some()) {
        site.metadata.annotations =
            Some([(names::ANNOTATION_FIRST_BACKUP.to_owned(), first.uid.clone())].into());
    }
    if let Some(key) = &rules.rule.contacts_from {
        // An unusable annotation must not leave a tenant unprotected. The command and the operator report it.
        let _ = super::contacts::take_over(&mut site, key, namespaces);
    }
    Ok(site)
}

/// Fails if the namespace cannot belong to this Site.
pub fn check_namespace(site: &str, namespace: &Candidate, known: &Known) -> Result<(), String> {
    let name = &namespace.name;
    if names::is_system_namespace(name) {
        return Err(format!("namespace {name} is a system namespace"));
    }
    if namespace.terminating {
        return Err(format!("namespace {name} is being deleted"));
    }
    let listed_by =
        known.sites.iter().find(|(_, included)| included.contains(name)).map(|(of, _)| of);
    // These annotations show that the operator is still recreating or purging a missing Site.
    let is_in_progress = [names::ANNOTATION_RECORD, names::ANNOTATION_PURGE]
        .iter()
        .any(|key| namespace.annotations.contains_key(*key));
    let is_left_over = missing_owner(namespace, known).is_some() && !is_in_progress;
    let labelled = namespace.labels.get(names::LABEL_SITE).filter(|_| !is_left_over);
    if let Some(owner) = labelled.or(listed_by) {
        return Err(format!("namespace {name} belongs to Site {owner}"));
    }
    if let Some(other) = namespace.annotations.get(names::ANNOTATION_ADOPT).filter(|of| *of != site)
    {
        let other = quoted(other, MAX_QUOTED_CHARS);
        return Err(format!("namespace {name} has opted in to adoption by Site {other}"));
    }
    if let Some(others) = known.others.get(name) {
        let others: Vec<String> = others.iter().cloned().collect();
        return Err(format!(
            "namespace {name} also contains objects of {}, which would be deleted with this Site; \
             move them or correct their label",
            listed(&others, 3)
        ));
    }
    Ok(())
}

/// Reads a label or annotation that must have the same value on all namespaces of a Site.
pub fn common_value(
    key: Option<&str>,
    namespaces: &[Candidate],
    noun: &str,
) -> Result<Option<String>, String> {
    let Some(key) = key else { return Ok(None) };
    let of = |n: &Candidate| n.annotations.get(key).or_else(|| n.labels.get(key)).cloned();
    let all: BTreeSet<String> = namespaces.iter().filter_map(of).collect();
    let shown: Vec<String> = all.iter().map(|value| quoted(value, MAX_QUOTED_CHARS)).collect();
    match all.len() {
        0 => Err(format!(
            "none of its namespaces has the label or annotation {key}, which must contain the \
             {noun}"
        )),
        1 => Ok(all.into_iter().next()),
        _ => Err(format!("its namespaces have different values for {key}: {}", listed(&shown, 3))),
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
        Rules { policy: "default".to_owned(), ..Rules::default() }
    }

    fn by_tenant() -> Rules {
        let mut rules = rules();
        rules.rule.site_label = Some("tenant".into());
        rules.rule.id_from = Some("id".into());
        rules
    }

    #[test]
    fn a_label_without_its_site_is_adoptable_unless_the_operator_is_recreating_it() {
        let mut left = candidate("web", &[(names::LABEL_SITE, "acme")]);
        let adopted = plan(&rules(), vec![left.clone()], &Known::default());
        assert_eq!(adopted.create[0].0.metadata.name.as_deref(), Some("acme"));

        left.annotations.insert(names::ANNOTATION_RECORD.to_owned(), String::new());
        assert!(plan(&rules(), vec![left], &Known::default()).create.is_empty());
    }

    #[test]
    fn each_namespace_becomes_a_site_by_default() {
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
    fn groups_namespaces_by_label() {
        let of = |name: &str| candidate(name, &[("tenant", "acme"), ("id", "4711")]);
        let stray = candidate("stray", &[]);
        let plan = plan(&by_tenant(), vec![of("web"), stray, of("jobs")], &Known::default());
        let [(site, _)] = &plan.create[..] else { panic!("{plan:?}") };
        assert_eq!(site.spec.id, "4711");
        assert_eq!(site.spec.namespaces, Some(vec!["jobs".to_owned(), "web".to_owned()]));
        assert_eq!(plan.refused[0].0, "namespace stray");
    }

    #[test]
    fn reports_why_a_site_cannot_be_created() {
        let acme = [("tenant", "acme"), ("id", "1")];
        let one = |name: &str| vec![candidate(name, &acme)];
        let known = Known {
            sites: [("old".to_owned(), vec!["shared".to_owned()])].into(),
            ids: [("9".to_owned(), "App shop of site old".to_owned())].into(),
            others: [("mixed".to_owned(), ["globex".to_owned()].into())].into(),
            ..Known::default()
        };
        let ended = Candidate { terminating: true, ..candidate("a", &acme) };
        let promised = [(names::ANNOTATION_ADOPT.to_owned(), "x".to_owned())].into();
        let promised = Candidate { annotations: promised, ..candidate("a", &acme) };
        let many = (0..17).map(|n| candidate(&format!("n{n}"), &acme)).collect();
        let rows = [
            (one("kube-system"), "system namespace"),
            (one("shared"), "Site old"),
            (one("mixed"), "of globex"),
            (vec![ended], "being deleted"),
            (vec![promised], "Site x"),
            (many, "17 namespaces"),
            (vec![candidate("a", &[("tenant", "old"), ("id", "1")])], "spec.namespaces"),
            (vec![candidate("a", &[("tenant", "A.b"), ("id", "1")])], "lowercase"),
            (vec![candidate("a", &[("tenant", "t")])], "annotation id"),
            (vec![candidate("a", &[("tenant", "t"), ("id", "9")])], "App shop"),
            (vec![candidate("a", &[("tenant", "t"), ("id", "ü")])], "invalid ID"),
            (
                vec![candidate("a", &acme), candidate("b", &[("tenant", "acme"), ("id", "2")])],
                "id: 1, 2",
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
        let mut rules = rules();
        rules.rule.schedule = Some("None".into());
        let plan = plan(&rules, vec![candidate("a", &[])], &Known::default());
        assert!(plan.create[0].0.spec.schedule().is_none(), "{plan:?}");
    }

    #[test]
    fn a_second_run_does_nothing() {
        let sites = [("a".to_owned(), vec!["a".to_owned()])].into();
        let known = Known { sites, ..Known::default() };
        let plan = plan(&rules(), vec![candidate("a", &[(names::LABEL_SITE, "a")])], &known);
        assert_eq!((plan.existing.as_slice(), plan.create.len()), (&["a".to_owned()][..], 0));
    }

    #[test]
    fn rejects_a_duplicate_id() {
        let of = |name: &str, tenant: &str| candidate(name, &[("tenant", tenant), ("id", "7")]);
        let plan = plan(&by_tenant(), vec![of("a", "a"), of("b", "b")], &Known::default());
        assert_eq!(plan.create.len(), 1);
        assert!(plan.refused[0].1.ends_with("Site a"), "{:?}", plan.refused);
    }
}
