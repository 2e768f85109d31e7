//! `Component`: a file that both hosts serve, with the requests that it answers.
//!
//! Not here: building the files of JavaScript and Python, which `xtask/src/bench/components.rs` does.

use std::path::Path;

use crate::process::read_component;

/// Variable with the folder of the built files of JavaScript and Python.
const SCRIPTS_FOLDER: &str = "CLEAVE_BENCH_COMPONENTS";

/// Provides `wasi:logging`, which `wasmtime serve` lacks, inside of the composed file.
const LOGGER: &str = include_str!("../../components/logger.wat");

/// Whether an instance answers more than one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Instances {
    New,
    Reused,
}

impl Instances {
    pub fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Reused => "reused",
        }
    }
}

/// What a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// An answer without a body.
    Empty,
    /// 1 MiB in, and the same out.
    Mebibyte,
    /// An outgoing request, whose body is the answer.
    Call,
    /// A page that needs a call to another component of the file.
    Page,
}

impl Work {
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Mebibyte => "mib",
            Self::Call => "call",
            Self::Page => "page",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Rust(&'static str),
    Script(&'static str),
    /// The booth and the office of `examples/unsafe-split`.
    Composed,
}

#[derive(Debug)]
pub struct Component {
    /// The beginning of the names of its rows.
    pub name: &'static str,
    source: Source,
    /// True for WASI 0.3, where an instance can answer many requests at a time.
    pub is_async: bool,
    pub instances: &'static [Instances],
    pub work: &'static [Work],
}

impl Component {
    const fn new(name: &'static str, source: Source) -> Self {
        Self {
            name,
            source,
            is_async: false,
            instances: &[Instances::New, Instances::Reused],
            work: &[Work::Empty, Work::Mebibyte, Work::Call],
        }
    }

    /// Returns true if the file contains an interpreter.
    pub fn is_script(&self) -> bool {
        matches!(self.source, Source::Script(_))
    }

    /// Returns its name in Cleave.
    pub fn handler(&self) -> &'static str {
        match self.source {
            Source::Rust(name) | Source::Script(name) => name,
            Source::Composed => self.name,
        }
    }

    /// Returns a path at which `GET` succeeds.
    pub fn path(&self) -> &'static str {
        if self.source == Source::Composed { "/price" } else { "/" }
    }

    pub fn bytes(&self) -> Vec<u8> {
        match self.source {
            Source::Rust(name) => read_component(&format!("guests/{name}")),
            Source::Script(name) => read_script(name),
            Source::Composed => compose(),
        }
    }
}

pub const RUST_P2: Component = Component {
    work: &[Work::Empty, Work::Mebibyte],
    ..Component::new("rust_p2", Source::Rust("http-echo"))
};

const RUST_P2_CALLER: Component = Component {
    work: &[Work::Call],
    ..Component::new("rust_p2", Source::Rust("http-fetch"))
};

const RUST_P3: Component = Component {
    is_async: true,
    ..Component::new("rust_p3", Source::Rust("http-async"))
};

const COMPOSED: Component = Component {
    work: &[Work::Page],
    ..Component::new("composed", Source::Composed)
};

/// An instance of StarlingMonkey answers only one request.
const HONO: Component = Component {
    instances: &[Instances::New],
    ..Component::new("js_p2", Source::Script("js-hono"))
};

/// Serves only as the second module of its language.
const PLAIN_JS: Component = Component {
    work: &[],
    ..Component::new("js_plain", Source::Script("js-plain"))
};

const FLASK: Component = Component::new("py_p2", Source::Script("python-flask"));

const ASYNC_PYTHON: Component = Component {
    is_async: true,
    ..Component::new("py_p3", Source::Script("python-async"))
};

/// The components of one language.
#[derive(Debug)]
pub struct Language {
    pub components: &'static [Component],
    /// Name of the row that starts the second component after the first.
    pub second_module: Option<&'static str>,
}

pub const LANGUAGES: [Language; 3] = [
    Language {
        components: &[RUST_P2, RUST_P2_CALLER, RUST_P3, COMPOSED],
        second_module: None,
    },
    Language {
        components: &[HONO, PLAIN_JS],
        second_module: Some("js_second_module"),
    },
    Language {
        components: &[FLASK, ASYNC_PYTHON],
        second_module: Some("py_second_module"),
    },
];

fn read_script(name: &str) -> Vec<u8> {
    let folder = std::env::var_os(SCRIPTS_FOLDER);
    let folder =
        folder.unwrap_or_else(|| panic!("{SCRIPTS_FOLDER} is not set: run `cargo xtask bench http`"));

    let path = Path::new(&folder).join(format!("{name}.wasm"));
    std::fs::read(&path).unwrap_or_else(|error| panic!("cannot read `{}`: {error}", path.display()))
}

fn compose() -> Vec<u8> {
    let logger = wat::parse_str(LOGGER).expect("the logger is valid");
    let booth = read_component("examples/booth");
    let office = read_component("examples/office");

    let application =
        cleave_composition::plug(&booth, &[office.as_slice()]).expect("the booth calls the office");
    cleave_composition::plug(&application, &[logger.as_slice()]).expect("both import `wasi:logging`")
}
