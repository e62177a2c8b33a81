//! Takes back the mark that `helm uninstall` puts on the record of a release before it deletes anything. Pure.

use std::io::{Read as _, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

/// A larger record is cut, so it is no JSON and stays as it is.
const MAX_RECORD_BYTES: u64 = 32 << 20;

fn is_uninstalled(secret: &Value) -> bool {
    let labels = &secret["metadata"]["labels"];
    labels["owner"] == "helm"
        && matches!(labels["status"].as_str(), Some("uninstalling" | "uninstalled"))
}

/// Returns the Secret as it was while the release was deployed. Helm upgrades no release that is uninstalled.
pub fn as_deployed(secret: &Value) -> Option<Value> {
    let text = secret["data"]["release"].as_str().filter(|_| is_uninstalled(secret))?;
    let mut release = decode(text)?;
    let info = release.get_mut("info")?.as_object_mut()?;
    info.remove("deleted");
    info.insert("status".to_owned(), json!("deployed"));
    info.insert("description".to_owned(), json!("Restored by Reprieve"));

    let mut deployed = secret.clone();
    deployed["data"]["release"] = json!(encode(&release)?);
    deployed["metadata"]["labels"]["status"] = json!("deployed");
    Some(deployed)
}

/// Helm encodes compressed JSON in Base64, and the Secret encodes that again.
fn decode(text: &str) -> Option<Value> {
    let compressed = STANDARD.decode(STANDARD.decode(text).ok()?).ok()?;
    let mut bytes = vec![];
    GzDecoder::new(&*compressed).take(MAX_RECORD_BYTES).read_to_end(&mut bytes).ok()?;
    serde_json::from_slice(&bytes).ok()
}

fn encode(release: &Value) -> Option<String> {
    let mut encoder = GzEncoder::new(vec![], Compression::best());
    encoder.write_all(release.to_string().as_bytes()).ok()?;
    Some(STANDARD.encode(STANDARD.encode(encoder.finish().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(status: &str, release: &str) -> Value {
        json!({"metadata": {"labels": {"owner": "helm", "status": status}}, "data": {"release": release}})
    }

    #[test]
    fn only_the_status_of_an_uninstalled_release_changes() {
        let record =
            |info: Value| encode(&json!({"info": info, "config": {"id": u64::MAX}})).unwrap();
        let marked = record(json!({"status": "uninstalling", "deleted": "2027-01-08T12:00:00Z"}));
        let deployed = record(json!({"status": "deployed", "description": "Restored by Reprieve"}));

        assert_eq!(
            as_deployed(&secret("uninstalling", &marked)),
            Some(secret("deployed", &deployed))
        );
        assert_eq!(as_deployed(&secret("superseded", &marked)), None);
        assert_eq!(as_deployed(&secret("uninstalling", "no record")), None);
    }
}
