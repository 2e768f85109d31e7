//! Reads the method and the message of a gRPC step, and the `.proto` file of a scenario.

use cleave_common::toml_document::{Item, Section};
use cleave_grpc::prost_reflect::DescriptorPool;
use cleave_grpc::proto_file;

use super::Reader;
use super::values::non_empty;
use crate::scenario::grpc::GrpcCall;
use crate::scenario::template::Place;
use crate::scenario::{Step, Template};

impl Reader<'_> {
    pub(super) fn proto_file(&self, item: &Item<'_, '_>) -> Option<DescriptorPool> {
        let file = item.read(non_empty)?;
        let path = self.input(item, &format!("`{file}`"), |inputs| Ok(inputs.path(&file)))?;
        proto_file::read(&path).map_err(|reason| item.report(reason)).ok()
    }

    /// Reads the keys of a gRPC step into `step`.
    pub(super) fn grpc_call(&mut self, table: &Section<'_, '_>, step: &mut Step) -> Option<GrpcCall> {
        let keys = ["method", "path", "form", "multipart", "body"];
        for other in keys.into_iter().filter_map(|key| table.item(key)) {
            other.report("does not apply to a gRPC step, whose message is in `json`; remove it");
        }
        let item = table.item("grpc")?;
        let name = item.read(non_empty)?.trim_start_matches('/').to_owned();
        step.method = http::Method::POST;
        step.path = Template::literal(&format!("/{name}"), Place::Path);
        step.label = format!("{} ({name})", step.label);
        let message = table.item("json");
        if message.is_none() {
            step.body.push_bytes("{}");
        }
        let call = GrpcCall {
            name: (name, item.line()),
            message: message.and_then(|item| Some((self.json_body(&mut step.body, &item)?, item.line()))),
            pointers: pointers(table),
            method: Default::default(),
        };
        for problem in self.proto.iter().flat_map(|pool| call.bind(pool)) {
            self.document.report(problem);
        }
        Some(call)
    }
}

/// Returns the JSON pointers of the checks and captures of a step, each with its line.
fn pointers(step: &Section<'_, '_>) -> Vec<(String, usize)> {
    let [checks, captures] = ["check", "capture"].map(|key| step.item(key)?.section());
    let captures = captures
        .iter()
        .flat_map(Section::items)
        .filter_map(|(_, at)| Some((at.value().get("json")?.get_ref().as_str()?, at)));
    let all = checks.iter().flat_map(Section::items).chain(captures);
    all.map(|(pointer, at)| (pointer.to_owned(), at.line())).collect()
}
