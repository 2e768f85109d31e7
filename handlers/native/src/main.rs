//! `shop-native [ADDRESS]`: serves the native shop in one process.
//!
//! Prints its address in one line on standard output, and exits when its standard input closes.

#![expect(clippy::print_stdout, reason = "its address is its output")]

use std::future::ready;
use std::sync::{Arc, Mutex, PoisonError};

use native::Shop;
use native::platform::NativePlatform;
use native::server::{serve, stdin_closed};
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:0".into());
    let listener = TcpListener::bind(address).await?;
    println!("{}", listener.local_addr()?);
    let shop = Arc::new(Mutex::new(Shop(NativePlatform::default())));
    let handle = move |request| {
        ready(
            shop.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .handle(request),
        )
    };
    tokio::select! {
        ended = serve(listener, handle) => ended,
        () = stdin_closed() => Ok(()),
    }
}
