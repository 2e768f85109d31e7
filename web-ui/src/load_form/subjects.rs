//! What the Load page can measure, and the fields of each measurement. They are the modes and options of `cleave load`.

use cleave_protocol::api::load_tests::LoadKind;

/// A field of the form. Its name is that of an option, unless `LoadForm::request` treats it specially.
#[derive(Debug, PartialEq, Eq)]
pub struct Field {
    pub name: &'static str,
    pub label: &'static str,
    pub kind: FieldKind,
}

/// Kind of a field, which decides what an empty one means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldKind {
    /// A text with this hint. Without it, the command uses its default.
    Optional(&'static str),
    /// A text with this hint, which must be entered.
    Required(&'static str),
    /// A text with this default.
    Preset(&'static str),
    /// A check box that gives the option this value.
    Flag(&'static str),
}

use FieldKind::{Flag, Optional, Preset, Required};

const fn field(name: &'static str, label: &'static str, kind: FieldKind) -> Field {
    Field { name, label, kind }
}

const RATE: Field = field("rate", "Requests per second", Optional("automatic"));
const RATES: Field = field("rate", "Requests per second", Optional("automatic, or 50, 100"));
const SECONDS: Field = field("seconds", "Duration in seconds", Optional("30"));
const TIME: Field = field(
    "seconds",
    "Seconds to aim for (can take longer)",
    Optional("automatic"),
);
const THRESHOLDS: Field = field("thresholds", "Thresholds", Optional("p99<50ms, errors<1%"));
const NAME: Field = field("name", "Name of the run", Optional("optional"));
const BASELINE: Field = field(
    "baseline",
    "Must not be worse than the run",
    Optional("number or name"),
);
const TOLERANCE: Field = field("tolerance", "Slowdown that is no regression", Optional("10%"));
const WARMUP: Field = field("warmup", "Warm-up in seconds", Optional("automatic"));
const USERS: Field = field("users", "Virtual users", Optional("automatic"));
const SEED: Field = field("seed", "Seed", Optional("random"));
const ARRIVALS: Field = field("arrivals", "Evenly spaced requests", Flag("constant"));
const POLICIES: Field = field(
    "compare-policies",
    "Compare with and without edge policies",
    Flag(""),
);
const PLACEMENTS: Field = field(
    "placements",
    "Placements, such as current or apart+uds+2ms",
    Preset("together, apart"),
);
const BENEFITS: Field = field(
    "benefits",
    "Then test what it brings while a handler is killed, slow or busy",
    Flag(""),
);
pub const SIZE_FOR: Field = field(
    "size-for",
    "Size the services for requests per second",
    Optional("optional"),
);
const DELAY: Field = field(
    "delay",
    "Network delay between handlers",
    Optional("none, or 1ms"),
);
/// Further fields of a comparison.
const OF_COMPARISON: &[Field] = &[DELAY, BASELINE, TOLERANCE, WARMUP, USERS, SEED, ARRIVALS];
/// Further fields of a stored run.
const OF_RUN: &[Field] = &[BASELINE, TOLERANCE, WARMUP, USERS, SEED, ARRIVALS];

/// Something to measure.
#[derive(Debug, PartialEq, Eq)]
pub struct Subject {
    /// Value in the form.
    pub value: &'static str,
    pub label: &'static str,
    pub fields: &'static [Field],
    /// Fields that few users need.
    pub more: &'static [Field],
}

impl Subject {
    /// Returns the subject with this value, or the first one.
    pub fn find(value: &str) -> &'static Self {
        let mut all = GROUPS.iter().flat_map(|(_, subjects)| *subjects);
        all.find(|subject| subject.value == value).unwrap_or(&SINGLE[0])
    }

    /// Returns the subject that starts a test of this kind.
    pub fn of_kind(kind: LoadKind) -> &'static Self {
        Self::find(match kind {
            LoadKind::LoadTest => "current",
            LoadKind::Comparison => "split",
            LoadKind::Ranking => "rank",
            LoadKind::Faults => "faults",
            LoadKind::Peak => "peak",
            LoadKind::Replicas => "scale",
            LoadKind::Knee => "knee",
            LoadKind::Verification => "verify",
            LoadKind::Prediction => "predict",
        })
    }

    pub fn all_fields(&self) -> impl Iterator<Item = &'static Field> {
        self.fields.iter().chain(self.more)
    }

    /// Returns true if it sends the requests of a scenario that the form can name.
    pub fn has_scenario(&self) -> bool {
        !matches!(self.value, "predict" | "repeat")
    }
}

/// All subjects under their headings.
pub const GROUPS: [(&str, &[Subject]); 3] = [
    ("The current placement", SINGLE),
    ("What a split costs", COSTS),
    ("What a split brings, and what it breaks", EFFECTS),
];

const COSTS: &[Subject] = &[
    Subject {
        value: "rank",
        label: "Ranking: which cut is best, and how large is each service?",
        fields: &[
            field("handlers", "Also rank these cuts", Optional("such as a+b, c")),
            SIZE_FOR,
            TIME,
            NAME,
        ],
        more: &[DELAY, SEED],
    },
    Subject {
        value: "together-apart",
        label: "Together and apart: what does a split cost?",
        fields: &[RATES, TIME, THRESHOLDS, NAME, SIZE_FOR, BENEFITS],
        more: OF_COMPARISON,
    },
    Subject {
        value: "split",
        label: "The split of some handlers: which operations take longer?",
        fields: &[
            field(
                "handlers",
                "Handlers to split off; + joins them in one process",
                Required("such as a+b, c"),
            ),
            RATES,
            TIME,
            THRESHOLDS,
            NAME,
            SIZE_FOR,
            BENEFITS,
        ],
        more: OF_COMPARISON,
    },
    Subject {
        value: "current-together",
        label: "Together and the current placement",
        fields: &[RATES, TIME, THRESHOLDS, NAME, SIZE_FOR, BENEFITS],
        more: OF_COMPARISON,
    },
    Subject {
        value: "placements",
        label: "Other placements: what do transport and distance cost?",
        fields: &[
            PLACEMENTS,
            field("focus", "Only operations that use a moved handler", Flag("")),
            RATES,
            TIME,
            THRESHOLDS,
            NAME,
            SIZE_FOR,
            BENEFITS,
        ],
        more: OF_COMPARISON,
    },
    Subject {
        value: "predict",
        label: "Prediction from recent traces: where is a split cheapest?",
        fields: &[
            field("handlers", "Handlers to split off", Optional("rank all of them")),
            field("merge", "Handlers to merge", Optional("none")),
            field(
                "processes",
                "Or propose a placement for",
                Optional("number of processes"),
            ),
        ],
        more: &[SEED],
    },
];

const EFFECTS: &[Subject] = &[
    Subject {
        value: "faults",
        label: "Fault injection: which operations fail when a handler does?",
        fields: &[
            field(
                "faults",
                "Faults to inject",
                Preset("killed, slow, busy, overloaded"),
            ),
            field("fault-handlers", "Handlers that fail", Optional("all")),
            RATE,
            field("seconds", "Seconds of each fault", Optional("2")),
            POLICIES,
        ],
        more: &[SEED],
    },
    Subject {
        value: "scale",
        label: "Replicas: what does scaling one handler bring?",
        fields: &[
            field("scale", "Handler and its replicas", Required("HANDLER=2")),
            TIME,
        ],
        more: &[WARMUP, USERS, SEED],
    },
    Subject {
        value: "knee",
        label: "Knee: up to which rate does each placement hold a latency?",
        fields: &[
            PLACEMENTS,
            field("slo", "Latency to hold", Preset("p99<50ms")),
            TIME,
            NAME,
        ],
        more: &[THRESHOLDS, WARMUP, USERS, SEED, ARRIVALS],
    },
    Subject {
        value: "verify",
        label: "Verification: does the code behave the same when it is split?",
        fields: &[PLACEMENTS, field("visits", "Visits", Optional("20"))],
        more: &[SEED],
    },
];

const SINGLE: &[Subject] = &[
    Subject {
        value: "current",
        label: "Load test: how fast are the responses?",
        fields: &[RATE, SECONDS, THRESHOLDS, NAME],
        more: OF_RUN,
    },
    Subject {
        value: "peak",
        label: "Peak: how do handlers and queues stand more load?",
        fields: &[
            field("peak", "Times the usual load", Preset("3")),
            field("operations", "Operations to compare", Optional("all together")),
            RATE,
            field("seconds", "Seconds of the peak", Optional("30")),
            THRESHOLDS,
            NAME,
            POLICIES,
        ],
        more: OF_RUN,
    },
    Subject {
        value: "repeat",
        label: "A stored run again, with identical requests",
        fields: &[
            field("run", "Run", Required("its number")),
            BASELINE,
            TOLERANCE,
            THRESHOLDS,
            NAME,
        ],
        more: &[],
    },
];
