//! Sends requests to the gateway, and judges by the files in its store.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tower::ServiceExt;

use super::*;
use crate::data::report::hex;
use crate::data::ticket::KEY_BYTES;

const KEY: [u8; KEY_BYTES] = [7; KEY_BYTES];

struct Fixture {
    objects: Arc<InMemory>,
    router: Router,
    key: tempfile::NamedTempFile,
}

fn id(content: &str) -> String {
    hex(digest::digest(&digest::SHA256, content.as_bytes()).as_ref())
}

fn ticket(site: &str, access: Access, seconds: i64) -> String {
    let expiry = chrono::Utc::now().timestamp() + seconds;
    TicketKey::new(&KEY).unwrap().issue(&Repository::new(site, "g"), access, expiry)
}

impl Fixture {
    fn new(read_only: bool) -> Self {
        let (objects, key) = (Arc::new(InMemory::new()), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&key, KEY).unwrap();
        let files = RepositoryFiles::over(objects.clone());
        Self { objects, router: router(files, None, key.path().to_owned(), read_only), key }
    }

    async fn send(&self, line: &str, ticket: &str, body: &str) -> (u16, String) {
        let mut words = line.split(' ');
        let mut request = http::Request::builder()
            .method(words.next().unwrap())
            .uri(words.next().unwrap())
            .header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(format!("u:{ticket}"))));
        let headers: Vec<_> = words.filter_map(|header| header.split_once(':')).collect();
        if headers.is_empty() {
            request = request.header(CONTENT_LENGTH, body.len());
        }
        let request =
            headers.into_iter().fold(request, |all, (name, value)| all.header(name, value));
        let request = request.body(Body::from(body.to_owned())).unwrap();
        let (head, body) = self.router.clone().oneshot(request).await.unwrap().into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        (head.status.as_u16(), String::from_utf8_lossy(&body).into_owned())
    }

    async fn files(&self) -> Vec<(String, String)> {
        let mut all = vec![];
        for file in self.objects.list(None).try_collect::<Vec<_>>().await.unwrap() {
            let bytes = self.objects.get(&file.location).await.unwrap().bytes().await.unwrap();
            all.push((file.location.to_string(), String::from_utf8_lossy(&bytes).into_owned()));
        }
        all
    }
}

#[tokio::test]
async fn a_file_is_added_listed_and_read() {
    let (gateway, ticket, pack) =
        (Fixture::new(false), ticket("a", Access::Append, 60), id("pack"));
    let send = async |line: String, body| gateway.send(&line, &ticket, body).await;
    assert_eq!(send("GET /a/g/data/".into(), "").await, (200, "[]".into()));
    for _ in 0..2 {
        assert_eq!(send(format!("POST /a/g/data/{pack}"), "pack").await.0, 200);
    }
    assert_eq!(send(format!("POST /a/g/locks/{pack}"), "pack").await.0, 200);
    let stored = (format!("data/a/g/data/{}/{pack}", &pack[..2]), "pack".to_owned());
    assert_eq!(gateway.files().await, [stored]);
    assert_eq!(
        send("GET /a/g/data/".into(), "").await.1,
        format!(r#"[{{"name":"{pack}","size":4}}]"#)
    );
    for (range, expected) in [("0-", (200, "pack")), ("1-2", (206, "ac")), ("2-", (206, "ck"))] {
        let (status, body) = send(format!("GET /a/g/data/{pack} range:bytes={range}"), "").await;
        assert_eq!((status, &*body), expected);
    }
    assert_eq!(send(format!("GET /a/g/data/{pack} range:bytes=9-12"), "").await.0, 416);
    assert_eq!(send(format!("GET /a/g/index/{pack}"), "").await.0, 404);
}

/// After a 200, restic would take the outage for a damaged repository.
#[tokio::test]
async fn a_list_that_the_store_fails_is_an_outage() {
    let (directory, mut gateway) = (tempfile::tempdir().unwrap(), Fixture::new(false));
    let index = directory.path().join("data/a/g/index");
    std::fs::create_dir_all(&index).unwrap();
    std::os::unix::fs::symlink(&index, index.join("loop")).unwrap();
    let store = object_store::local::LocalFileSystem::new_with_prefix(&directory).unwrap();
    gateway.router =
        router(RepositoryFiles::over(Arc::new(store)), None, gateway.key.path().to_owned(), false);
    assert_eq!(gateway.send("GET /a/g/index/", &ticket("a", Access::Read, 60), "").await.0, 502);
}

#[tokio::test]
async fn an_upload_that_lands_below_the_mount_point_is_an_outage() {
    let (directory, mut gateway) = (tempfile::tempdir().unwrap(), Fixture::new(false));
    let [mount, volume, hidden] = ["mount", "volume", "hidden"].map(|it| directory.path().join(it));
    std::fs::create_dir_all(mount.join("data/a/g")).unwrap();
    std::fs::write(mount.join("data/a/g/config"), "config").unwrap();
    let url = format!("file://{}", mount.display());
    let files = RepositoryFiles::open(&crate::store::Options::new(&url)).unwrap();
    gateway.router = router(files, None, gateway.key.path().to_owned(), false);
    let (file, ticket) = (format!("a/g/index/{}", id("new")), ticket("a", Access::Append, 60));
    let upload = async || gateway.send(&format!("POST /{file}"), &ticket, "new").await.0;

    std::fs::rename(&mount, &volume).unwrap();
    assert_eq!([upload().await, upload().await], [502, 502]);

    std::fs::rename(&mount, &hidden).unwrap();
    std::fs::rename(&volume, &mount).unwrap();
    assert_eq!(upload().await, 200);
    assert_eq!(std::fs::read_to_string(mount.join("data").join(&file)).unwrap(), "new");
}

#[tokio::test]
async fn no_ticket_can_delete_overwrite_or_reach_another_site() {
    let (gateway, own) = (Fixture::new(false), ticket("a", Access::Append, 60));
    let (old, new) = (id("old"), id("new"));
    let paths = ["data/a/g/config", "data/b/g/config", "keys/a/g.json", "sites/a/b.json"];
    for path in paths.map(str::to_owned).into_iter().chain([format!("data/a/g/index/{old}")]) {
        gateway.objects.put(&Path::from(path), "old".into()).await.unwrap();
    }
    let before = gateway.files().await;
    let (read, expired) = (ticket("a", Access::Read, 60), ticket("a", Access::Append, -1));
    for (line, ticket, status) in [
        (format!("DELETE /a/g/index/{old}"), &*own, 403),
        ("DELETE /a/g/config".into(), &own, 403),
        ("DELETE /a/g/index/".into(), &own, 403),
        (format!("PUT /a/g/index/{new}"), &own, 403),
        (format!("POST /a/g/index/{old}"), &own, 400),
        ("POST /a/g/config".into(), &own, 403),
        (format!("POST /a/g/keys/{new}"), &own, 403),
        (format!("POST /a/g/index/{new} content-length:134217729"), &own, 507),
        (format!("POST /a/g/index/{new} transfer-encoding:chunked"), &own, 507),
        (format!("POST /a/g/index/{new}"), &read, 403),
        (format!("POST /a/g/index/{new}"), &expired, 401),
        ("GET /a/g/config".into(), &expired, 401),
        ("GET /a/g/config".into(), "", 401),
        ("GET /b/g/config".into(), &own, 401),
        ("GET /b/g/data/".into(), &own, 401),
        (format!("POST /b/g/index/{new}"), &own, 401),
        ("GET /a/g/../../b/g/config".into(), &own, 404),
        ("GET /a/g/%2e%2e/%2e%2e/%2e%2e/keys/a/g.json".into(), &own, 404),
    ] {
        let (actual, body) = gateway.send(&line, ticket, "new").await;
        assert!(actual == status && body != "old", "{line}: {actual} {body}");
        assert_eq!(gateway.files().await, before, "{line}");
    }
    assert_eq!(gateway.send("GET /a/g/config", &read, "").await, (200, "old".into()));
    std::fs::write(&gateway.key, [8; KEY_BYTES]).unwrap();
    assert_eq!(gateway.send("GET /a/g/config", &read, "").await.0, 401, "the key was replaced");
    std::fs::write(&gateway.key, "").unwrap();
    assert_eq!(gateway.send("GET /a/g/config", &read, "").await.0, 503, "there is no key");
}

#[tokio::test]
async fn an_upload_fails_unless_the_store_returns_its_bytes() {
    let (ticket, line) =
        (ticket("a", Access::Append, 60), format!("POST /a/g/index/{}", id("new")));
    for stored in ["nEw", "ne", "newer"] {
        let gateway = Fixture::new(false);
        let path = Path::from(format!("data/a/g/index/{}", id("new")));
        gateway.objects.put(&path, stored.into()).await.unwrap();
        assert_eq!(gateway.send(&line, &ticket, "new").await.0, 507, "{stored}");
    }
    let rehearsal = Fixture::new(true);
    assert_eq!(rehearsal.send(&line, &ticket, "new").await.0, 403);
    assert_eq!(rehearsal.files().await, []);
}
