//! Tests encrypted archives, including damaged ones and missing identities.

use std::sync::Arc;

use age::secrecy::ExposeSecret as _;
use age::x25519::Identity as Key;
use serde_json::json;

use super::encryption::Encryption;
use crate::kinds::Tenant;
use crate::store::error::Damage;
use crate::store::fixtures::*;
use crate::store::{CatalogueEntry, CataloguedTenant, Identity, Store};

/// Reopens the same backend with these recipients and identities.
fn opened(store: &Store, recipients: &[&Key], identities: &[&Key]) -> Store {
    let mut encryption = Encryption::default();
    for key in recipients {
        encryption.encrypt_to(&key.to_public().to_string()).unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    for key in identities {
        let file = directory.path().join("identity");
        let text = format!("# made for a test\n\n{}\n", key.to_string().expose_secret());
        std::fs::write(&file, text).unwrap();
        encryption.load_identities(&file).unwrap();
    }
    Store { encryption: Arc::new(encryption), ..store.clone() }
}

#[tokio::test]
async fn only_recipients_can_decrypt() {
    let (a, b, c) = (Key::generate(), Key::generate(), Key::generate());
    let keyless = memory();
    let ours = opened(&keyless, &[&a, &b], &[&a]);
    let manifest = written(&ours, 3000).await.manifest;
    for (identities, store) in [
        (1, opened(&keyless, &[], &[&a])),
        (1, opened(&keyless, &[], &[&b])),
        (2, opened(&keyless, &[], &[&c, &b])),
    ] {
        let archive = store.load(LOCATION, expected()).await.unwrap();
        assert_eq!(archive.manifest, manifest, "{identities}");
        assert_eq!(archive.entries, (0..3000).map(entry).collect::<Vec<_>>());
    }
    for store in [&keyless, &opened(&keyless, &[&c], &[&c])] {
        let error = store.verify(LOCATION, expected()).await.unwrap_err();
        let text = error.to_string();
        for key in [&a, &b] {
            assert!(text.contains(&key.to_public().to_string()), "{text}");
        }
        assert!(text.contains("--age-identity-file") && !text.contains('\n'), "{text}");
        assert!(!error.is_transient());
    }
    // Unencrypted archives stay readable when encryption is enabled.
    written(&keyless, 3).await;
    ours.verify(LOCATION, expected()).await.unwrap();
}

#[tokio::test]
async fn detects_damage_in_an_encrypted_archive() {
    let key = Key::generate();
    let store = opened(&memory(), &[&key], &[&key]);
    let manifest = written(&store, 20).await.manifest;
    let whole = raw(&store).await;
    for length in 0..whole.len() {
        put(&store, whole[..length].to_vec()).await;
        let found = damage(&store, expected()).await;
        // Truncation within a number or name in the age header looks like corruption.
        let detected = found == Damage::Truncated || matches!(found, Damage::Corrupt(_));
        assert!(detected, "{length}: {found}");
    }
    put(&store, whole[..whole.len() - 20].to_vec()).await;
    let cut = damage(&store, expected()).await;
    assert!(matches!(cut, Damage::Truncated | Damage::Corrupt(_)), "{cut}");
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x10;
        put(&store, bytes).await;
        match store.verify(LOCATION, expected()).await {
            // The flipped bit is in the informational cleartext line.
            Ok(found) => assert_eq!(found, manifest, "byte {at}"),
            Err(error) => assert!(!error.to_string().contains('\n'), "{at}: {error}"),
        }
    }
    let mut bytes = whole.clone();
    bytes.extend(&whole);
    put(&store, bytes).await;
    assert!(store.verify(LOCATION, expected()).await.is_err());
    for line in ["{}\n", "{\"encrypted\":{}}\n", "{\n", "{"] {
        put(&store, line.as_bytes().to_vec()).await;
        assert!(store.verify(LOCATION, expected()).await.is_err(), "{line}");
    }
    put(&store, vec![b'{'; 200_000]).await;
    assert!(damage(&store, expected()).await.to_string().contains("long"));
    let other =
        json!({"encrypted": {"format": "reprieve.dev/archive/v9", "with": "x", "recipients": []}});
    put(&store, format!("{other}\n").into_bytes()).await;
    assert!(matches!(damage(&store, expected()).await, Damage::Format(_)));
}

/// Returns all paths and bytes in a store, plus the decompressed content of every zstd frame.
fn all_stored_bytes(directory: &std::path::Path) -> Vec<u8> {
    let mut all = vec![];
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(all_stored_bytes(&path));
            continue;
        }
        let bytes = std::fs::read(&path).unwrap();
        all.extend(path.to_str().unwrap().as_bytes());
        let frames = bytes.windows(4).enumerate();
        for (at, _) in frames.filter(|(_, magic)| *magic == [0x28, 0xb5, 0x2f, 0xfd]) {
            let mut unpacked = vec![];
            if let Ok(mut decoder) = zstd::Decoder::new(&bytes[at..]) {
                let _ = std::io::Read::read_to_end(&mut decoder, &mut unpacked);
            }
            all.extend(unpacked);
        }
        all.extend(bytes);
    }
    all
}

#[tokio::test]
async fn encrypted_store_contains_no_cleartext_secret() {
    const CANARY: &str = "y5Hc0b3wq8Lr1dFz";
    let key = Key::generate();
    for encrypted in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("file://{}", directory.path().display());
        let mut store = Store::open(&url).await.unwrap();
        if encrypted {
            store = opened(&store, &[&key], &[&key]);
        }
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": CANARY, "namespace": "acme"}, "data": {"password": CANARY}});
        let mut writer = store.rewrite(LOCATION, &header()).unwrap();
        writer.add(&entry_of(&secret)).await.unwrap();
        for i in 0..5000 {
            writer.add(&entry(i)).await.unwrap();
        }
        let written = writer.finish().await.unwrap();
        store.add_to_catalogue(&listed(&written)).await.unwrap();
        assert_eq!(store.all_backups().await.unwrap().len(), 1);
        let all = all_stored_bytes(directory.path());
        let found = all.windows(CANARY.len()).any(|bytes| bytes == CANARY.as_bytes());
        // The unencrypted store shows that the search can find the secret.
        assert_eq!(found, !encrypted);
    }
}

#[test]
fn rejects_invalid_recipients_and_identities() {
    let key = Key::generate();
    let mut encryption = Encryption::default();
    assert!(encryption.can_read_back().is_ok());
    let error = encryption.encrypt_to("age1nonsense").unwrap_err().to_string();
    assert!(error.starts_with("--age-recipient age1nonsense"), "{error}");
    encryption.encrypt_to(&key.to_public().to_string()).unwrap();
    let error = encryption.can_read_back().unwrap_err().to_string();
    assert!(error.contains("--age-identity-file"), "{error}");

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("identity");
    let secret = key.to_string().expose_secret().to_owned();
    for text in ["", "# nothing\n", &format!("{secret}x\n")] {
        std::fs::write(&file, text).unwrap();
        let error = encryption.load_identities(&file).unwrap_err().to_string();
        assert!(error.contains("age-keygen") && !error.contains(&secret), "{error}");
    }
    assert!(encryption.load_identities(&directory.path().join("none")).is_err());
    std::fs::write(&file, format!("{}\n", Key::generate().to_string().expose_secret())).unwrap();
    encryption.load_identities(&file).unwrap();
    assert!(encryption.can_read_back().is_err());
    std::fs::write(&file, format!("{secret}\n")).unwrap();
    encryption.load_identities(&file).unwrap();
    assert!(encryption.can_read_back().is_ok());
    assert!(!format!("{encryption:?}").contains("SECRET"));
}

#[tokio::test]
async fn catalogue_contacts_are_encrypted_like_the_archive() {
    let (key, other) = (Key::generate(), Key::generate());
    let keyless = memory();
    let tenant = Tenant { name: "Acme".to_owned(), contacts: vec!["ops@acme.example".to_owned()] };
    let ours = opened(&keyless, &[&key], &[&key]);
    for (store, site_id, is_clear) in [(&keyless, "site-1", true), (&ours, "site-2", false)] {
        let identity = Identity { id: site_id.to_owned(), ..site() };
        let location = format!("sites/{site_id}/b.u.jsonl.zst");
        let entry = CatalogueEntry {
            tenant: Some(CataloguedTenant::Clear(tenant.clone())),
            ..catalogued(identity, "b", header().time, &location)
        };
        store.add_to_catalogue(&entry).await.unwrap();
        let read = keyless.entry_of(&location).await.unwrap().unwrap();
        assert_eq!(json!(read).to_string().contains("acme.example"), is_clear, "{read:?}");
        assert_eq!(ours.tenant_of(&read).await.unwrap(), Some(tenant.clone()));
        let wrong_key = opened(&keyless, &[&other], &[&other]).tenant_of(&read).await;
        assert_eq!(wrong_key.is_ok(), is_clear, "{wrong_key:?}");
    }
}
