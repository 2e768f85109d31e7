//! The rules of a verdict. The first one that applies decides, and `docs/reference/recording.md` states them all.
//!
//! Counts decide what is entangled. The time of a module only speaks for it, through the gain that measured cuts have too.

use std::collections::BTreeSet;

use cleave_load_analysis::statements::LOOP_MIN;
use cleave_load_analysis::verdict::gain::{LARGE_SHARE, Shares};
use cleave_protocol::api::advice::{CalledFunction, SplitAdvice, SplitVerdict};
use cleave_report::format::{count, list, noun, plural, whole_percent};

use super::{MIDDLEWARE, Part, Profile, Side};

/// Share of the requests below which a module moves nearly nothing, unless there are so many that each has less.
const NEARLY_NOTHING: f64 = 0.05;
/// A module with this share of the requests, or with most of the code, is nearly the whole application.
const NEARLY_ALL_REQUESTS: f64 = 0.9;
const MOST: f64 = 2.0 / 3.0;
/// Number of own tables that justify the work for one table with writes from both sides.
pub(super) const TABLES_PER_TANGLE: usize = 4;
/// Number of other modules from which on its tables are everybody's.
const READERS_MAX: usize = 3;
/// Maximum number of functions in an interface, in both directions.
pub(super) const FUNCTIONS_MAX: u64 = 20;
/// Minimum number of commits for a share of them.
const COMMITS_MIN: u64 = 10;
/// Maximum number of names in a reason.
const NAMED_MAX: usize = 2;
/// How the operation of a job begins.
const JOB: &str = "job ";

impl Profile {
    fn request_share_min(&self) -> f64 {
        let used = self.parts.values().filter(|part| part.requests > 0);
        NEARLY_NOTHING.min(1.0 / used.count() as f64)
    }

    /// Marks the modules that only compute for others.
    pub(crate) fn find_libraries(&mut self) {
        let called = BTreeSet::from_iter(self.functions.iter().map(|function| &function.callee));
        let owners = BTreeSet::from_iter(self.tables.iter().filter_map(|table| table.owner.as_ref()));
        for (name, part) in &mut self.parts {
            let has_data = part.has_connections || owners.contains(name);
            let is_only_copied = part.requests == 0 && part.requests_with_copies > 0;
            part.is_library =
                part.operations.is_empty() && !has_data && (called.contains(name) || is_only_copied);
        }

        // A library calls only libraries.
        let calls_module = |call: &&CalledFunction, profile: &Self| {
            profile
                .parts
                .get(&call.caller)
                .is_some_and(|part| part.is_library)
                && !profile.is_library(&call.callee)
        };
        loop {
            let callers = self.functions.iter().filter(|call| calls_module(call, self));
            let callers = Vec::from_iter(callers.map(|call| call.caller.clone()));
            if callers.is_empty() {
                return;
            }
            for caller in callers {
                self.parts.entry(caller).or_default().is_library = false;
            }
        }
    }
}

impl Side<'_> {
    pub(crate) fn judge(&self) -> SplitAdvice {
        let facts = self.facts();
        let objections = [
            (SplitVerdict::Library, self.why_copied(&facts)),
            (SplitVerdict::TooLittleRecorded, self.why_unknown(&facts)),
            (SplitVerdict::TooLittleRecorded, self.why_unused_feature()),
            (SplitVerdict::Library, self.why_library()),
            (SplitVerdict::Entangled, self.tangle_of_data(&facts)),
            (SplitVerdict::Entangled, self.tangle_of_calls(&facts)),
            (SplitVerdict::TooLittleRecorded, self.why_uncounted()),
            (SplitVerdict::Candidate, self.why_nearly_everything(&facts)),
            (SplitVerdict::Candidate, self.why_nearly_nothing(&facts)),
        ];

        match objections
            .into_iter()
            .find_map(|(verdict, reason)| Some((verdict, reason?)))
        {
            Some((verdict, reason)) => SplitAdvice {
                verdict,
                reason,
                ..facts
            },
            None => SplitAdvice {
                verdict: SplitVerdict::Candidate,
                reason: what_moves(&facts, self.request_share()),
                is_worthwhile: true,
                ..facts
            },
        }
    }

    fn facts(&self) -> SplitAdvice {
        let functions = |is_inward: bool| {
            let calls = self
                .interface()
                .filter(|call| self.has(&call.callee) == is_inward);
            BTreeSet::from_iter(calls.map(|call| (&call.callee, &call.function, &call.location))).len() as u64
        };
        let uses = || {
            self.foreign_uses()
                .filter(|used| !self.profile.library_tables.contains(&used.table.table))
        };
        let written = uses().filter(|used| used.user.writes > 0);
        let written = BTreeSet::from_iter(written.map(|used| &used.table.table));
        let read = uses().filter(|used| !self.owns(used.table));
        let read = BTreeSet::from_iter(read.map(|used| &used.table.table));

        let source = self.parts().next().and_then(|part| part.source.as_ref());
        let history = source.filter(|source| self.members.len() == 1 && source.commits >= COMMITS_MIN);
        let tables = self.profile.tables.iter().filter(|table| self.owns(table));
        SplitAdvice {
            operations: self
                .parts()
                .flat_map(|part| part.operations.keys())
                .cloned()
                .collect(),
            requests: self.requests(),
            time_share: self.time_share(),
            code_share: self.share_of(|part| part.source.as_ref().map_or(0.0, |source| source.lines as f64)),
            own_commit_share: history.map(|source| source.own_commits as f64 / source.commits as f64),
            tables: tables.map(|table| table.table.clone()).collect(),
            functions_in: functions(true),
            functions_out: functions(false),
            foreign_tables_read: read.difference(&written).copied().cloned().collect(),
            tables_written_across: written.into_iter().cloned().collect(),
            shared_transactions: self.shared_transactions().count() as u64,
            ..SplitAdvice::default()
        }
    }

    fn all(&self, is: fn(&Part) -> bool) -> bool {
        !self.members.is_empty() && self.parts().all(is)
    }

    fn why_copied(&self, facts: &SplitAdvice) -> Option<String> {
        if self.all(|part| part.source.as_ref().is_some_and(|source| source.is_layer)) {
            // Routes with their own tables cannot be copied, whatever their folder is called.
            let is_only_code = facts.operations.is_empty() || facts.tables.is_empty();
            return is_only_code.then(|| "it is a layer or a utility".to_owned());
        }
        self.all(|part| part.is_copied)
            .then(|| "it is shared code".to_owned())
    }

    fn why_unknown(&self, facts: &SplitAdvice) -> Option<String> {
        let needed = self.profile.requests_min;
        let ran = self
            .parts()
            .map(|part| part.requests_with_copies)
            .max()
            .unwrap_or(0);
        if ran < needed {
            let uncounted = if self.profile.has_health_checks { "; health checks do not count" } else { "" };
            return Some(format!(
                "{} ran it, and {needed} are needed{uncounted}",
                plural(ran, "request", "requests")
            ));
        }

        let store = self.parts().flat_map(|part| &part.unknown_stores).next()?;
        facts
            .tables
            .is_empty()
            .then(|| format!("the data that it shares at {store} was not understood"))
    }

    fn why_uncounted(&self) -> Option<String> {
        self.all(|part| part.is_copied)
            .then(|| "it counts as a layer, so only `--split` counts the calls to it".to_owned())
    }

    /// A feature whose routes nobody has used looks like a library, if other code uses one of its forms or constants.
    fn why_unused_feature(&self) -> Option<String> {
        let table = self.parts().find_map(|part| part.likely_table.as_ref())?;
        self.all(|part| part.is_library && part.requests == 0)
            .then(|| format!("it seems to have the table {table}, but no request used a route of it"))
    }

    fn why_library(&self) -> Option<String> {
        self.all(|part| part.is_library)
            .then(|| "the recording shows no route and no stored data of it".to_owned())
    }

    fn tangle_of_data(&self, facts: &SplitAdvice) -> Option<String> {
        let own = facts.tables.len();
        let foreign = facts.foreign_tables_read.len();
        if foreign > own {
            return Some(format!(
                "it reads {} of others, and owns {own}",
                plural(foreign as u64, "table", "tables")
            ));
        }

        let writers = self
            .shared_transactions()
            .flat_map(|transaction| &transaction.writers);
        let partners = Vec::from_iter(writers.filter(|writer| !self.has(&writer.module)));
        let tangled = partners
            .iter()
            .flat_map(|writer| &writer.tables)
            .chain(&facts.tables_written_across);
        if BTreeSet::from_iter(tangled).len() * TABLES_PER_TANGLE > own {
            let partners = BTreeSet::from_iter(partners.iter().map(|writer| &writer.module));
            return Some(match &facts.tables_written_across[..] {
                [] => format!("it shares transactions with {}", some_of(partners)),
                tables if partners.is_empty() => written_across(tables),
                tables => format!(
                    "it shares transactions with {}, and {} written across",
                    some_of(partners),
                    plural(tables.len() as u64, "table is", "tables are")
                ),
            });
        }

        let uses = self.foreign_uses().filter(|used| self.owns(used.table));
        let readers = BTreeSet::from_iter(uses.map(|used| used.user.module.as_str()));
        if readers.contains(MIDDLEWARE) {
            return Some("the middleware of other routes uses its tables".to_owned());
        }
        if readers.len() >= READERS_MAX {
            return Some(format!("{} use its tables", some_of(readers)));
        }

        // Two services that need each other's data can be neither released nor run alone.
        let owners = self.foreign_uses().filter_map(|used| used.table.owner.as_deref());
        let mutual = BTreeSet::from_iter(owners.filter(|owner| readers.contains(owner)));
        (!mutual.is_empty()).then(|| format!("it and {} use each other's tables", some_of(mutual)))
    }

    fn tangle_of_calls(&self, facts: &SplitAdvice) -> Option<String> {
        let functions = facts.functions_in + facts.functions_out;
        if functions > FUNCTIONS_MAX {
            return Some(format!("its interface would have {functions} functions"));
        }

        let requests = self.requests_with_statements();
        let repeated = self
            .remote_calls()
            .map(|call| call.calls)
            .filter(|calls| *calls > requests);
        let calls = repeated.sum::<u64>() / requests.max(1);
        (calls >= LOOP_MIN as u64).then(|| {
            format!(
                "a request that uses it would make {} repeated remote calls on average",
                count(calls)
            )
        })
    }

    /// Returns true if the other modules are built on its tables, so that they would be split off from it.
    pub(super) fn is_core(&self, facts: &SplitAdvice) -> bool {
        let owned = self
            .profile
            .tables
            .iter()
            .filter(|table| table.owner.is_some())
            .count();
        let has_most_tables = facts.tables.len() as f64 > MOST * owned as f64;
        let mut of_own_tables = self.foreign_uses().filter(|used| self.owns(used.table));
        let is_central = has_most_tables || self.request_share() > MOST;
        facts.verdict == SplitVerdict::Entangled
            && of_own_tables.any(|used| is_central || used.user.module == MIDDLEWARE)
    }

    fn request_share(&self) -> f64 {
        self.requests_with_statements() as f64 / self.profile.requests.max(1) as f64
    }

    /// Returns what its time gains, by the rule for measured cuts. It is 0 if that rule sees no gain.
    pub(super) fn gain(&self) -> f64 {
        let shares = Shares {
            time: self.time_share(),
            spared: 1.0 - self.request_share(),
        };
        if shares.why_no_gain().is_none() { shares.gain() } else { 0.0 }
    }

    pub(super) fn why_nearly_nothing(&self, facts: &SplitAdvice) -> Option<String> {
        let has_gain = self.gain() > 0.0;
        let time = whole_percent(facts.time_share);
        if !has_gain && self.request_share() < self.profile.request_share_min() {
            // Rounding up could reach the limit.
            let percent = self.request_share() * 100.0;
            let is_near = percent.round() >= self.profile.request_share_min() * 100.0;
            let percent = if is_near { percent.floor() } else { percent };
            return Some(format!(
                "only {} of the requests would use it, for {time} of the time",
                whole_percent(percent.max(0.1) / 100.0)
            ));
        }

        // Such a module is a static page, a form, or the client of another server, whose time may be mostly waiting.
        let is_heavy = has_gain && facts.time_share >= LARGE_SHARE;
        let others_have_data = self.profile.tables.iter().any(|table| table.owner.is_some());
        (self.profile.is_recorded && others_have_data && facts.tables.is_empty() && !is_heavy)
            .then(|| format!("it owns no table, and has {time} of the time"))
    }

    pub(super) fn why_nearly_everything(&self, facts: &SplitAdvice) -> Option<String> {
        // One busy module is a good service, but a group that serves most requests is the application.
        let served_max = if self.members.len() == 1 { NEARLY_ALL_REQUESTS } else { MOST };
        let served = self.share_of(|part| part.operations.values().sum::<u64>() as f64);
        if let Some(served) = served.filter(|served| *served >= served_max) {
            return Some(format!("{} of the requests begin in it", whole_percent(served)));
        }

        let code = facts.code_share.filter(|code| *code >= MOST)?;
        Some(format!("it has {} of the code", whole_percent(code)))
    }
}

fn what_moves(facts: &SplitAdvice, request_share: f64) -> String {
    let jobs = facts
        .operations
        .iter()
        .filter(|name| name.starts_with(JOB))
        .count();
    let counts = [
        (facts.operations.len() - jobs, "route", "routes"),
        (jobs, "job", "jobs"),
        (facts.tables.len(), "table", "tables"),
    ];

    let moved = counts.into_iter().filter(|(count, ..)| *count > 0);
    let moved = moved.map(|(count, one, many)| plural(count as u64, one, many));
    let time = format!("{} of the time", whole_percent(facts.time_share));
    let moved: Vec<String> = moved.chain([time]).collect();
    format!(
        "{} of the requests use it, and it has {}",
        whole_percent(request_share),
        list(&moved)
    )
}

/// Names tables without their schema: `the tables posts and users`.
pub(crate) fn the_tables(tables: &[String]) -> String {
    let names = some_of(tables.iter().filter_map(|table| table.rsplit('.').next()));
    format!("the {} {names}", noun(tables.len() as u64, "table", "tables"))
}

pub(crate) fn written_across(tables: &[String]) -> String {
    let verb = if tables.len() == 1 { "is" } else { "are" };
    format!("{} {verb} written across its boundary", the_tables(tables))
}

/// Lists the first names, and counts the others.
pub(super) fn some_of(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = Vec::from_iter(names.into_iter().map(|name| name.to_string()));
    if names.len() > NAMED_MAX + 1 {
        let others = names.split_off(NAMED_MAX);
        names.push(format!("{} more", others.len()));
    }
    list(&names)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::advice::{SourceModule, UsedTable};

    use super::*;

    #[test]
    fn layer_with_routes_and_tables_is_no_library() {
        let api = Part {
            is_copied: true,
            requests: 10,
            requests_with_copies: 10,
            operations: [("GET /users".to_owned(), 10)].into(),
            source: Some(SourceModule {
                is_layer: true,
                ..SourceModule::default()
            }),
            ..Part::default()
        };
        let mut profile = Profile {
            parts: [("api".to_owned(), api)].into(),
            functions: Vec::new(),
            loops: Vec::new(),
            tables: Vec::new(),
            library_tables: BTreeSet::new(),
            middleware_tables: [].into(),
            statements: Vec::new(),
            statement_loops: Vec::new(),
            places: [].into(),
            needs: Vec::new(),
            transactions: Vec::new(),
            requests: 10,
            requests_min: 8,
            has_health_checks: false,
            is_recorded: true,
        };
        assert_eq!(profile.side(|_| true).judge().verdict, SplitVerdict::Library);

        profile.tables.push(UsedTable {
            database: String::new(),
            table: "users".to_owned(),
            owner: Some("api".to_owned()),
            users: Vec::new(),
        });
        let advice = profile.side(|_| true).judge();
        assert!(
            advice.reason.contains("`--split`") && !advice.is_worthwhile,
            "{advice:?}"
        );
    }
}
