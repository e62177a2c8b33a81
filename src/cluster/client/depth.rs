//! Cuts deeply nested values out of the API server's responses.
//!
//! The API server accepts 10,000 levels, but the JSON parser stops at 128. Without the cut, one
//! tenant's object would fail every list and watch of its kind.

use bytes::Bytes;
use http::Response;
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt as _;
use kube::client::DynBody;
use serde_json::Value;

/// The deepest object that Reprieve stores or applies.
pub const MAX_DEPTH: usize = 120;
/// Objects and arrays at this level of a response lose their content. A list adds two levels to its
/// objects, so each object that was cut is still deeper than [`MAX_DEPTH`].
const CUT_LEVEL: usize = 125;
/// The cause in messages about such an object.
pub const TOO_DEEP: &str = "is nested more than 120 levels deep";

/// Whether an object may have been cut, so that it must not be stored or written back.
pub fn is_too_deep(object: &Value) -> bool {
    is_deeper(object, MAX_DEPTH)
}

pub fn is_deeper(value: &Value, levels: usize) -> bool {
    match value {
        Value::Array(all) => levels == 0 || all.iter().any(|it| is_deeper(it, levels - 1)),
        Value::Object(all) => levels == 0 || all.values().any(|it| is_deeper(it, levels - 1)),
        _ => false,
    }
}

/// Applies the cut to a JSON response while it streams.
pub fn limited(response: Response<Box<DynBody>>) -> Response<Box<DynBody>> {
    let content_type = response.headers().get(CONTENT_TYPE);
    if !content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/json")) {
        return response;
    }

    let mut cutter = Cutter::default();
    response.map(|body| -> Box<DynBody> {
        Box::new(body.map_frame(move |frame| frame.map_data(|chunk| cutter.cut(chunk))))
    })
}

#[derive(Default)]
struct Cutter {
    level: usize,
    is_in_string: bool,
    /// The number of bytes at the start of the next chunk that a backslash has escaped.
    escaped: usize,
}

impl Cutter {
    fn cut(&mut self, chunk: Bytes) -> Bytes {
        let bytes = &chunk[..];
        let length = bytes.len();
        let mut kept = vec![];
        let mut start = 0;

        // This sees every byte of every response, and an iterator is slow in an unoptimized build.
        let mut at = self.escaped;
        while at < length {
            match bytes[at] {
                b'"' => self.is_in_string = !self.is_in_string,
                b'\\' => at += 1,
                _ if self.is_in_string => {}
                b'{' | b'[' => {
                    self.level += 1;
                    if self.level == CUT_LEVEL {
                        kept.extend_from_slice(&bytes[start..=at]);
                    }
                }
                b'}' | b']' => {
                    if self.level == CUT_LEVEL {
                        start = at;
                    }
                    self.level = self.level.saturating_sub(1);
                }
                _ => {}
            }
            at += 1;
        }
        self.escaped = at - length;

        let rest = if self.level < CUT_LEVEL { chunk.slice(start..) } else { Bytes::new() };
        if kept.is_empty() { rest } else { [&kept[..], &rest].concat().into() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #[test]
        fn a_list_parses_in_any_chunks_and_only_a_refused_object_changes(
            levels in proptest::collection::vec(any::<bool>(), 110..140),
            text in r#"["\\{}\[\]a]{0,6}"#,
            size in 1_usize..200,
        ) {
            let nest = |inner, is_array: &bool| if *is_array { json!([text, inner]) } else { json!({ &text: inner }) };
            let deep = levels.iter().fold(json!(text), nest);
            let list = json!({ "items": [deep, { "neighbour": text }, deep] }).to_string();

            let mut cutter = Cutter::default();
            let chunks = list.as_bytes().chunks(size).map(|it| cutter.cut(it.to_vec().into()));
            let read: Value = serde_json::from_slice(&Vec::from_iter(chunks).concat()).unwrap();

            prop_assert_eq!(&read["items"][1]["neighbour"], &json!(text));
            prop_assert_eq!(is_too_deep(&read["items"][0]), levels.len() > MAX_DEPTH);
            prop_assert!(levels.len() > MAX_DEPTH || read["items"][2] == deep);
        }
    }
}
