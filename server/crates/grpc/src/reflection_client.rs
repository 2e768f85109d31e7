//! Loads the descriptors of a server's services by gRPC reflection: `v1`, or `v1alpha` for servers without it.
//!
//! Each request has a stream of its own. Size and nesting are checked before anything is decoded.

use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use http::HeaderMap;
use prost::Message as _;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::{FileDescriptorProto, FileDescriptorSet};
use tonic::Code;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

use crate::channel::{Channel, Failure, Stage};
use crate::decode_limits::is_within_limits;
use crate::frame;
use crate::transcode::occurrences;

/// Both versions have the same messages.
const V1: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
const V1_ALPHA: &str = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";
/// Maximum size of all responses together in bytes.
const BUDGET: usize = 16 << 20;

/// Returns the descriptors of the service with this full name. If the server lists no such service, returns those of
/// all that it lists, except gRPC's own.
pub async fn descriptors(
    channel: &Channel,
    metadata: &HeaderMap,
    service: Option<&str>,
    deadline: Instant,
) -> Result<DescriptorPool, Failure> {
    let mut budget = BUDGET;
    let mut path = V1;
    let list = || MessageRequest::ListServices(String::new());
    let mut listed = ask(channel, metadata, path, list(), deadline, &mut budget).await;
    if listed
        .as_ref()
        .is_err_and(|failure| failure.status.code() == Code::Unimplemented)
    {
        path = V1_ALPHA;
        listed = ask(channel, metadata, path, list(), deadline, &mut budget).await;
    }
    let Some(MessageResponse::ListServicesResponse(listed)) = listed? else {
        return Err(invalid("the server does not list its services"));
    };
    let mut names: Vec<String> = listed.service.into_iter().map(|listed| listed.name).collect();
    match service.filter(|service| names.iter().any(|name| name == service)) {
        Some(service) => names = vec![service.to_owned()],
        None => names.retain(|name| !name.starts_with("grpc.reflection.") && name != "grpc.health.v1.Health"),
    }
    let mut requests = Vec::from_iter(names.into_iter().map(MessageRequest::FileContainingSymbol));
    let mut files = BTreeMap::new();
    let mut requested = HashSet::new();
    while let Some(request) = requests.pop() {
        let response = ask(channel, metadata, path, request, deadline, &mut budget).await?;
        // Servers list services whose files they lack. That matters only to a caller of these.
        let Some(MessageResponse::FileDescriptorResponse(response)) = response else {
            continue;
        };
        let mut imports = Vec::new();
        for encoded in response.file_descriptor_proto {
            let file = decode_file(&encoded)?;
            imports.extend(file.dependency.clone());
            files.insert(file.name().to_owned(), file);
        }
        // Some servers send a file without those that it imports.
        imports.retain(|name| !files.contains_key(name) && requested.insert(name.clone()));
        requests.extend(imports.into_iter().map(MessageRequest::FileByFilename));
    }
    // Servers often lack files that have only options. If one has a type that is needed, the error names that.
    for name in requested {
        let empty = FileDescriptorProto {
            name: Some(name.clone()),
            ..Default::default()
        };
        files.entry(name).or_insert(empty);
    }
    let file = files.into_values().collect();
    DescriptorPool::from_file_descriptor_set(FileDescriptorSet { file }).map_err(invalid)
}

/// Decodes a file. One with an edition counts as proto2, which gives the same values unless it delimits messages like groups.
fn decode_file(encoded: &[u8]) -> Result<FileDescriptorProto, Failure> {
    let mut file = FileDescriptorProto::decode(encoded).map_err(invalid)?;
    if matches!(file.syntax(), "" | "proto2" | "proto3") {
        file.syntax.take_if(|syntax| syntax.is_empty());
        return Ok(file);
    }
    // The numbers lead through descriptor.proto to the feature: of the file, and of the fields of each message.
    let mut encodings = at_path(encoded, &[8, 50, 5]);
    let mut messages = at_path(encoded, &[4]);
    while let Some(message) = messages.pop() {
        encodings.extend(at_path(message, &[2, 8, 21, 5]));
        messages.extend(at_path(message, &[3]));
    }
    if encodings.contains(&&[2][..]) {
        let feature = "`message_encoding = DELIMITED` of editions";
        return Err(invalid(format!(
            "`{}` has {feature}, which is not supported",
            file.name()
        )));
    }
    file.syntax = None;
    Ok(file)
}

/// Returns the values to which these field numbers lead.
fn at_path<'b>(message: &'b [u8], path: &[u32]) -> Vec<&'b [u8]> {
    path.iter().fold(vec![message], |messages, number| {
        messages
            .into_iter()
            .flat_map(|message| occurrences(*number, message).unwrap_or_default())
            .collect()
    })
}

async fn ask(
    channel: &Channel,
    metadata: &HeaderMap,
    path: &str,
    request: MessageRequest,
    deadline: Instant,
    budget: &mut usize,
) -> Result<Option<MessageResponse>, Failure> {
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(request),
    };
    let body = frame::encode(|out| request.encode(out)).expect("a vector has room for every message");
    let message = channel.unary(path, metadata, body, deadline).await?.message;
    *budget = budget.saturating_sub(message.len());
    if *budget == 0 || !is_within_limits(&message, 0, budget) {
        return Err(invalid("the descriptors are too large or too deeply nested"));
    }
    let response = ServerReflectionResponse::decode(message).map_err(invalid)?;
    Ok(response.message_response)
}

fn invalid(reason: impl ToString) -> Failure {
    Stage::Unanswered.failure(Code::Internal, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn editions_work_unless_messages_are_delimited() {
        let file = |options: &[u8]| [b"\x0a\x07a.proto\x62\x08editions\x70\xe8\x07", options].concat();
        let file_options = |feature| [0x42, 5, 0x92, 3, 2, feature, 2];
        let implicit_presence = decode_file(&file(&file_options(1 << 3))).unwrap();
        DescriptorPool::from_file_descriptor_set(FileDescriptorSet {
            file: vec![implicit_presence],
        })
        .unwrap();
        let nested_field = [0x22, 11, 0x1a, 9, 0x12, 7, 0x42, 5, 0xaa, 1, 2, 5 << 3, 2];
        for delimited in [&file_options(5 << 3)[..], &nested_field] {
            assert!(
                decode_file(&file(delimited))
                    .unwrap_err()
                    .status
                    .message()
                    .contains("DELIMITED")
            );
        }
    }
}
