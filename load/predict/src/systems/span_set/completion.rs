//! Completes a `SpanSet`: sorts its spans, and gives them the names that only all spans together can tell.

use std::collections::{HashMap, HashSet};

use cleave_protocol::{InvalidInput, SpanKind, invalid};
use cleave_spans::service_calls::{Name, Party, PartyKind, TraceCalls};

use super::{Record, SpanSet};
use crate::names;
use crate::systems::modules::MODULE_SLOT;
use crate::systems::simplify::{Exclusions, simplify};

impl SpanSet {
    /// Fails if the request names a proxy that the traces lack.
    pub(in crate::systems) fn complete(&mut self) -> Result<(), InvalidInput> {
        let order =
            |Record { trace, facts, .. }: &Record| (*trace, facts.start_unix_ns, facts.id, facts.duration_ns);
        self.records.sort_unstable_by_key(order);
        let services: HashSet<&str> = self
            .records
            .iter()
            .filter(|record| record.is_proxy)
            .map(|record| self.names.text(record.facts.service))
            .collect();
        if let Some(proxy) = self
            .request
            .proxies
            .iter()
            .find(|proxy| !services.contains(proxy.as_str()))
        {
            return Err(invalid!(
                "the traces have no service `{proxy}`, which `--proxy` names"
            ));
        }

        self.qualify_services();
        self.find_entrances();
        self.fill_in_payloads();
        self.fold_paths();
        self.resolve_addresses();
        let edges = self
            .request
            .batch
            .iter()
            .filter_map(|edge| cleave_protocol::edge_ends(edge));
        self.batched = edges.map(|ends| ends.map(|name| self.names.add(name))).collect();
        Ok(())
    }

    /// Calls a service `NAMESPACE/NAME` if several namespaces have its name.
    fn qualify_services(&mut self) {
        let pairs: HashSet<_> = self
            .records
            .iter()
            .map(|record| (record.facts.service, record.namespace))
            .collect();
        let mut namespaces: HashMap<Name, usize> = HashMap::new();
        pairs
            .iter()
            .for_each(|(service, _)| *namespaces.entry(*service).or_default() += 1);
        let mut qualified = HashMap::new();
        for (service, namespace) in pairs {
            if let Some(namespace) = namespace.filter(|_| namespaces[&service] > 1) {
                let name = format!("{}/{}", self.names.text(namespace), self.names.text(service));
                qualified.insert((service, Some(namespace)), self.names.add(&name));
            }
        }
        for Record { facts, namespace, .. } in &mut self.records {
            facts.service = qualified
                .get(&(facts.service, *namespace))
                .copied()
                .unwrap_or(facts.service);
        }
    }

    /// Marks the load generators and proxies that may stand before the applications. One that the user asks about stays.
    fn find_entrances(&mut self) {
        let serves = |record: &Record| matches!(record.facts.kind, SpanKind::Server | SpanKind::Consumer);
        let mut generators = HashSet::new();
        let mut applications = HashSet::new();
        let mut proxied_applications = 0;
        for records in self.traces() {
            let has_server = records.iter().any(serves);
            for record in records {
                let has_data = record
                    .facts
                    .target
                    .is_some_and(|target| matches!(target.kind, PartyKind::Database | PartyKind::Broker));
                if serves(record) || has_data || record.modules[MODULE_SLOT].is_some() {
                    applications.insert(record.facts.service);
                } else if has_server && record.facts.kind == SpanKind::Client {
                    generators.insert(record.facts.service);
                }
            }

            if records.iter().any(|record| record.is_proxy) {
                let has_application = records.iter().any(|record| serves(record) && !record.is_proxy);
                proxied_applications += if has_application { 1_i64 } else { -1 };
            }
        }

        let request = &self.request;
        let batched = request
            .batch
            .iter()
            .filter_map(|edge| cleave_protocol::edge_ends(edge))
            .flatten();
        let asked = request
            .merge
            .iter()
            .flatten()
            .chain(&request.split)
            .map(String::as_str)
            .chain(batched);
        let asked: HashSet<Name> = asked.filter_map(|name| self.names.find(name)).collect();
        // In a mesh whose applications have no spans, the proxies stand for them.
        let drops_proxies = proxied_applications > 0 || !request.proxies.is_empty();
        for record in &mut self.records {
            let service = &record.facts.service;
            let is_generator = generators.contains(service) && !applications.contains(service);
            record.is_before_entrance =
                (is_generator || (record.is_proxy && drops_proxies)) && !asked.contains(service);
        }
    }

    /// Gives a call whose size was not measured that of the last measured call of its function.
    fn fill_in_payloads(&mut self) {
        let measured = self
            .records
            .iter()
            .filter_map(|record| record.location.zip(record.payload));
        let mut last: HashMap<_, _> = measured.collect();
        for record in &mut self.records {
            if let Some(last) = record.location.and_then(|function| last.get_mut(&function)) {
                *last = *record.payload.get_or_insert(*last);
            }
        }
    }

    /// Replaces the ids in the labels of spans that have a path and no route.
    fn fold_paths(&mut self) {
        let has_path = |record: &Record| !record.is_route && !self.tables.contains_key(&record.label);
        let labels: HashSet<Name> = self
            .records
            .iter()
            .filter(|record| has_path(record))
            .map(|record| record.label)
            .collect();
        let operations = names::operations(labels.iter().map(|label| self.names.text(*label)));
        let texts = Vec::from_iter(
            labels
                .iter()
                .map(|label| (*label, operations[self.names.text(*label)].clone())),
        );
        let folded: HashMap<Name, Name> = texts
            .into_iter()
            .map(|(label, text)| (label, self.names.add(&text)))
            .collect();
        for record in self.records.iter_mut().filter(|record| !record.is_route) {
            record.label = folded.get(&record.label).copied().unwrap_or(record.label);
        }
    }

    /// Lets calls to an address go to the service that answers there, so that they count if its spans are missing.
    fn resolve_addresses(&mut self) {
        // `None` if several services answer.
        let mut services: HashMap<Name, Option<Party>> = HashMap::new();
        let calls =
            |records: &[Record]| TraceCalls::find(&Vec::from_iter(records.iter().map(|record| record.facts)));
        for records in self.traces() {
            let records = simplify(records, &calls(records), &mut Exclusions::new());
            let trace = calls(&records);
            for call in trace.calls.iter().filter(|call| !call.is_message) {
                let client = call.server.and_then(|server| trace.parents[server]);
                if let Some(address) = client.and_then(|client| records[client].server) {
                    let known = services.entry(address).or_insert(Some(call.callee));
                    *known = known.filter(|known| *known == call.callee);
                }
            }
        }
        for Record { facts, server, .. } in &mut self.records {
            if facts
                .target
                .is_some_and(|target| target.kind == PartyKind::Address)
            {
                facts.target = server
                    .and_then(|address| *services.get(&address)?)
                    .or(facts.target);
            }
        }
    }
}
