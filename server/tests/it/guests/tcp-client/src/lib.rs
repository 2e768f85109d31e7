//! A TCP client on WASI 0.2.

#[cfg(target_arch = "wasm32")]
mod client;

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(
    unsafe_code,
    clippy::mem_forget,
    reason = "the code that wit-bindgen generates"
)]
mod component {
    wit_bindgen::generate!({
        path: ["../../../../../handlers/wit", "wit"],
        world: "test:tcp/tcp-client",
        generate_all,
    });

    pub(crate) use wasi::sockets;

    pub(crate) struct Client;

    export!(Client);
}
