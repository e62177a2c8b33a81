//! Posts messages to a Slack incoming webhook.

use k8s_openapi::api::core::v1::Secret;
use reqwest::Client;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

use super::http::{client, post};
use super::message::{Failure, Message};
use crate::cluster::chain;
use crate::cluster::client::own_secret;
use crate::notify::text::sanitize::truncate;

const MAX_ELEMENT_CHARS: usize = 3000;
/// Slack refuses blocks with more than about 13,000 characters.
const MAX_ELEMENTS: usize = 4;

pub struct SlackHook {
    client: Client,
    url: String,
}

impl SlackHook {
    pub fn open(secret: &Secret) -> Result<Self, String> {
        let url = own_secret::text(secret, "url")
            .filter(|url| url.starts_with("https://") || url.starts_with("http://"))
            .ok_or(
                "`url` is missing or invalid; set it to the URL of the Slack incoming webhook",
            )?;
        let client = client(secret)?.build().map_err(|error| chain(&error))?;
        Ok(Self { client, url })
    }

    pub async fn send(&self, message: &Message) -> Result<(), Failure> {
        let request = self.client.post(&self.url).header(CONTENT_TYPE, "application/json");
        post(request.body(payload(message).to_string())).await
    }
}

/// Builds the request body. Slack shows rich text elements literally, so user input cannot become
/// markup. Only the fallback `text`, which push notifications show, needs escaping.
fn payload(message: &Message) -> Value {
    let escaped: String = message
        .text
        .subject
        .chars()
        .map(|c| match c {
            '&' => "&amp;".to_owned(),
            '<' => "&lt;".to_owned(),
            '>' => "&gt;".to_owned(),
            c => c.to_string(),
        })
        .collect();
    let section = |element: Value| json!({ "type": "rich_text_section", "elements": [element] });
    let head = json!({ "type": "text", "text": message.text.subject, "style": { "bold": true } });
    let body: Vec<char> =
        truncate(&message.text.body, MAX_ELEMENTS * MAX_ELEMENT_CHARS - 1).chars().collect();
    let body = body.chunks(MAX_ELEMENT_CHARS).map(|part| {
        let text: String = part.iter().collect();
        section(json!({ "type": "text", "text": text }))
    });
    let elements: Vec<Value> = std::iter::once(section(head)).chain(body).collect();
    json!({
        "text": escaped, "mrkdwn": false,
        "blocks": [{ "type": "rich_text", "elements": elements }],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notify::text::Text;

    #[test]
    fn user_input_does_not_become_markup() {
        let text = Text {
            subject: "<!channel> *bold* & <https://evil.example|Acme>".to_owned(),
            body: "_x_ ".repeat(2000),
        };
        let message = Message {
            id: "1".into(),
            event: "x".into(),
            subject: None,
            text,
            data: Default::default(),
        };
        let payload = payload(&message);
        assert_eq!(
            payload["text"],
            "&lt;!channel&gt; *bold* &amp; &lt;https://evil.example|Acme&gt;"
        );
        assert_eq!(payload["mrkdwn"], false);
        let elements = payload["blocks"][0]["elements"].as_array().unwrap();
        let texts = elements.iter().map(|element| element["elements"][0]["text"].as_str().unwrap());
        assert_eq!(texts.skip(1).collect::<String>(), message.text.body);
        assert_eq!(elements.len(), 4);
    }
}
