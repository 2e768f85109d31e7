//! Applications whose best cut follows from their construction.
//!
//! They describe cases that an architect meets, and know nothing of the rule that judges them. If a ranking disagrees with
//! one of them, change the rule.

use std::path::Path;

use super::application::Step::{Call, Work, Write};
use super::application::{Application, ENTRY, Effort, Operation};

#[derive(Debug)]
pub(super) struct KnownCut {
    /// `None` if nothing should be split.
    pub(super) best: Option<BestCut>,
    pub(super) application: Application,
}

#[derive(Debug)]
pub(super) struct BestCut {
    /// Its handlers, as a ranking names them.
    pub(super) cut: &'static str,
    /// Share of the requests that do not need them.
    pub(super) surviving_share: f64,
}

/// Every request needs each of the small helpers, most of them several times. No cut moves much work or saves a request.
pub(super) const COHESIVE: KnownCut = KnownCut {
    best: None,
    application: Application {
        operations: &[
            Operation {
                name: "browse",
                percent: 70,
                steps: &[
                    Work(4_000),
                    Call("session", 1),
                    Call("prices", 6),
                    Call("stock", 4),
                ],
            },
            Operation {
                name: "order",
                percent: 30,
                steps: &[
                    Work(5_000),
                    Call("session", 2),
                    Call("prices", 3),
                    Call("stock", 3),
                ],
            },
        ],
        functions: &[
            ("session", &[Work(100)]),
            ("prices", &[Work(40)]),
            ("stock", &[Work(50)]),
        ],
    },
};

/// One request in twenty needs `reports`, with one call, and that has half of all CPU time.
pub(super) const RARE_AND_HEAVY: KnownCut = KnownCut {
    best: Some(BestCut {
        cut: "reports",
        surviving_share: 0.95,
    }),
    application: Application {
        operations: &[
            Operation {
                name: "browse",
                percent: 75,
                steps: &[Work(3_500), Call("catalog", 1)],
            },
            Operation {
                name: "order",
                percent: 20,
                steps: &[Work(3_500), Call("catalog", 1), Call("accounts", 1)],
            },
            Operation {
                name: "report",
                percent: 5,
                steps: &[Work(3_500), Call("reports", 1)],
            },
        ],
        functions: &[
            ("catalog", &[Work(400)]),
            ("accounts", &[Work(600)]),
            ("reports", &[Work(80_000)]),
        ],
    },
};

/// Searching has more than half of the CPU time, in two handlers. Either alone would cost forty remote calls, and both cost one.
pub(super) const PAIR: KnownCut = KnownCut {
    best: Some(BestCut {
        cut: "index+search",
        surviving_share: 0.8,
    }),
    application: Application {
        operations: &[
            Operation {
                name: "browse",
                percent: 80,
                steps: &[Work(3_000), Call("catalog", 1)],
            },
            Operation {
                name: "find",
                percent: 20,
                steps: &[Work(3_000), Call("search", 1)],
            },
        ],
        functions: &[
            ("catalog", &[Work(300)]),
            ("search", &[Work(10_000), Call("index", 40)]),
            ("index", &[Work(250)]),
        ],
    },
};

/// `labels` gets nearly all calls, but does little, and no page works without it. Only uploads need the heavy `images`.
pub(super) const DECOY: KnownCut = KnownCut {
    best: Some(BestCut {
        cut: "images",
        surviving_share: 0.85,
    }),
    application: Application {
        operations: &[
            Operation {
                name: "browse",
                percent: 85,
                steps: &[Work(3_000), Call("labels", 25)],
            },
            Operation {
                name: "upload",
                percent: 15,
                steps: &[Work(3_000), Call("labels", 10), Call("images", 1)],
            },
        ],
        functions: &[("labels", &[Work(20)]), ("images", &[Work(20_000)])],
    },
};

/// Two heavy handlers are used alike. `billing` does a little more, but writes a table of `web`. `archive` owns its table.
pub(super) const SHARED_TABLE: KnownCut = KnownCut {
    best: Some(BestCut {
        cut: "archive",
        surviving_share: 0.9,
    }),
    application: Application {
        operations: &[
            Operation {
                name: "browse",
                percent: 60,
                steps: &[Work(3_000)],
            },
            Operation {
                name: "order",
                percent: 20,
                steps: &[Work(3_000), Write("orders")],
            },
            Operation {
                name: "invoice",
                percent: 10,
                steps: &[Work(3_000), Call("billing", 1)],
            },
            Operation {
                name: "store",
                percent: 10,
                steps: &[Work(3_000), Call("archive", 1)],
            },
        ],
        functions: &[
            ("billing", &[Work(33_000), Write("orders")]),
            ("archive", &[Work(30_000), Write("documents")]),
        ],
    },
};

/// It leaves the files in `target/tmp/known-cuts`, where a wrong verdict can be examined with
/// `cleave compare --rank handlers/*.wasm --scenario scenario.toml`.
#[test]
fn applications_can_be_built_and_have_the_work_of_their_description() {
    let applications = [
        ("cohesive", COHESIVE, ENTRY, 4_300.0),
        ("rare-and-heavy", RARE_AND_HEAVY, "reports", 4_000.0),
        ("pair", PAIR, "index", 2_000.0),
        ("decoy", DECOY, "labels", 455.0),
        ("shared-table", SHARED_TABLE, "archive", 3_000.0),
    ];
    for (name, KnownCut { application, .. }, handler, micros) in applications {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join("known-cuts")
            .join(name);
        let rules = application.write(&folder, Effort::AsDescribed);
        std::fs::write(folder.join("cleave.toml"), rules).unwrap();

        assert!(
            (application.work_ns(handler) - micros * 1e3).abs() < 1.0,
            "{name}"
        );
    }
}
