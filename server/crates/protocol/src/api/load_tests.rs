//! `load-tests`: starts `cleave load` against this node's own ingress, and reports its progress.

mod estimate;
mod kind;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::estimate::LoadEstimate;
pub use self::kind::LoadKind;
use super::load_runs::ChosenCut;
use super::placement::{Mode, Placement};
use crate::cut::Cut;
use crate::format::shell_word;
use crate::name::HandlerName;
use crate::trace::TraceId;

/// Highest rate that can be requested, per second. `cleave load` on another machine has no such limit.
pub const RATE_MAX: f64 = 20_000.0;
/// Longest duration, in seconds.
pub const DURATION_MAX_S: u32 = 3_600;
/// Maximum number of placements that are compared.
pub const PLACEMENTS_MAX: usize = 4;
/// Longest name of a placement, in bytes.
pub const NAME_BYTES_MAX: usize = 40;
/// Number of seconds for which a running test keeps its progress.
pub const SECONDS_MAX: usize = 600;
/// Requests per second of the map's traffic. Any laptop stands it in every placement.
pub const TRAFFIC_RATE_PER_S: f64 = 20.0;
/// Time after which the map's traffic ends by itself.
pub const TRAFFIC_MINUTES: u32 = 2;
/// Names in [`LoadTestRequest::more_options`]. None of these options can name a file or a host.
pub const MORE_OPTIONS: [&str; 21] = [
    "arrivals",
    "baseline",
    "compare-policies",
    "delay",
    "fault-handlers",
    "faults",
    "find-knee",
    "merge",
    "no-save",
    "operations",
    "peak",
    "processes",
    "rate",
    "scale",
    "seed",
    "size-for",
    "slo",
    "tolerance",
    "users",
    "visits",
    "warmup",
];

/// `POST load-tests`: options of `cleave load`. Missing ones have its defaults.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LoadTestRequest {
    /// Name under which the run is stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Scenario in TOML. The default is `scenario.toml` beside the node's `cleave.toml`, else the proposed GET requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// Paths of the scenario's GET requests that no user has chosen. The test fails without sending them, unless
    /// they are known to have no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
    /// Placements to compare, the base first. Empty for a test of the current placement.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub compare: Vec<ComparedPlacement>,
    /// With `compare`: spend the time on the operations that use a handler that the placements run in different places.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub focus: bool,
    /// Cuts whose split is measured, instead of `compare`. With `rank`, they are ranked too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub split: Vec<Cut>,
    /// Find the best cut, as `cleave compare --rank` does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rank: bool,
    /// Requests per second, at most [`RATE_MAX`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_per_s: Option<f64>,
    /// Measured time, or the time limit of a comparison, at most [`DURATION_MAX_S`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_s: Option<u32>,
    /// Conditions such as `p99<50ms`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub thresholds: Vec<String>,
    /// With `compare`: report differences in behaviour, as `--verify` does, instead of times.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
    /// Run `cleave predict`, which sends nothing. It takes `split`, and the options `merge`, `processes` and `seed`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub predict: bool,
    /// Number of a stored run to repeat. It can be combined with `name`, `thresholds` and the option `baseline`.
    /// With the option `size-for`, the run must be a ranking, and only the size of its choice is measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeat: Option<u32>,
    /// Further options of the command without their dashes, such as `{"peak": "3"}`. Values are written as on the
    /// command line, and that of a flag is empty. Options that name a file or a host are refused.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub more_options: BTreeMap<String, String>,
}

/// A placement with the name that the report uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ComparedPlacement {
    /// Letters, digits and hyphens.
    pub name: String,
    pub placement: Placement,
}

/// State of a load test.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LoadTestState {
    #[default]
    Running,
    /// There is a report, also of a test that was stopped early.
    Finished,
    /// There is no report. [`LoadTest::error`] has the reason.
    Failed,
}

/// `GET load-tests`: the current load test, or the last one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoadTestStatus {
    /// Absent if none was started since the node started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test: Option<LoadTest>,
    /// True if there is a `scenario.toml` beside the node's `cleave.toml`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_scenario: bool,
    /// Absolute path of that file on the node's machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario_file: Option<String>,
    /// Numbers of the stored runs, the newest first. Absent if their folder cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_runs: Option<Vec<u32>>,
    /// Those of them that are still being measured, wherever they were started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running_runs: Vec<u32>,
}

/// A load test that this node started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoadTest {
    pub state: LoadTestState,
    pub kind: LoadKind,
    /// What is measured, such as `comparison of together and apart`.
    pub title: String,
    /// Number of the stored run that it repeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeats: Option<u32>,
    /// The equivalent command. It expects the files of the request in the current folder.
    pub command: String,
    pub started_unix_ms: u64,
    /// True for the map's traffic, which measures nothing and pauses during experiments.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_traffic: bool,
    /// Description of the current phase.
    pub phase: String,
    /// Estimated seconds until the current part ends. A comparison can end sooner. Absent if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_s: Option<u64>,
    /// What the test has announced so far: the requests that it sends, warnings, and a first result.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// Results of the last [`SECONDS_MAX`] seconds, oldest first.
    pub seconds: Vec<LoadTestSecond>,
    /// What a comparison has found so far, for each placement but the base.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub estimates: Vec<LoadEstimate>,
    /// True from the request to stop the test.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stopped: bool,
    /// Number of the stored run. A comparison stores its costs before it injects faults, and so before it ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<u32>,
    /// True if its stored run was deleted. Then `run` is absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
    /// True if `load-tests/report` has its report, until the next test starts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_report: bool,
    /// Exit code of `cleave load`, once it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// Message of a failed test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// True if it has failed, and other requests would help.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_scenario: bool,
}

/// Results of one second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoadTestSecond {
    /// Part of the test, such as `apart, round 2 of 6`.
    pub label: String,
    /// True if the second is not part of the report.
    pub is_warmup: bool,
    /// Completed requests.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Median response time.
    pub p50_ns: Option<u64>,
    /// 99th percentile.
    pub p99_ns: Option<u64>,
}

/// `GET load-runs/{id}/summary`: the result in a few sentences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoadSummary {
    /// The most important result.
    pub title: String,
    /// What a reader must know before trusting the title. It belongs directly below it.
    pub warnings: Vec<LoadWarning>,
    /// Result of each operation that uses a moved handler. Empty without `split` or `focus`.
    pub answers: Vec<OperationAnswer>,
    /// The rest of the result.
    pub sentences: Vec<String>,
    /// The trace of one failed request for each kind of error, such as `status 502`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub error_traces: BTreeMap<String, TraceId>,
    /// The cut to make, if the run is a ranking that has chosen one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cut: Option<ChosenCut>,
}

/// A reason to distrust a run, or a check that it failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoadWarning {
    pub kind: LoadWarningKind,
    /// True if the times of the run are not reliable. Then the report gives no advice.
    pub spoils: bool,
    /// What happened and what helps, in whole sentences.
    pub text: String,
}

/// Cause of a warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LoadWarningKind {
    /// The target did not keep up with the load, or had hardly a free CPU core.
    Overloaded,
    /// Other processes used much of the machine.
    BusyMachine,
    /// The load generator was the bottleneck.
    GeneratorLimited,
    /// More than 1 % of the requests failed.
    Errors,
    /// A fault was injected into a handler.
    Fault,
    ThresholdMissed,
    /// In a comparison, there was more than one cold start for 100 calls.
    ColdStarts,
    /// The node has served so many other requests that its CPU time is not that of the run.
    OtherTraffic,
    /// The node was changed during the run.
    Changed,
    /// The node stopped answering during the run, for example because it was killed.
    NodeUnreachable,
    /// The node was restarted during the run.
    NodeRestarted,
    /// Another client has ended the experiment.
    EndedByClient,
    /// No request has reached some of the handlers that a comparison moves.
    Unreached,
    /// Some requests get other answers after the split.
    ChangedAnswers,
}

impl LoadWarningKind {
    /// Returns true if something has happened to the node that was not part of the experiment.
    pub fn is_outside_change(self) -> bool {
        matches!(
            self,
            Self::Changed | Self::NodeUnreachable | Self::NodeRestarted | Self::EndedByClient
        )
    }

    /// Returns a few words for a list of runs.
    pub fn label(self) -> &'static str {
        match self {
            Self::Overloaded => "overloaded",
            Self::BusyMachine => "busy machine",
            Self::GeneratorLimited => "generator-limited",
            Self::Errors => "errors",
            Self::Fault => "fault",
            Self::ThresholdMissed => "threshold missed",
            Self::ColdStarts => "cold starts",
            Self::OtherTraffic => "other traffic",
            Self::Changed => "node changed",
            Self::NodeUnreachable => "node unreachable",
            Self::NodeRestarted => "node restarted",
            Self::EndedByClient => "ended by another client",
            Self::Unreached => "handlers not reached",
            Self::ChangedAnswers => "answers changed",
        }
    }
}

/// How the median duration of one operation differs between the base and another placement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OperationAnswer {
    /// Name of the operation.
    pub operation: String,
    /// Name of the other placement.
    pub placement: String,
    pub change: OperationChange,
    /// Median in the base.
    pub base_ns: Option<u64>,
    /// Median in the other placement.
    pub other_ns: Option<u64>,
    /// 95 % confidence interval of the added time. Negative values are saved time.
    pub added_ns: Option<(i64, i64)>,
    /// All of this as a sentence, which begins with the operation.
    pub text: String,
}

/// Verdict on one operation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum OperationChange {
    Longer,
    Shorter,
    /// The operation takes the same time within 5 %, or that is not decided.
    NoClearDifference,
    /// Too few operations or rounds were measured.
    #[default]
    Unknown,
}

/// A line that `cleave load --progress json` writes to standard error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LoadProgress {
    /// Start of a phase, with its description.
    Phase(String),
    /// Sentences that the user should read before the report.
    Notice(String),
    /// Results of the last second.
    Second(LoadTestSecond),
    /// What a comparison has found so far.
    Estimate(LoadEstimate),
    /// Estimated ms until the current part ends.
    RemainingMs(u64),
    /// Number under which the run is stored.
    Stored(u32),
    /// Why the command ends without a stored run or a report.
    Failed(LoadFailure),
}

/// Reason why a load test has no result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadFailure {
    pub message: String,
    /// True if other requests would help.
    pub needs_scenario: bool,
}

/// File with the scenario.
pub const SCENARIO_FILE: &str = "scenario.toml";
/// Folder that [`LoadTestRequest::script`] creates for the files, so that it replaces none of the user.
const SCRIPT_FOLDER: &str = "load-test";
/// End of the name of a placement that would have the name of the base.
const VARIANT: &str = "-variant";
/// Default addresses of `cleave load`.
const TARGET: &str = "127.0.0.1:8080";
const SERVER: &str = "127.0.0.1:7070";

impl ComparedPlacement {
    /// Names a placement by what it is.
    pub fn new(placement: &Placement) -> Self {
        Self {
            name: descriptive_name(placement),
            placement: placement.clone(),
        }
    }

    /// Names two placements by what they are, such as `together` and `checkout-apart`. The names differ.
    pub fn pair(base: &Placement, other: &Placement) -> [Self; 2] {
        let mut pair = [base, other].map(Self::new);
        if pair[0].name == pair[1].name {
            pair[1].name.push_str(VARIANT);
        }
        pair
    }

    /// Returns the name of the file with the placement. `together` and `apart` without further settings need none.
    fn file(&self) -> Option<String> {
        let plain = Placement {
            mode: self.placement.mode,
            ..Placement::default()
        };
        let is_known = self.name == self.placement.mode.as_str() && self.placement == plain;
        (!is_known).then(|| format!("{}.toml", self.name))
    }
}

/// Describes groups, transport and replicas in letters, digits and hyphens: `ad-and-cart-with-checkout-apart-uds`.
fn descriptive_name(placement: &Placement) -> String {
    let group = |group: &Vec<HandlerName>| {
        let names: Vec<&str> = group.iter().map(HandlerName::as_str).collect();
        names.join("-with-")
    };
    let groups: Vec<String> = placement.groups.iter().map(group).collect();
    let (long, short) = match placement.mode {
        Mode::Groups if !groups.is_empty() => (
            format!("{}-apart", groups.join("-and-")),
            format!("{}-processes", groups.len() + 1),
        ),
        Mode::Groups | Mode::Together => ("together".to_owned(), "together".to_owned()),
        Mode::Apart => ("apart".to_owned(), "apart".to_owned()),
    };
    let mut settings = placement.transport_options().to_string();
    for (handler, replicas) in placement
        .replicas
        .iter()
        .filter(|_| placement.mode != Mode::Together)
    {
        settings.push_str(&format!(" {handler} x{replicas}"));
    }
    let words = |text: String| {
        let text = text.replace('%', " percent").replace('µ', "u");
        let words = text.split(|char: char| !char.is_ascii_alphanumeric());
        words
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join("-")
    };
    let names = [format!("{long} {settings}"), long, format!("{short} {settings}")].map(words);
    let fits = |name: &String| name.len() + VARIANT.len() <= NAME_BYTES_MAX;
    names.into_iter().find(fits).unwrap_or(short)
}

impl LoadTestRequest {
    /// Returns the request that measures a change of the placement in the same way as `cleave load --split`.
    pub fn for_change(base: &Placement, other: &Placement) -> Self {
        Self {
            compare: ComparedPlacement::pair(base, other).into(),
            focus: true,
            ..Self::default()
        }
    }

    /// Adds what the placements bring when a handler fails.
    #[must_use]
    pub fn with_faults(mut self) -> Self {
        self.more_options.insert("faults".to_owned(), String::new());
        self
    }

    /// Adds the cores and replicas that each service needs for a rate, if there is one.
    #[must_use]
    pub fn with_sizes_for(mut self, rate_per_s: Option<f64>) -> Self {
        let option = rate_per_s.map(|rate| ("size-for".to_owned(), rate.to_string()));
        self.more_options.extend(option);
        self
    }

    /// Returns the map's traffic: a load test that only keeps the application busy.
    pub fn traffic(scenario: Option<String>) -> Self {
        // A warm-up is not analysed, so the test ends at once when it is stopped.
        let warmup = format!("{}s", TRAFFIC_MINUTES * 60);
        let options = [
            ("no-save".to_owned(), String::new()),
            ("warmup".to_owned(), warmup),
        ];
        Self {
            scenario,
            rate_per_s: Some(TRAFFIC_RATE_PER_S),
            duration_s: Some(1),
            more_options: options.into(),
            ..Self::default()
        }
    }

    /// Returns true for [`Self::traffic`].
    pub fn is_traffic(&self) -> bool {
        let traffic = Self {
            unconfirmed: self.unconfirmed.clone(),
            ..Self::traffic(self.scenario.clone())
        };
        *self == traffic
    }

    /// Returns true if the command stores the result as a run. Other results are only a page.
    pub fn is_stored(&self) -> bool {
        !(self.verify || self.predict || self.more_options.contains_key("no-save"))
    }

    /// Returns true if `load-tests/report` will have the report. Programs read those of faults and replicas there.
    pub fn has_page(&self) -> bool {
        let has = |name: &&str| self.more_options.contains_key(*name);
        !self.is_stored() || ["faults", "scale"].iter().any(has)
    }

    /// Returns the words between `cleave` and the options.
    pub fn subcommand(&self) -> Vec<String> {
        match self.repeat {
            _ if self.predict => vec!["predict".to_owned()],
            Some(run) => vec!["load".to_owned(), "repeat".to_owned(), run.to_string()],
            None => vec!["load".to_owned()],
        }
    }

    /// Returns the files that the command reads, each with its name and its text.
    pub fn files(&self) -> Vec<(String, String)> {
        let scenario = self.scenario.iter();
        let scenario = scenario.map(|scenario| (SCENARIO_FILE.to_owned(), scenario.clone()));
        let sides = self.compare.iter();
        let placements = sides.filter_map(|side| Some((side.file()?, side.placement.to_toml())));
        scenario.chain(placements).collect()
    }

    /// Returns the options of `cleave load`. Each is one word, so that no value can be taken for an option. `folder` is
    /// the path of the files, empty or with a final slash.
    pub fn options(&self, folder: &str) -> Vec<String> {
        let mut options = Vec::new();
        if self.scenario.is_some() {
            options.push(format!("--scenario={folder}{SCENARIO_FILE}"));
        }
        if !self.compare.is_empty() {
            let side = |side: &ComparedPlacement| match side.file() {
                Some(file) => format!("{folder}{file}"),
                None => side.name.clone(),
            };
            let sides: Vec<String> = self.compare.iter().map(side).collect();
            let option = if self.verify { "verify" } else { "compare" };
            options.push(format!("--{option}={}", sides.join(",")));
        }
        options.extend(self.focus.then(|| "--focus".to_owned()));
        options.extend(self.rank.then(|| "--rank".to_owned()));
        options.extend(self.split.iter().map(|cut| format!("--split={cut}")));
        options.extend(self.rate_per_s.map(|rate| format!("--rate={rate}")));
        options.extend(self.duration_s.map(|seconds| format!("--duration={seconds}s")));
        options.extend(
            self.more_options
                .iter()
                .map(|(name, value)| match value.as_str() {
                    "" => format!("--{name}"),
                    value => format!("--{name}={value}"),
                }),
        );
        let thresholds = self.thresholds.iter();
        options.extend(thresholds.map(|threshold| format!("--threshold={threshold}")));
        options.extend(self.name.iter().map(|name| format!("--name={name}")));
        options
    }

    /// Returns the command that does the same in a terminal, if the files are in the current folder. `target` and `server`
    /// are the addresses of the ingress and of the API.
    pub fn command(&self, target: &str, server: &str) -> String {
        self.command_in("", target, server)
    }

    /// Returns commands that do the same in any folder: they write the files and start the test.
    pub fn script(&self, target: &str, server: &str) -> String {
        let files = self.files();
        let mut script = String::new();
        if !files.is_empty() {
            script.push_str(&format!("mkdir -p {SCRIPT_FOLDER}\n"));
        }
        for (name, text) in &files {
            script.push_str(&write_command(&format!("{SCRIPT_FOLDER}/{name}"), text));
        }
        script.push_str(&self.command_in(&format!("{SCRIPT_FOLDER}/"), target, server));
        script
    }

    fn command_in(&self, folder: &str, target: &str, server: &str) -> String {
        let mut words = vec!["cleave".to_owned()];
        words.extend(self.subcommand());
        words.extend(self.options(folder).iter().map(|option| shell_word(option)));
        if target != TARGET && !self.predict {
            words.push(format!("--target=http://{target}"));
        }
        if server != SERVER {
            words.push(format!("--server=http://{server}"));
        }
        words.join(" ")
    }
}

/// Returns a shell command that writes a text file.
fn write_command(file: &str, text: &str) -> String {
    // No line of the text may end it.
    let mut end = "END".to_owned();
    while text.lines().any(|line| line == end) {
        end.push('_');
    }
    format!(
        "cat > {} <<'{end}'\n{}\n{end}\n",
        shell_word(file),
        text.trim_end_matches('\n')
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(name: &str, mode: Mode) -> ComparedPlacement {
        ComparedPlacement {
            name: name.to_owned(),
            placement: Placement {
                mode,
                ..Placement::default()
            },
        }
    }

    #[test]
    fn script_writes_the_files_of_the_command() {
        let request = LoadTestRequest {
            scenario: Some("# It's short.\nEND\n".to_owned()),
            compare: vec![side("together", Mode::Together), side("current", Mode::Apart)],
            ..LoadTestRequest::default()
        };
        let lines = [
            "mkdir -p load-test",
            "cat > load-test/scenario.toml <<'END_'",
            "# It's short.",
            "END",
            "END_",
            "cat > load-test/current.toml <<'END'",
            "mode = \"apart\"",
            "END",
            "cleave load --scenario=load-test/scenario.toml --compare=together,load-test/current.toml",
        ];
        assert_eq!(request.script(TARGET, SERVER), lines.join("\n"));
        let small = LoadTestRequest::default();
        assert_eq!(small.script(TARGET, SERVER), "cleave load");
    }

    #[test]
    fn placements_are_named_by_what_they_are() {
        let names = |base: &str, other: &str| {
            let [base, other] = [base, other].map(|json| serde_json::from_str(json).unwrap());
            ComparedPlacement::pair(&base, &other).map(|side| side.name)
        };
        let groups = |groups: &str| format!(r#"{{"mode": "groups", "groups": {groups}}}"#);
        assert_eq!(
            names(r#"{"mode": "together"}"#, &groups(r#"[["checkout"]]"#)),
            ["together", "checkout-apart"]
        );
        assert_eq!(
            names(&groups(r#"[["ad", "cart"]]"#), &groups(r#"[["ad"], ["cart"]]"#)),
            ["ad-with-cart-apart", "ad-and-cart-apart"]
        );
        let slow = r#"{"mode": "apart", "transport": "uds", "delay": "2ms", "replicas": {"ad": 2}}"#;
        let many = groups(r#"[["recommendation"], ["checkout"], ["currency"]]"#);
        assert_eq!(names(slow, &many), ["apart-uds-2ms-ad-x2", "4-processes"]);
        assert_eq!(names(&many, &many), ["4-processes", "4-processes-variant"]);
    }

    #[test]
    fn command_has_each_option_as_one_word() {
        let request = LoadTestRequest {
            compare: vec![side("together", Mode::Together), side("after", Mode::Apart)],
            rate_per_s: Some(50.0),
            duration_s: Some(20),
            thresholds: vec!["p99<50ms".to_owned()],
            name: Some("--help me".to_owned()),
            ..LoadTestRequest::default()
        };
        assert_eq!(
            request.command(TARGET, SERVER),
            "cleave load --compare=together,after.toml --rate=50 --duration=20s \
             '--threshold=p99<50ms' '--name=--help me'"
        );
        let small = LoadTestRequest::default();
        assert_eq!(
            small.command("127.0.0.1:80", "127.0.0.1:81"),
            "cleave load --target=http://127.0.0.1:80 --server=http://127.0.0.1:81"
        );
    }
}
