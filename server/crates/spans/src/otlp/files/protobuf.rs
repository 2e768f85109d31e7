//! Files of OTLP in protobuf: bodies of requests one after another, or each after its length, as the collector's file
//! exporter writes them. Both are a series of resources, so each resource becomes one document of JSON.

use bytes::Bytes;
use prost::encoding::decode_varint;

use super::super::{Encoding, Error, decode, encode};

/// Tags of the first two fields of a message, if they have a length.
const FIELD_1: u8 = 0x0a;
const FIELD_2: u8 = 0x12;
/// Size of the length before each message of the file exporter.
const PREFIX_BYTES: usize = 4;
/// Number of bytes that tell the format.
const SNIFF_BYTES: usize = 4 << 10;

/// The field of one resource in a file.
pub(super) struct Resource {
    tag: usize,
    content: usize,
    pub end: usize,
}

impl Resource {
    /// Finds the resource with which a part of a file begins. It may end after that part.
    pub(super) fn first(bytes: &[u8]) -> Option<Self> {
        // Only a length of about 170 MB would begin like the tag.
        let tag = if bytes.first() == Some(&FIELD_1) { 0 } else { PREFIX_BYTES };
        let mut rest = bytes.get(tag..)?.strip_prefix(&[FIELD_1])?;
        let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;

        let content = bytes.len() - rest.len();
        let end = content.checked_add(length)?;
        Some(Self { tag, content, end })
    }

    /// `bytes` must have all of it.
    pub(super) fn to_json(&self, bytes: &[u8]) -> Result<Vec<u8>, Error> {
        let message = Bytes::copy_from_slice(&bytes[self.tag..self.end]);
        Ok(encode(&decode(message, Encoding::Protobuf)?.data, Encoding::Json))
    }
}

/// The first tag is also a line break, but JSON never has the second.
pub(super) fn is_protobuf(file: &[u8]) -> bool {
    let head = file.get(..SNIFF_BYTES).unwrap_or(file);
    let has_field = |resource: Resource| {
        resource.end > resource.content && matches!(head.get(resource.content), Some(&(FIELD_1 | FIELD_2)))
    };
    Resource::first(head).is_some_and(has_field) && head.contains(&FIELD_2)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::super::{Documents, read_part};
    use super::*;

    const JSON: &str = r#"
{
"resourceSpans": [{"scopeSpans": [{"spans": [{
    "traceId": "000000000000000000000000000000a1", "spanId": "00000000000000b2", "name": "GET /", "kind": 2, "status": {},
    "startTimeUnixNano": "1700000000000000001", "attributes": [{"key": "rows", "value": {"intValue": "7"}}]
}]}]}]}"#;

    #[test]
    fn both_forms_give_the_spans_of_json_up_to_a_cut() {
        let read = |file: &[u8]| {
            let mut documents = Documents::open(Box::new(Cursor::new(file.to_vec())), 1 << 20).unwrap();
            read_part(&mut documents).unwrap()
        };
        let one = read(JSON.as_bytes()).data;
        let plain = encode(&one, Encoding::Protobuf);
        let framed = [&(plain.len() as u32).to_be_bytes()[..], &plain].concat();

        for message in [plain, framed] {
            let file = message.repeat(2);
            let whole = read(&file);
            assert_eq!(whole.damage, None);
            assert_eq!(whole.data, read(JSON.repeat(2).as_bytes()).data);

            for length in message.len() + 1..file.len() {
                let cut = read(&file[..length]);
                assert!(cut.data == one && cut.damage.is_some(), "{length}");
            }
        }
    }
}
