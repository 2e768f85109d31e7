//! `Repetitions`: keeps logins and refusals from pushing the changes out of the audit log.
//!
//! Of the equal entries of one period, the 1st, 10th, 100th and so on are written, with their number. A client cannot
//! avoid that by varying its requests or its address: beyond a few kinds and addresses, entries are counted together.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use cleave_protocol::api::access::AuditEntry;

use super::failed_logins::network;

/// Time after which counting starts again. The notes in entries name it.
const PERIOD: Duration = Duration::from_secs(60 * 60);
/// Number of different entries of a client that are counted apart.
const KINDS_MAX: usize = 8;
/// Number of clients from which on further ones without a valid token are counted as one.
const CLIENTS_MAX: usize = 32;

/// The entries of the current period. Times are in ns on any scale that only increases.
#[derive(Default)]
pub(super) struct Repetitions {
    since_ns: u64,
    /// Numbers by the token or address of the client, and by the text of the entry. `None` stands for all others.
    counts: HashMap<Option<String>, HashMap<Option<String>, u64>>,
}

impl Repetitions {
    /// Counts an entry. Returns it if it must be written.
    pub(super) fn count(&mut self, mut entry: AuditEntry, from: IpAddr, now_ns: u64) -> Option<AuditEntry> {
        if self.counts.is_empty() || Duration::from_nanos(now_ns.saturating_sub(self.since_ns)) >= PERIOD {
            self.counts.clear();
            self.since_ns = now_ns;
        }
        // The number of tokens has a limit of its own, so strangers cannot hide what a user does.
        let address = || key(&self.counts, network(from).to_string(), CLIENTS_MAX);
        let client = entry.token.clone().or_else(address);
        let kinds = self.counts.entry(client).or_default();
        let kind = format!("{from} {} {:?}", entry.action, entry.reason);
        let kind = key(kinds, kind, KINDS_MAX);
        let what = if kind.is_some() { "times" } else { "various requests" };
        let count = kinds.entry(kind).or_default();
        *count += 1;
        if *count > 1 {
            let note = format!("{count} {what} within an hour");
            entry.reason = Some(match entry.reason {
                Some(reason) => format!("{reason} ({note})"),
                None => note,
            });
        }
        (10_u64.pow(count.ilog10()) == *count).then_some(entry)
    }
}

/// Returns the key for a name, which is `None` if the name is new and the table is full.
fn key<T>(table: &HashMap<Option<String>, T>, name: String, names_max: usize) -> Option<String> {
    let key = Some(name);
    if table.len() < names_max || table.contains_key(&key) { key } else { None }
}
