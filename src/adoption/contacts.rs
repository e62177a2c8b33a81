//! Decides which contacts a Site gets from an annotation of its namespaces. Pure.

use kube::ResourceExt as _;
use serde_json::json;

use super::candidate::Candidate;
use crate::cluster::objects::digest::digest_of;
use crate::kinds::{Contact, Site, Tenant, names};

/// The limit of `spec.tenant.contacts`.
const MAX_CONTACTS: usize = 16;
const MAX_ANNOTATION_BYTES: usize = 8192;

/// Gives a Site the contacts of all its namespaces, and returns whether it has changed. Contacts that a person has
/// written stay. So do the last ones if no namespace has the annotation, because an accident may have removed it.
pub fn take_over(site: &mut Site, key: &str, namespaces: &[Candidate]) -> Result<bool, String> {
    let digest = |contacts: &[String]| digest_of(json!(contacts).to_string().as_bytes());
    let current = &site.spec.tenant.contacts;
    let adopted = site.annotations().get(names::ANNOTATION_ADOPTED_CONTACTS);
    if adopted.map_or(!current.is_empty(), |it| *it != digest(current)) {
        return Ok(false);
    }
    let Some(contacts) = annotated(key, namespaces)?.filter(|it| it != current) else {
        return Ok(false);
    };

    site.annotations_mut().insert(names::ANNOTATION_ADOPTED_CONTACTS.to_owned(), digest(&contacts));
    site.spec.tenant.contacts = contacts;
    Ok(true)
}

/// Returns `None` if no namespace has the annotation. The condition `ContactsValid` reports invalid entries later.
pub fn annotated(key: &str, namespaces: &[Candidate]) -> Result<Option<Vec<String>>, String> {
    let mut found: Option<Vec<String>> = None;
    for namespace in namespaces {
        let Some(text) = namespace.annotations.get(key).filter(|it| !it.trim().is_empty()) else {
            continue;
        };
        let invalid =
            |why: String| format!("the annotation {key} of namespace {} {why}", namespace.name);

        let all = found.get_or_insert_default();
        all.extend(entries(text).map_err(invalid)?);
        all.sort();
        all.dedup();
        if all.len() > MAX_CONTACTS {
            return Err(invalid(format!(
                "gives the Site more than {MAX_CONTACTS} contacts; use a mailing list"
            )));
        }
    }
    Ok(found)
}

/// Reads JSON, or entries with commas, semicolons or line breaks between them.
fn entries(text: &str) -> Result<Vec<String>, String> {
    if text.len() > MAX_ANNOTATION_BYTES {
        return Err(format!("has more than {MAX_ANNOTATION_BYTES} bytes; shorten it"));
    }
    let text = text.trim_start_matches('\u{feff}').trim();
    let list = match text.chars().next() {
        Some('[') => serde_json::from_str(text),
        Some('{') => serde_json::from_str(&format!("[{text}]")),
        _ => Ok(json!(split(text))),
    };

    // The entries must have the spelling that a stored Site has, or their digest would differ.
    let tenant = list
        .and_then(|list| serde_json::from_value::<Tenant>(json!({ "name": "", "contacts": list })));
    let stored = tenant.and_then(|it| serde_json::from_value::<Tenant>(json!(it)));
    let contacts = stored.map_err(|error| format!("is not valid JSON: {error}"))?.contacts;
    match contacts.is_empty() || contacts.iter().any(|it| Contact::usable(it).is_some()) {
        true => Ok(contacts),
        false => Err("has no valid e-mail address or URL; separate several with commas".to_owned()),
    }
}

fn split(text: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let is_separator = |it: char| {
        is_quoted ^= it == '"';
        !is_quoted && [',', ';', '\n'].contains(&it)
    };
    // A list in YAML has a dash before each entry.
    let entries = text.split(is_separator).map(|it| it.trim().trim_start_matches("- "));
    entries.filter(|it| !it.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(text: &str) -> Candidate {
        Candidate {
            annotations: [("key".to_owned(), text.to_owned())].into(),
            ..Candidate::default()
        }
    }

    #[test]
    fn reads_lists_as_people_write_them() {
        for text in [
            "a@x.example,b@x.example",
            "\u{feff}b@x.example; a@x.example;\r\n",
            "- a@x.example\r\n- b@x.example",
            r#"["a@x.example", "b@x.example"]"#,
        ] {
            let found = annotated("key", &[with(text), with("a@x.example")]);
            assert_eq!(found.unwrap().unwrap(), ["a@x.example", "b@x.example"], "{text}");
        }
        assert_eq!(split(r#""Doe, Ann" <a@x.example>, b"#), [r#""Doe, Ann" <a@x.example>"#, "b"]);

        let many: String = (0..17).map(|it| format!("{it}@x.example,")).collect();
        for (text, cause) in [
            (&*many, "more than 16"),
            ("[a", "JSON"),
            ("TBD", "no valid"),
            (&"a".repeat(9000), "bytes"),
        ] {
            assert!(annotated("key", &[with(text)]).unwrap_err().contains(cause));
        }
    }

    #[test]
    fn follows_the_annotation_until_a_person_edits_the_contacts() {
        let spec = serde_json::from_value(json!({"id": "a", "tenant": {"name": "A"}})).unwrap();
        let mut site = Site::new("a", spec);
        for (namespace, expected) in [
            (
                with(r#"{"name": "Ann", "email": "a@x.example"}"#),
                json!([{"email": "a@x.example", "name": "Ann"}]),
            ),
            (with("b@x.example"), json!(["b@x.example"])),
            (Candidate::default(), json!(["b@x.example"])),
            (with(""), json!(["b@x.example"])),
            (with("[]"), json!(null)),
        ] {
            let namespaces = [namespace];
            take_over(&mut site, "key", &namespaces).unwrap();
            site = serde_json::from_value(json!(site)).unwrap();
            assert_eq!(json!(site.spec.tenant)["contacts"], expected);
            assert_eq!(take_over(&mut site, "key", &namespaces), Ok(false));
        }

        site.spec.tenant.contacts.push("own@x.example".to_owned());
        assert_eq!(take_over(&mut site, "key", &[with("b@x.example")]), Ok(false));
    }
}
