//! Reads the method and the message of a gRPC step, and the `.proto` files of a scenario.

use std::sync::Arc;

use cleave_grpc::proto_file;
use common::toml_document::{Item, Section};
use http::Method;

use super::Reader;
use super::values::non_empty;
use crate::model::scenario::grpc::{GrpcCall, suggest};
use crate::model::scenario::template::Place;
use crate::model::scenario::{Step, Template};

impl Reader<'_> {
    /// Reads the files of the key `proto`.
    pub(super) fn proto_files(&mut self, root: &Section<'_, '_>) {
        let items = root.item("proto").map(|item| item.one_or_many());
        let read = |item: &Item<'_, '_>| {
            let file = item.read(non_empty)?;
            let path = self.input(item, &format!("`{file}`"), |inputs| Ok(inputs.path(&file)))?;
            proto_file::read(&path).map_err(|reason| item.report(reason)).ok()
        };
        // If a file cannot be read, its services are not reported as missing too.
        let pools: Option<Vec<_>> = items.iter().flatten().map(read).collect();
        self.services = pools.iter().flatten().flat_map(|pool| pool.services()).collect();
    }

    /// Makes `step` a call of the method that `item` names.
    pub(super) fn grpc_call(
        &mut self,
        table: &Section<'_, '_>,
        item: &Item<'_, '_>,
        step: &mut Step,
    ) -> Option<()> {
        for key in ["method", "path", "form", "multipart", "body"] {
            if let Some(other) = table.item(key) {
                other.report("does not apply to a gRPC step, whose message is in `json`; remove it");
            }
        }
        let mut names = step.headers.iter().map(|(name, _)| name.as_str());
        if let Some(name) =
            names.find(|name| matches!(*name, "content-type" | "te") || name.starts_with("grpc-"))
        {
            table.report(format!("gRPC sets the header `{name}` itself; remove it"));
        }
        let name = item.read(non_empty)?;
        let name = name.trim_start_matches('/');
        let is_name = |part: &str| {
            !part.is_empty()
                && part
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"._".contains(&byte))
        };
        let names = name.split_once('/');
        let Some((service, method)) = names.filter(|(service, method)| is_name(service) && is_name(method))
        else {
            item.report("write the service and its method, such as `shop.catalog.v0_1.Catalog/GetProduct`");
            return None;
        };
        step.method = Method::POST;
        step.path = Template::literal(&format!("/{name}"), Place::Path);
        step.label = format!("{} ({name})", step.label);
        let message = table.item("json");
        let call = GrpcCall {
            service: service.to_owned(),
            method_name: method.to_owned(),
            line: item.line(),
            message: message.and_then(|item| Some((self.json_body(&mut step.body, &item)?, item.line()))),
            pointers: pointers(table),
            ..GrpcCall::default()
        };
        if let Some(known) = self.services.iter().find(|known| known.full_name() == service) {
            for problem in call.bind(known) {
                self.document.report(problem);
            }
        } else if !self.services.is_empty() {
            let known = self.services.iter().map(|known| known.full_name().to_owned());
            item.report(format!(
                "`proto` has no service `{service}`; {}",
                suggest(service, known)
            ));
        }
        step.grpc = Some(Arc::new(call));
        Some(())
    }
}

/// Returns the JSON pointers of the checks and captures of a step, each with its line.
fn pointers(step: &Section<'_, '_>) -> Vec<(String, usize)> {
    let [checks, captures] = ["check", "capture"].map(|key| step.item(key)?.section());
    let checks = checks.iter().flat_map(Section::items);
    let checks = checks.map(|(pointer, item)| (pointer.to_owned(), item.line()));
    let captures = captures.iter().flat_map(Section::items).filter_map(|(_, item)| {
        let pointer = item.value().get("json")?.get_ref().as_str()?;
        Some((pointer.to_owned(), item.line()))
    });
    checks.chain(captures).collect()
}
