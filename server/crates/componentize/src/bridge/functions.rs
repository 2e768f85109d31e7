//! The functions of WASI 0.1, with the memory that each of their parameters refers to.

use wasm_encoder::ValType;

use self::Param::{I32, I64, Input, Output, Structure};

/// The module name of WASI 0.1.
pub(crate) const WASI_MODULE: &str = "wasi_snapshot_preview1";
/// That of its predecessor, which differs in the [`OldLayout`]s.
const OLD_WASI_MODULE: &str = "wasi_unstable";

/// The size of a `filestat`, a `subscription` and an `event` in bytes.
const FILESTAT_BYTES: i32 = 64;
pub(super) const SUBSCRIPTION_BYTES: i32 = 48;
const EVENT_BYTES: i32 = 32;
/// The error numbers `notsock` and `notsup`.
const NOT_A_SOCKET: i32 = 57;
const NOT_SUPPORTED: i32 = 58;

/// A function as a module imports it.
#[derive(Debug, Clone, Copy)]
pub(super) struct WasiFunction<'a> {
    pub(super) name: &'a str,
    pub(super) kind: Kind,
    pub(super) old_layout: Option<OldLayout>,
}

/// How a function uses memory. All but [`Kind::Exit`] return an error number.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    /// Its parameters tell all.
    Plain(&'static [Param]),
    /// It takes a descriptor, a list of buffers with its length, perhaps an offset, and a place for the number of bytes.
    Transfer {
        is_write: bool,
        has_offset: bool,
    },
    /// It fills a list of pointers, and a buffer with the strings that they point to. `sizes` is the function that has
    /// their sizes.
    Strings {
        sizes: &'static str,
    },
    Exit,
    /// The adapter would trap, where Wasmtime returns this error number.
    Unavailable(i32),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Param {
    I32,
    I64,
    /// A pointer to a list that the function reads.
    Input(List),
    /// A pointer to a list that it writes.
    Output(List),
    /// A pointer to this number of bytes that it writes.
    Structure(i32),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct List {
    /// The index of the parameter or local variable with the number of items.
    pub(super) length: u32,
    pub(super) item_bytes: i32,
}

/// A type that `wasi_unstable` defines in another way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OldLayout {
    /// The order of the cases was `cur`, `end`, `set`.
    Whence,
    /// The number of links had 32 bits.
    Filestat,
    /// That of a clock began with an identifier of 64 bits.
    Subscription,
}

/// A path, whose length is the parameter with this index.
const fn path(length: u32) -> Param {
    Input(List {
        length,
        item_bytes: 1,
    })
}

/// A buffer to fill, whose length is the parameter with this index.
const fn buffer(length: u32) -> Param {
    Output(List {
        length,
        item_bytes: 1,
    })
}

const POLL_PARAMS: &[Param] = &[
    Input(List {
        length: 2,
        item_bytes: SUBSCRIPTION_BYTES,
    }),
    Output(List {
        length: 2,
        item_bytes: EVENT_BYTES,
    }),
    I32,
    Structure(4),
];

/// The functions of [`Kind::Plain`].
const PARAMS: &[(&str, &[Param])] = &[
    ("args_sizes_get", &[Structure(4), Structure(4)]),
    ("clock_res_get", &[I32, Structure(8)]),
    ("clock_time_get", &[I32, I64, Structure(8)]),
    ("environ_sizes_get", &[Structure(4), Structure(4)]),
    ("fd_advise", &[I32, I64, I64, I32]),
    ("fd_allocate", &[I32, I64, I64]),
    ("fd_close", &[I32]),
    ("fd_datasync", &[I32]),
    ("fd_fdstat_get", &[I32, Structure(24)]),
    ("fd_fdstat_set_flags", &[I32, I32]),
    ("fd_fdstat_set_rights", &[I32, I64, I64]),
    ("fd_filestat_get", &[I32, Structure(FILESTAT_BYTES)]),
    ("fd_filestat_set_size", &[I32, I64]),
    ("fd_filestat_set_times", &[I32, I64, I64, I32]),
    ("fd_prestat_dir_name", &[I32, buffer(2), I32]),
    ("fd_prestat_get", &[I32, Structure(8)]),
    ("fd_readdir", &[I32, buffer(2), I32, I64, Structure(4)]),
    ("fd_renumber", &[I32, I32]),
    ("fd_seek", &[I32, I64, I32, Structure(8)]),
    ("fd_sync", &[I32]),
    ("fd_tell", &[I32, Structure(8)]),
    ("path_create_directory", &[I32, path(2), I32]),
    (
        "path_filestat_get",
        &[I32, I32, path(3), I32, Structure(FILESTAT_BYTES)],
    ),
    (
        "path_filestat_set_times",
        &[I32, I32, path(3), I32, I64, I64, I32],
    ),
    ("path_link", &[I32, I32, path(3), I32, I32, path(6), I32]),
    (
        "path_open",
        &[I32, I32, path(3), I32, I32, I64, I64, I32, Structure(4)],
    ),
    (
        "path_readlink",
        &[I32, path(2), I32, buffer(4), I32, Structure(4)],
    ),
    ("path_remove_directory", &[I32, path(2), I32]),
    ("path_rename", &[I32, path(2), I32, I32, path(5), I32]),
    ("path_symlink", &[path(1), I32, I32, path(4), I32]),
    ("path_unlink_file", &[I32, path(2), I32]),
    ("poll_oneoff", POLL_PARAMS),
    ("random_get", &[buffer(1), I32]),
    ("sched_yield", &[]),
    ("sock_shutdown", &[I32, I32]),
];

impl<'a> WasiFunction<'a> {
    /// Returns `None` if WASI 0.1 has no such function.
    pub(super) fn find(module: &str, name: &'a str) -> Option<Self> {
        let old_layout = match (module, name) {
            (OLD_WASI_MODULE, "fd_seek") => Some(OldLayout::Whence),
            (OLD_WASI_MODULE, "fd_filestat_get" | "path_filestat_get") => Some(OldLayout::Filestat),
            (OLD_WASI_MODULE, "poll_oneoff") => Some(OldLayout::Subscription),
            (OLD_WASI_MODULE | WASI_MODULE, _) => None,
            _ => return None,
        };
        let kind = match name {
            "fd_read" | "fd_pread" | "fd_write" | "fd_pwrite" => Kind::Transfer {
                is_write: name.ends_with("write"),
                has_offset: name.starts_with("fd_p"),
            },
            "args_get" => Kind::Strings {
                sizes: "args_sizes_get",
            },
            "environ_get" => Kind::Strings {
                sizes: "environ_sizes_get",
            },
            "proc_exit" => Kind::Exit,
            "proc_raise" => Kind::Unavailable(NOT_SUPPORTED),
            "sock_accept" | "sock_recv" | "sock_send" => Kind::Unavailable(NOT_A_SOCKET),
            _ => Kind::Plain(PARAMS.iter().find(|(known, _)| *known == name)?.1),
        };

        Some(Self {
            name,
            kind,
            old_layout,
        })
    }

    /// Returns the parameters of the adapter's function, or `None` if that is not used.
    pub(super) fn adapter_params(&self) -> Option<Vec<ValType>> {
        let params = match self.kind {
            Kind::Plain(params) => params,
            Kind::Transfer { has_offset: true, .. } => &[I32, I32, I32, I64, I32],
            Kind::Transfer { .. } => &[I32; 4],
            Kind::Strings { .. } => &[I32; 2],
            Kind::Exit | Kind::Unavailable(_) => return None,
        };
        let core_type = |param: &Param| if matches!(param, I64) { ValType::I64 } else { ValType::I32 };
        Some(params.iter().map(core_type).collect())
    }
}
