//! All pages of the web UI, with their controls and menus.

use self::Action::{Choose, Click, Set, Submit, Type};

/// What the user does with a control.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Click,
    /// Selects the option with this value.
    Choose(&'static str),
    /// Gives this value to a slider, or to a field for a time or a number.
    Set(&'static str),
    Type(&'static str),
    /// Types a text and presses Enter.
    Submit(&'static str),
}

/// Control whose state is in the address.
pub(super) struct Control {
    pub selector: &'static str,
    pub action: Action,
    /// Selector of all controls that this one stands for, such as the tabs of a list.
    pub group: &'static str,
}

pub(super) struct Menu {
    pub opener: &'static str,
    pub action: Action,
    /// Selector of all openers that this one stands for.
    pub group: &'static str,
    /// Selector of something in the complete menu.
    pub item: &'static str,
}

pub(super) struct Entry {
    /// Value of `data-page`.
    pub page: &'static str,
    /// `TRACE`, `OTHER` and `MESSAGE` stand for ids.
    pub address: &'static str,
    /// Selector of something that the loaded page has.
    pub content: &'static str,
    /// They are changed in this order. Each must stay on the page while the later ones change.
    pub controls: &'static [Control],
    pub menus: &'static [Menu],
}

const fn control(selector: &'static str, action: Action) -> Control {
    one_of(selector, selector, action)
}

const fn one_of(group: &'static str, selector: &'static str, action: Action) -> Control {
    Control {
        selector,
        action,
        group,
    }
}

const fn menu(opener: &'static str, action: Action, item: &'static str) -> Menu {
    Menu {
        opener,
        action,
        group: opener,
        item,
    }
}

const fn page(
    page: &'static str,
    address: &'static str,
    content: &'static str,
    controls: &'static [Control],
) -> Entry {
    Entry {
        page,
        address,
        content,
        controls,
        menus: &[],
    }
}

/// Controls that do not say what a page shows, each with the reason.
pub(super) const NOT_STATE: [(&str, &str); 11] = [
    ("form *", "the draft of an action, which can have personal data"),
    ("#call-json", "the same draft as the form beside it"),
    ("[type=file]", "an action"),
    (
        "[data-choose], [data-action=select-all]",
        "the rows for the next action",
    ),
    (
        "[data-action^=open-], [data-action=edit], [data-action=publish]",
        "opens the form of an action",
    ),
    ("[data-action=pause]", "keeps rows that only this tab has"),
    ("[aria-label=Placement] button", "the state of the node"),
    (".picture *", "replays what only this tab has seen"),
    (
        ".facet-more, .facets-toggle, .details-toggle",
        "makes room for the same content",
    ),
    (
        ".wf-row, .wf-row *",
        "a fold is in the address, but too small a step for the history",
    ),
    (
        "[data-action=focus]",
        "appears with the selection of a row, which is no step of the history either",
    ),
];

const PERIOD: &str = "[data-action=period]";
const FROM: Control = control(".period [aria-label=From]", Set("2020-01-02T03:04:05"));
const TO: Control = control(".period [aria-label=To]", Set("2100-01-02T03:04:05"));

pub(super) const PAGES: &[Entry] = &[
    Entry {
        menus: &[
            Menu {
                group: ".map-more",
                ..menu("[data-handler=currency] + .map-more", Click, "[role=menuitem]")
            },
            Menu {
                group: "[data-part]",
                ..menu("[data-part=tax]", Click, "[role=menuitem]")
            },
        ],
        ..page(
            "map",
            "/",
            ".map-handler",
            &[control(".map-find input", Type("cur"))],
        )
    },
    page(
        "map",
        "/?from=1000",
        "[data-part=tax]",
        &[
            FROM,
            TO,
            control("[data-action=call-cost]", Set("250")),
            control("[data-action=modules-by]", Choose("namespace")),
        ],
    ),
    page("map", "/?minutes=5", PERIOD, &[control(PERIOD, Choose("60"))]),
    Entry {
        menus: &[
            menu("[data-action=saved]", Click, ".saved-name"),
            menu("[data-query]", Type("{ han"), ".offer"),
        ],
        ..page(
            "traces",
            "/traces",
            "tr[data-trace]",
            &[
                control("[data-action=sort]", Choose("duration")),
                one_of(".facet-value", "[data-facet=status] [data-value=ok]", Click),
                control("[data-query]", Submit("{ duration > 1us }")),
            ],
        )
    },
    Entry {
        menus: &[menu("[data-action=compare]", Click, "[data-compare]")],
        ..page(
            "trace",
            "/traces/TRACE",
            "[data-span]",
            &[
                control("[data-action=levels]", Choose("1")),
                one_of("[data-look]", "[data-look=sequence]", Click),
                control(".wf-find input", Type("convert")),
            ],
        )
    },
    page(
        "compare",
        "/compare?a=TRACE&b=OTHER",
        "tr[data-path]",
        &[one_of(".sort", "[data-sort=b]", Click)],
    ),
    page(
        "edges",
        "/edges",
        "tr[data-edge]",
        &[
            one_of(".sort", "[data-sort=edge]", Click),
            one_of(".edge-name", "[data-edge=frontend-ad] .edge-name", Click),
            control(PERIOD, Choose("between")),
            FROM,
            TO,
        ],
    ),
    page("queues", "/queues", "tr[data-queue]", &[]),
    page(
        "queue",
        "/queues/orders",
        "[role=tab]",
        &[
            one_of("[role=tab]", "[data-tab=done]", Click),
            control(".message-search [name=error]", Submit("timeout")),
            control(".message-search [name=key]", Submit("customer 7")),
            control(PERIOD, Choose("between")),
            FROM,
            TO,
        ],
    ),
    page("message", "/queues/orders/messages/MESSAGE", ".facts", &[]),
    page("handlers", "/handlers", "tr[data-handler]", &[]),
    page(
        "handler",
        "/handlers/currency",
        "[data-caller]",
        &[control("[data-action=function]", Choose("currency.convert"))],
    ),
    page(
        "logs",
        "/logs",
        ".log-filters",
        &[
            control(".log-filters [name=q]", Submit("tea")),
            control("[data-action=handler]", Choose("cart")),
            control("[data-action=level]", Choose("warn")),
            control(PERIOD, Choose("5")),
        ],
    ),
    page("logs", "/logs?from=1000", ".log-filters", &[FROM, TO]),
    page("nodes", "/nodes", "[data-node]", &[]),
    page("load", "/load", "tr[data-run]", &[]),
    page("load", "/load/2?baseline=1", "iframe", &[]),
    page("learn", "/learn/1", "h1", &[]),
    page("labs", "/labs", "h1", &[]),
    page("lab", "/labs/raft/1", "h1", &[]),
    page("missing", "/nowhere", "h1", &[]),
    // Last, because a node has no past in its first seconds.
    page(
        "map",
        "/",
        ".hour-slider:not([max='0'])",
        &[control(".hour-slider", Set("0"))],
    ),
];
